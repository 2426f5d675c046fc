"""On-disk logs. `partition_log` implements one partition's log, and `manager` manages all logs of a broker.

A `PartitionLog` is built on the packages `segment`, `producers`, `compaction` and `recovery`. Above it,
`directories` manages the log directories and flushes their logs, and `background` schedules compaction and
checksum scans. A *frame* is a record batch as it is stored in a segment file: a fixed-size header followed by
the records.
"""
