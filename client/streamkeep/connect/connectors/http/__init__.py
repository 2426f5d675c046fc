"""The `http` sink, which posts records to a URL."""
