"""`streamctl cheat`: show example commands by subject."""
