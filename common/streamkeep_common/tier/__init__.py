"""The names and formats of tiered storage in a bucket, shared by brokers, backups and tools.

This package performs no I/O. docs/internals/tiered-storage.md explains the design.
"""
