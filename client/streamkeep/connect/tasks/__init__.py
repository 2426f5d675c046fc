"""Runs one task of one connector. It knows nothing of workers."""
