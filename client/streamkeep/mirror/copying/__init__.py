"""The jobs of a running link."""
