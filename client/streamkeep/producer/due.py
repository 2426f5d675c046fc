"""A job's due time: the header in which it travels, and how far ahead it may be.

Senders and a queue's workers share these rules. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from itertools import repeat
from typing import Any, NamedTuple

from streamkeep.producer.arguments import (
    HeadersArgument,
    as_column,
    check_lengths,
    checked_timestamp,
    checked_timestamps,
)
from streamkeep.producer.record import header_tuple
from streamkeep_common.due_header import SECONDS_OF_OUR_TIME, ms_of
from streamkeep_common.due_header import due_of as due_of  # noqa: PLC0414
from streamkeep_common.queues import DUE_HEADER, MAX_DELAY_MS

Due = datetime | timedelta
"""When a job is due: a time with a time zone, or a delay from now."""

_MS = timedelta(milliseconds=1)


def if_given(due: Sequence[Due | None] | Due | None) -> dict[str, Any]:
    """Return the argument `due` only if it is set, because a subclass's `send` may lack that parameter."""
    return {} if due is None else {"due": due}


class Retention(NamedTuple):
    """How long a topic keeps a record. `length_ms` is None if that is as long as needed, or not known."""

    length_ms: int | None = None
    counts_from_append: bool | None = None
    """Whether the topic has timestamp_type=append, or None if that has never been learned."""
    is_known: bool = True
    is_unset: bool = False
    """Whether nobody has set the length, so that it counts from a record's arrival at the earliest."""

    def outlives(self, age_ms: int) -> bool:
        """Return whether a record is safe from deletion by age until this long after its timestamp."""
        return self.length_ms is None or age_ms < self.length_ms

    def refusal(self, topic: str, age_ms: int) -> str:
        """Return the message for a job that this retention does not outlive."""
        return (
            f"the job is due {about(age_ms)} after its timestamp, but topic '{topic}' may delete it before "
            f"then, because its retention_ms is {self.length_ms} ({about(self.length_ms or 0)}); raise that "
            f"with `streamctl topic alter {topic} --set retention_ms=DURATION`, or add the queue to "
            "the topic's retain_for"
        )


def about(length_ms: int) -> str:
    """Format a duration for a message."""
    from streamkeep_common.settings.durations import UNITS_MS  # slow, since it loads all settings

    unit = next((each for each in "dhms" if length_ms >= UNITS_MS[each]), "ms")
    return f"{length_ms / UNITS_MS[unit]:.4g} {unit}"


class DueTimes(NamedTuple):
    """The due times of the records in one call of a producer. None stands for a record without one."""

    times_ms: Sequence[int | None]
    timestamps_ms: Sequence[int] | int
    now_ms: int

    @classmethod
    def of_one(cls, due: object, timestamp_ms: int | None, now_ms: int) -> DueTimes:
        """Raises TypeError or ValueError for an invalid argument."""
        timestamp_ms = now_ms if timestamp_ms is None else checked_timestamp(timestamp_ms)
        return cls([due_time_ms(due, now_ms)], timestamp_ms, now_ms)

    @classmethod
    def of_many(
        cls,
        due: object,
        count: int,
        headers: Sequence[object] | None,
        timestamps_ms: Sequence[int] | int | None,
        now_ms: int,
    ) -> DueTimes:
        """Like `of_one`. `due` is one value for all `count` records, or a column."""
        check_lengths(count, None, headers, timestamps_ms)
        timestamps_ms = now_ms if timestamps_ms is None else checked_timestamps(timestamps_ms)
        if isinstance(due, str) or not isinstance(column := as_column("due", due), list | tuple):
            return cls([due_time_ms(due, now_ms)] * count, timestamps_ms, now_ms)
        if len(column) != count:
            raise ValueError(f"got {len(column)} due times for {count} values; give one each, or one for all")
        times_ms = [None if each is None else due_time_ms(each, now_ms) for each in column]
        return cls(times_ms, timestamps_ms, now_ms)

    def fit(self, retention: Retention) -> bool:
        return retention.outlives(self._longest_wait_ms(retention))

    def check(self, topic: str, retention: Retention | None) -> None:
        """Raise ValueError if the topic may delete one of the records before it is due."""
        if retention is not None and not self.fit(retention):
            raise ValueError(retention.refusal(topic, self._longest_wait_ms(retention)))

    def added_to(self, headers: Sequence[HeadersArgument | None] | None) -> list[HeadersArgument | None]:
        """Return each record's headers, with its due time in place of any that they have."""
        return list(map(with_due, headers or repeat(None), self.times_ms))

    def _longest_wait_ms(self, retention: Retention) -> int:
        stamps_ms = self.now_ms if retention.counts_from_append else self.timestamps_ms
        pairs = zip(
            self.times_ms, repeat(stamps_ms) if isinstance(stamps_ms, int) else stamps_ms, strict=False
        )
        return max((due - stamp for due, stamp in pairs if due and due > self.now_ms), default=-1)


def due_time_ms(due: object, now_ms: int) -> int:
    """Return the time that a `due` argument stands for, rounded up. Raises TypeError or ValueError."""
    if isinstance(due, timedelta):
        due_ms = now_ms + due // _MS + bool(due % _MS)
    elif not isinstance(due, datetime):
        raise TypeError(f"due must be a datetime with a time zone, or a timedelta, not {due!r}")
    elif due.utcoffset() is None:
        raise ValueError(f"due needs a time zone, as in datetime.now(UTC), but {due} has none")
    else:
        due_ms = ms_of(due)
    check_distance(due_ms - now_ms)
    return due_ms if due_ms >= SECONDS_OF_OUR_TIME.stop else 0  # Workers would refuse these as seconds.


def check_distance(ahead_ms: int, *, tolerance_ms: int = 0) -> None:
    """Raise ValueError if a job that is due this long from now cannot wait in a queue."""
    if ahead_ms > MAX_DELAY_MS + tolerance_ms:
        raise ValueError(f"a job can be due at most 365 days ahead, not {about(ahead_ms)}")


def with_due(headers: HeadersArgument | None, due_ms: int | None) -> HeadersArgument | None:
    """Return the headers with this due time in place of any that they have, or unchanged for None."""
    if due_ms is None:
        return headers
    others = [each for each in header_tuple(headers) if not _is_due_header(each)]
    return [*others, (DUE_HEADER, b"%d" % due_ms)]


def _is_due_header(pair: object) -> bool:
    return isinstance(pair, Sequence) and len(pair) == 2 and pair[0] == DUE_HEADER
