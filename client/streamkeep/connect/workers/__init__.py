"""Decides where tasks run, and starts and stops them."""
