"""The commands that change the cluster metadata, such as creating a topic or fencing a broker.

A command is a function that takes the current metadata (an *image*), and returns the records to commit and a
response. Nothing in this package waits, reads a clock or draws a random number. A command runs against the
latest image, which may be uncommitted. Its response may be sent only after its records and all earlier ones
are committed. This package performs no I/O.
"""

from streamkeep_coordinator.metadata.decision import Command, Decision

__all__ = ["Command", "Decision"]
