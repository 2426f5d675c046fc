"""Streams, tables and windows: the typed handles with which a program declares its steps."""
