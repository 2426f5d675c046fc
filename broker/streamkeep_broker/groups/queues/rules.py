"""What a work queue's dispatcher is told from outside: its limits, and its rules.

Both are immutable. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby
from types import MappingProxyType
from typing import NamedTuple

from streamkeep_broker.groups.queues.frames import Frame
from streamkeep_broker.groups.queues.spans import Waits
from streamkeep_common.limits import MIB
from streamkeep_common.queues import DEAD_LETTERS, DUE_STEP_MS, MAX_DELAY_MS, next_due_step
from streamkeep_proto.v1.queues_pb2 import QueueDefinition


class Limits(NamedTuple):
    """The size limits of one work queue.

    The queue stops reading new records when it has `records` unfinished records, `ranges` offset ranges of
    such records, or `blocked` records that wait for an earlier one with the same key. `turn_records` and
    `turn_bytes` limit how much is handed to members before other tasks get to run.
    Sleeping jobs count for none of these. `records` is checked between batches, so one batch can exceed it.
    """

    ranges: int = 100_000
    records: int = 300_000
    """The limit on a queue's unfinished records.

    Each may need its own entry in a snapshot of the queue's state, and a snapshot must fit into one batch.
    """
    blocked: int = 1_000_000
    turn_records: int = 5_000
    turn_bytes: int = 4 * MIB


class Rules(NamedTuple):
    """What a queue's definition and the cluster metadata say about when its records may be leased."""

    # These come from the definition, and hold for the whole life of a dispatcher.
    orders_by_key: bool
    is_shared: bool
    """Whether the queue serves a share group, whose members are brokers that relay the records."""
    delay_ms: int | None
    """How long after its timestamp every record waits, or None if the queue has no delay."""

    # These follow the metadata. When that changes, the host gives the dispatcher new rules.
    max_wait_ms: int | None = None
    """How long after its timestamp a job may be due, so that the topic still has it then.

    It is None while the topic is unknown.
    """
    max_letter_wait_ms: int = MAX_DELAY_MS
    """The same for a redriven job, which the dead-letter topic must keep."""
    gaps: Mapping[int, Sequence[range]] = MappingProxyType({})
    """The offsets that failovers have left unused, by partition."""

    @classmethod
    def of(cls, definition: QueueDefinition) -> Rules:
        """Return the rules of a queue whose host has not looked at the metadata yet."""
        delay_ms = definition.delay_ms if definition.HasField("delay_ms") else None
        return cls(definition.orders_by_key, bool(definition.share_group), delay_ms)

    def has_definition_of(self, other: Rules) -> bool:
        return (
            self.orders_by_key == other.orders_by_key
            and self.is_shared == other.is_shared
            and self.delay_ms == other.delay_ms
        )

    # --- the queue's delay ---

    def end_of_delay_ms(self, timestamp_ms: int) -> int:
        """Return when the queue's delay lets a record with this timestamp be leased, or 0 without a delay."""
        if self.delay_ms is None:
            return 0
        return next_due_step(timestamp_ms + self.delay_ms)

    def count_delayed_together(self, frame: Frame, first: int, stop: int) -> int:
        """Return how many of a batch's records, from position `first` on, have the same end of delay."""
        timestamps_ms, end = frame.timestamps_ms, first + 1
        due_ms = self.end_of_delay_ms(timestamps_ms[first])
        while end < stop and self.end_of_delay_ms(timestamps_ms[end]) == due_ms:
            end += 1
        return end - first

    def apart_from_delay(self, time_ms: int) -> int:
        """Return the time to store for a record that is postponed until `time_ms`.

        When the queue's delay is altered, `redefinition.change_delay` moves the records that wait for it, and
        must leave the postponed ones alone. The stored form has no field that tells them apart, so the time
        does: the delay ends only at multiples of DUE_STEP_MS, and a postponement never does.
        """
        looks_like_delay = self.delay_ms is not None and time_ms % DUE_STEP_MS == 0
        return time_ms + 1 if looks_like_delay else time_ms

    # --- the due times of single jobs ---

    @property
    def sleep_waits(self) -> Waits | None:
        """The waits for which new jobs may sleep in the log, or None if none may."""
        # A sleeping job has no range that could keep its key taken, and share groups know no due times.
        if self.max_wait_ms is None or self.orders_by_key or self.is_shared:
            return None
        return Waits(self.delay_ms or 0, self.max_wait_ms)

    def first_due_together(
        self, partition: int, frame: Frame, offsets: Sequence[int], now_ms: int
    ) -> tuple[int, list[int]]:
        """Return the first record's due time, or 0 if it is due, and the leading offsets that share it.

        A job that is due too late to be kept counts as due now, so that a worker gets it and refuses it.
        """
        max_wait_ms = min(self.max_wait_ms or 0, MAX_DELAY_MS)
        if partition == DEAD_LETTERS:
            max_wait_ms = min(max_wait_ms, self.max_letter_wait_ms)

        def step_of(offset: int) -> int:
            due_ms = frame.due_ms(offset, max_wait_ms)
            return next_due_step(due_ms) if now_ms < due_ms <= now_ms + MAX_DELAY_MS else 0

        step_ms, together = next(groupby(offsets, step_of))
        return step_ms, list(together)
