"""Repairs a partition whose last eligible replica has holes, and keeps the other copies until then."""
