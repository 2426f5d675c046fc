"""Finds a machine with a broken link or a degraded disk, sets its brokers aside, and takes them back."""
