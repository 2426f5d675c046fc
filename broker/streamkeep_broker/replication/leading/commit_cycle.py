"""The commit cycle, which takes every batch on a leader from its log to its producer and its consumers.

Three events only record a fact: a log has grown, a flush has ended, or a follower has acknowledged. One pass
then runs each stage as a loop over all partitions that are due. A partition is handled once however many of
its batches or events share the pass, and each stage's code stays in the processor's caches.

A batch usually meets two passes. The first pushes and flushes it. The last of its flushes and
acknowledgements brings the second, which releases and answers it.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Protocol

from streamkeep_broker.replication.leading.followers import Subscription


class Led(Protocol):
    """A partition that this broker leads, as the cycle sees it. `Leadership` implements this protocol."""

    @property
    def subscriptions(self) -> Iterable[Subscription]:
        """The followers that are replicating the partition."""
        ...

    def request_flush(self) -> None:
        """Add the log to its disk's next flush."""
        ...

    def raise_watermark(self) -> bool:
        """Move the high watermark as far as the in-sync replicas allow, and return whether it moved."""
        ...

    def answer_producers(self) -> None:
        """Complete the appends that the high watermark has passed."""
        ...

    def notify_readers(self) -> None:
        """Tell consumers and followers that the high watermark has moved."""
        ...


class CommitCycle:
    """One broker's commit cycle.

    `call_soon` must call its argument once the events that are ready now have been handled. `stamp_ms`
    returns the time to store with state that expires.
    """

    def __init__(
        self, *, call_soon: Callable[[Callable[[], None]], object], stamp_ms: Callable[[], int]
    ) -> None:
        self._call_soon = call_soon
        self._read_stamp_ms = stamp_ms
        self._stamp_ms: int | None = None
        self._grown: dict[Led, None] = {}
        self._stored: dict[Led, None] = {}
        self._is_due = False

    # --- events ---

    def stamp_ms(self) -> int:
        """Return the append time that all batches share until the next pass."""
        stamp_ms = self._stamp_ms
        if stamp_ms is None:
            stamp_ms = self._stamp_ms = self._read_stamp_ms()
            self._schedule()
        return stamp_ms

    def appended(self, led: Led) -> None:
        """Record that batches were written to the partition's log."""
        self._grown[led] = None
        if not self._is_due:
            self._schedule()

    def stored(self, led: Led) -> None:
        """Record that the partition may have more records that all its in-sync replicas have stored."""
        self._stored[led] = None
        if not self._is_due:
            self._schedule()

    def ended(self, led: Led) -> None:
        """Forget a partition that is no longer led. What it has appended is still flushed."""
        self._stored.pop(led, None)
        if led in self._grown:
            del self._grown[led]
            led.request_flush()

    def _schedule(self) -> None:
        if not self._is_due:
            self._is_due = True
            self._call_soon(self._run)

    # --- the pass ---

    def _run(self) -> None:
        self._is_due, self._stamp_ms = False, None
        grown, self._grown = self._grown, {}
        stored, self._stored = self._stored, {}

        # Push. This comes before the leader's own flush, because the followers' flushes can only start later.
        # Each follower's stream sends the new batches of all its partitions in one message.
        for led in grown:
            for follower in led.subscriptions:
                follower.appended()

        # Flush. One group commit for each disk covers all of its logs.
        for led in grown:
            led.request_flush()

        if stored:
            self.commit(stored)

    def commit(self, due: Iterable[Led]) -> None:
        """Run the last two stages. A partition calls this itself after a rare event, such as a new ISR."""
        # Release.
        released = [led for led in due if led.raise_watermark()]

        # Answer. Each producer's and each consumer's stream sends all that it is due in one message.
        for led in released:
            led.answer_producers()
        for led in released:
            led.notify_readers()
