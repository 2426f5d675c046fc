"""The idempotent producer's rules for storing one partition's batches exactly once and in order (KIP-98,
KIP-360).

A `Sequencer` takes batches and responses, and returns the batches to send. The broker accepts only the next
sequence number, remembers the last five batches to detect duplicates, and accepts a higher epoch at sequence
0. A partition is in one of three states:

    flowing      Up to `max_in_flight` batches are in flight, in order.
    recovering   Their outcome is unknown, after an error, a lost stream or a leader change. The oldest is
                 resent alone, with its original sequence, until it is acknowledged.
    gap          An earlier batch was abandoned, so the broker may be missing a sequence. Batches that may
                 have been stored are resent first with their original sequences, and the stored ones are
                 acknowledged as duplicates. Once the broker reports a missing sequence, or only unsent
                 batches remain, the epoch is incremented and they are renumbered from 0.

If the `gap` state renumbered batches without resending them first, a batch that was stored but not yet
acknowledged when its predecessor was abandoned would be stored again under the new epoch. Epochs are counted
per partition, the only scope in which brokers compare them.

This module performs no I/O.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from enum import Enum, auto

from streamkeep.producer.batch import Batch
from streamkeep_common.limits import MAX_SEQUENCE


class Verdict(Enum):
    """What the producer does after a broker has rejected a batch because of its sequence number."""

    STALE = auto()
    """The response belongs to an earlier attempt and changes nothing."""
    RETRY = auto()
    """The batches will be resent."""
    NEW_EPOCH = auto()
    """The epoch was incremented, and the batches will be resent with sequences from 0."""
    RECORDS_MISSING = auto()
    """The broker reported a missing sequence number although the producer had not given up on any batch, so
    the broker has lost acknowledged records. The producer continues with a new epoch.
    """


class Sequencer:
    """Assigns sequence numbers to one partition's closed batches, and decides which of them to send or resend
    so that each is stored once and in order.
    """

    __slots__ = (
        "_gap",
        "_max_in_flight",
        "_next_sequence",
        "_recovering",
        "attempt",
        "epoch",
        "in_flight",
        "pending",
    )

    def __init__(self, max_in_flight: int) -> None:
        self.pending: deque[Batch] = deque()
        self.epoch = 0
        self.in_flight = 0
        """How many batches at the front of `pending` are in flight."""
        self.attempt = 0
        """A counter that rises whenever the batches in flight must be resent. A response to a batch that was
        sent under an earlier count is ignored.
        """
        self._max_in_flight = max_in_flight
        self._next_sequence = 0
        self._recovering = False
        self._gap = False

    def add(self, batch: Batch) -> None:
        self.pending.append(batch)

    def has_next(self) -> bool:
        """Whether `take_next` would return a batch."""
        return self.in_flight < len(self.pending) and (not self.in_flight or self.in_flight < self._window())

    def has_room(self) -> bool:
        """Return whether a newly closed batch could be sent immediately: all closed batches are in flight,
        and the in-flight limit allows another.
        """
        return self.in_flight == len(self.pending) < self._window()

    def take_next(self) -> Batch | None:
        """Return the next batch to send, with its epoch and sequence set, and count it as in flight."""
        if not self.has_next():
            return None
        batch = self.pending[self.in_flight]
        if batch.sequence is None:
            if self._gap:
                self._raise_epoch()
            batch.epoch, batch.sequence = self.epoch, self._next_sequence
            self._next_sequence = (self._next_sequence + batch.record_count) & MAX_SEQUENCE
        self.in_flight += 1
        batch.unrefused += 1
        return batch

    def acknowledge(self, batch: Batch, attempt: int) -> bool:
        """Remove an acknowledged batch. Returns False if the response is stale."""
        if attempt != self.attempt:
            return False
        self.pending.remove(batch)  # the oldest, unless the broker responds out of order
        self.in_flight -= 1
        self._recovering = self._gap = False
        return True

    def refuse(self, batch: Batch, attempt: int) -> bool:
        """Handle a permanent rejection of a batch. Returns True if the caller must now fail the batch."""
        # Ignore a response to an outdated attempt. Only the oldest pending batch can be abandoned, so if
        # earlier ones are unacknowledged, resend them all.
        if attempt != self.attempt:
            return False
        if batch is not self.pending[0]:
            self.recover()
            return False
        self._give_up(1)
        return True

    def replace(self, batch: Batch, parts: Iterable[Batch], attempt: int) -> bool:
        """Replace a batch with the smaller batches that it was split into, which keep its sequence numbers.
        Returns False if the response that caused the split is stale.
        """
        if attempt != self.attempt:
            return False
        at = self.pending.index(batch)
        del self.pending[at]
        for part in reversed(list(parts)):
            self.pending.insert(at, part)
        self.recover()
        return True

    def sequence_refused(self, batch: Batch, attempt: int) -> Verdict:
        """Handle OUT_OF_ORDER_SEQUENCE or UNKNOWN_PRODUCER, which mean that the broker did not store the
        batch because it lacks an earlier one.

        If earlier batches are unacknowledged, they are resent. Otherwise the epoch is raised and the sequence
        numbers restart at 0.
        """
        if attempt != self.attempt:
            return Verdict.STALE
        if batch is not self.pending[0]:
            self.recover()
            return Verdict.RETRY
        verdict = Verdict.NEW_EPOCH if self._gap or batch.sequence == 0 else Verdict.RECORDS_MISSING
        self._raise_epoch()
        return verdict

    @property
    def has_gap(self) -> bool:
        """Return whether an abandoned batch may have left a gap in the sequence numbers."""
        return self._gap

    def recover(self) -> None:
        """Prepare to resend all batches in flight, because their outcome is unknown. The oldest is resent
        first, and the others wait for its response.
        """
        self.attempt += 1
        self.in_flight = 0
        self._recovering = bool(self.pending) and self.pending[0].sequence is not None

    @property
    def has_sent(self) -> bool:
        """Whether any batch has been given a sequence in this epoch."""
        return self._next_sequence > 0

    def restart(self, epoch: int) -> list[Batch]:
        """Abandon all pending batches and return them. The next batch gets sequence 0 in the given producer
        epoch.
        """
        given_up = list(self.pending)
        self.pending.clear()
        self.epoch, self._next_sequence, self._gap = epoch, 0, False
        self.recover()
        return given_up

    def expire(self, opened_before_s: float) -> list[Batch]:
        """Abandon and return the batches that were created at or before `opened_before_s`, because their
        delivery timeout has passed. A broker may still store those that were already sent.
        """
        expired = 0
        for batch in self.pending:
            if batch.opened_s > opened_before_s:
                break
            expired += 1
        return self._give_up(expired)

    def _give_up(self, count: int) -> list[Batch]:
        given_up = [self.pending.popleft() for _ in range(count)]
        if any(batch.sequence is not None for batch in given_up):
            self._gap = True
            self.recover()
        return given_up

    def _window(self) -> int:
        """Return how many batches may be in flight now."""
        asking = self._gap and bool(self.pending) and self.pending[0].sequence is not None
        # A broker that has forgotten this producer treats sequence 0 as a fresh start, even if the sequence
        # has only wrapped around and the broker rejects the batches before it.
        at_zero = self._next_sequence == 0
        return 1 if self._recovering or asking or at_zero else self._max_in_flight

    def _raise_epoch(self) -> None:
        self.epoch += 1
        self._next_sequence = 0
        self._gap = False
        for batch in self.pending:
            batch.sequence = None
        self.recover()
