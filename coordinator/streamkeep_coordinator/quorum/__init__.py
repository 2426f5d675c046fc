"""The I/O around Raft: timers, disk writes, streams to other coordinators, snapshots and membership.

The `raft` package makes decisions without doing I/O, and this package carries them out. It does not interpret
log entries, except for quorum records, which list the quorum's members.
"""
