"""A job's record and identity apart from its lease, for dead letters and for other processes.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Generic, NamedTuple

from streamkeep.consumer.records import Headers
from streamkeep.producer.job_ids import job_id
from streamkeep.schedules.ticks import Tick, tick_of
from streamkeep.serializers import K, V

ID_HEADER = "error.id"
_ORIGIN_HEADERS = ("error.topic", "error.part", "error.offset")


class RawJob(NamedTuple):
    """One delivery of a record as it is stored, unaffected by the serializers and the handler."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: Sequence[tuple[str, bytes | None]]
    delivery_count: int
    is_redriven: bool

    @property
    def origin(self) -> tuple[str, ...]:
        """The topic, partition and offset of the original record, even if this one is its dead letter."""
        facts = dict(self.headers) if self.is_redriven else {}
        named = [each.decode(errors="replace") for name in _ORIGIN_HEADERS if (each := facts.get(name))]
        return tuple(named) if len(named) == 3 else (self.topic, str(self.partition), str(self.offset))

    @property
    def id(self) -> str:
        if self.is_redriven and (known := dict(self.headers).get(ID_HEADER)):
            return known.decode(errors="replace")
        return job_id(self.origin, self.timestamp_ms, self.key, self.value, self.headers)


def without_nulls(headers: Sequence[tuple[str, bytes | None]]) -> Headers:
    """Return the headers as a consumer would, for which a null value is empty."""
    return [(name, value or b"") for name, value in headers] if headers else ()


class JobCopy(Generic[K, V]):
    """The fields of a `Job` in another process. It cannot be settled, and never learns that it is lost."""

    is_lost = False
    leader_epoch = 0

    def __init__(self, raw: RawJob, key: K | None, value: V | None) -> None:
        self._raw = raw
        self.topic, self.partition, self.offset, self.timestamp_ms = raw[:4]
        self.delivery_count = raw.delivery_count
        self.key = key
        self.value = value

    @property
    def id(self) -> str:
        return self._raw.id

    @property
    def headers(self) -> Headers:
        return without_nulls(self._raw.headers)

    @property
    def tick(self) -> Tick | None:
        return tick_of(self.headers)

    def __repr__(self) -> str:
        where = f"{self.topic}-{self.partition} offset={self.offset}"
        return f"Job({where} delivery_count={self.delivery_count} key={self.key!r} value={self.value!r})"
