"""The state that only a leader has. It is dropped when the leader steps down."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import NamedTuple

from streamkeep_coordinator.raft.progress import Progress


class Reader(NamedTuple):
    """The node that requested a read index, and the id (context) of its request."""

    coordinator_id: int
    directory_id: bytes
    context: int


class ReadBatch(NamedTuple):
    """Linearizable reads that wait for a majority to acknowledge heartbeats sent after the reads arrived."""

    round_number: int
    read_index: int
    readers: list[Reader]


@dataclass(slots=True)
class Leadership:
    """The leader's state for one term."""

    no_op_index: int
    """The index of the term's first entry."""
    tick: int = 0
    """Ticks since the term began."""
    progress: dict[int, Progress] = field(default_factory=dict)
    """The progress of the other members, by id."""
    uncommitted_bytes: int = 0
    """The size of this term's uncommitted proposals, excluding the no-op."""
    round_number: int = 0
    """The sequence number of the latest heartbeats. Every follower gets one heartbeat with each number."""
    waiting_reads: list[Reader] = field(default_factory=list)
    """Linearizable reads that are waiting for the next round of heartbeats to be sent."""
    read_batches: deque[ReadBatch] = field(default_factory=deque)
    transfer_target: int = 0
    transfer_tick: int = 0
    """The tick at which the leadership transfer started."""
    timeout_now_sent: bool = False
    """Whether the target of the leadership transfer has been told to start an election (TimeoutNow)."""
