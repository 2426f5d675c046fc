"""Stores a work queue's state in `__consumer_offsets`, under a fixed set of numbered keys called slots.

Slot 0 holds a snapshot, and the following slots hold the later changes, in order.
This module performs no I/O.
"""

# Each snapshot has a new generation number, and slots with an older number are ignored. Reusing a few keys
# keeps the compacted topic small. A key per offset range would leave millions of tombstones to replay.

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from google.protobuf.unknown_fields import UnknownFieldSet

from streamkeep_broker.groups.queues.state import QueueState
from streamkeep_common.errors import UnsupportedFeatureError
from streamkeep_proto.v1.group_records_pb2 import QueueSlot
from streamkeep_proto.v1.queues_pb2 import QueueChange

SLOTS = 1_024
# Snapshots bound the replay after a failover. A queue with more ranges than this may log that many instead.
MIN_ROWS_PER_GENERATION = 10_000
"""The number of changed offset ranges that a queue may log before it has to write a new snapshot.

A snapshot is written sooner if all slots are in use.
"""


class Journal:
    """Saves and restores one work queue's state, as a snapshot followed by incremental changes."""

    def __init__(self) -> None:
        self.state = QueueState()
        self._generation = self._next_slot = self._rows = 0

    @property
    def version(self) -> tuple[int, int]:
        """A value that differs after each write."""
        return self._generation, self._next_slot

    def start_over(self) -> None:
        """Make the next write a snapshot."""
        self._next_slot = SLOTS

    def successor(self, state: QueueState, snapshot: QueueChange) -> tuple[Journal, QueueSlot]:
        """Return a journal of another `state`, and the value of slot 0 with which it replaces this one."""
        journal = Journal()
        journal.state, journal._generation, journal._next_slot = state, self._generation + 1, 1
        state.clear_change()
        return journal, QueueSlot(generation=journal._generation, change=snapshot.SerializeToString())

    def replay(self, slots: Mapping[int, QueueSlot]) -> Iterator[None]:
        """Rebuild the queue's state from its stored snapshot and changes, which `slots` holds by slot number.

        This generator yields regularly, so that the caller can let other tasks run. It raises
        UnsupportedFeatureError if a newer broker version stored the state.
        """
        self._generation = slots[0].generation if 0 in slots else 0
        while (slot := slots.get(self._next_slot)) is not None and slot.generation == self._generation:
            change = QueueChange.FromString(slot.change)
            if len(UnknownFieldSet(change)):
                raise UnsupportedFeatureError("a queue has state that this broker version does not support")
            yield from self.state.replay(change)
            self._advance(self._next_slot, change)

    def write(self, append: Callable[[int, QueueSlot], None]) -> None:
        """Store the queue's unsaved change, if any, in `__consumer_offsets` by calling `append`.

        `append` is given a number that selects one of the queue's record keys, and the value to store. If it
        raises, the change stays unsaved and is included in the next write.
        """
        if not self.state.has_change:
            return
        is_long = self._rows > max(MIN_ROWS_PER_GENERATION, self.state.range_count)
        slot = 0 if is_long else self._next_slot % SLOTS
        change = self.state.change() if slot else self.state.snapshot()
        generation = self._generation if slot else self._generation + 1
        append(slot, QueueSlot(generation=generation, change=change.SerializeToString()))
        self.state.clear_change()
        self._generation = generation
        self._advance(slot, change)

    def _advance(self, slot: int, change: QueueChange) -> None:
        self._next_slot = slot + 1
        self._rows = self._rows + len(change.states) + len(change.spans) if slot else 0
