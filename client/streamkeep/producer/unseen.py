"""Counts the failed records whose errors the program has not seen, for `flush` and `close` to raise.

Only a count and one error are kept for each topic and class of error. A producer that fails for days and is
never flushed therefore needs no more memory.
"""

from __future__ import annotations

import threading
from dataclasses import dataclass

from streamkeep_common.errors import StreamkeepError

_NAMED_CAUSES = 5


@dataclass(slots=True)
class _Tally:
    """The number of unseen failures of one kind, and an example of their errors."""

    error: StreamkeepError
    count: int = 0


class UnseenFailures:
    """The failures of one producer. A blocking producer's threads may use it too."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # A signal handler may flush.
        self._tallies: dict[tuple[str, type[StreamkeepError]], _Tally] = {}

    def __bool__(self) -> bool:
        return bool(self._tallies)

    def add(self, topic: str, count: int, error: StreamkeepError) -> FailedRecords:
        """Count `count` records as failed. The result takes note of those that the program then sees."""
        kind = topic, type(error)
        with self._lock:
            tally = self._tallies.get(kind)
            if tally is None or not tally.count:
                tally = self._tallies[kind] = _Tally(error)
            tally.count += count
        return FailedRecords(tally, count, self._lock)

    def count(self) -> int:
        with self._lock:
            return sum(each.count for each in self._tallies.values())

    def forget(self) -> None:
        with self._lock:
            self._tallies = {}

    def raise_any(self, ongoing: BaseException | None) -> None:
        """Raise one error for all unseen failures, if there are any. `ongoing` is being raised or handled.

        A `finally` block must not lose its exception, and an `except` block must not go on as if its records
        were stored. Raising `ongoing` again serves both. Whoever catches it may not read its note, so the
        failures then stay unseen.
        """
        with self._lock:
            if (error := self._summary()) is None:
                return
            if ongoing is None or not _is_failure(ongoing):
                self.forget()
                raise error
        note = f"The producer has failed too, with {type(error).__name__}: {error.message}"
        if note not in getattr(ongoing, "__notes__", ()):
            ongoing.add_note(note)
        raise ongoing

    def _summary(self) -> StreamkeepError | None:
        unseen = [(topic, it.count, it.error) for (topic, _), it in self._tallies.items() if it.count]
        if not unseen:
            return None
        causes = [
            f"{count_of_records(count)} for topic '{topic}' failed: {error.message.rstrip('.')}"
            for topic, count, error in unseen[:_NAMED_CAUSES]
        ]
        if others := sum(count for _, count, _ in unseen[_NAMED_CAUSES:]):
            causes.append(f"{others} more failed")
        first = unseen[0][2]
        summary = type(first)("; ".join(causes), advice=first.advice)
        summary.__cause__ = first.__cause__
        return summary


class FailedRecords:
    """Records that have failed together. Only their deliveries refer to this object."""

    __slots__ = ("_is_seen", "_lock", "_tally")

    def __init__(self, tally: _Tally, count: int, lock: threading.RLock) -> None:
        self._tally = tally
        self._is_seen = bytearray(count)
        self._lock = lock

    def see(self, first: int, end: int) -> None:
        """Note that the program has got the error of the records from `first` up to `end` (exclusive)."""
        assert 0 <= first <= end <= len(self._is_seen), "the records are among those that have failed"
        with self._lock:
            self._tally.count -= self._is_seen.count(0, first, end)
            self._is_seen[first:end] = b"\1" * (end - first)


def _is_failure(error: BaseException) -> bool:
    """Return whether a program or a generator that ends with this exception is known to have failed."""
    if isinstance(error, SystemExit):
        return error.code not in (None, 0)
    return not isinstance(error, GeneratorExit)


def count_of_records(count: int) -> str:
    return "1 record" if count == 1 else f"{count} records"
