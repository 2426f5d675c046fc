"""A partition leader's state: its followers, the ISR and the high watermark."""
