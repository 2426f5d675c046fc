"""TLS under both wires."""
