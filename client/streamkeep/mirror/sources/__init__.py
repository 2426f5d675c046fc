"""The clusters that a link can copy from."""
