"""Topics as partitioned files in object storage. See docs/connect-objects.md."""
