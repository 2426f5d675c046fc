"""What a link stores about how far it has copied."""
