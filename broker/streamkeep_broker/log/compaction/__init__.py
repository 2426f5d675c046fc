"""Log compaction, which removes all but the last record of each key from a partition's log."""
