"""A record that is being sent, as interceptors see it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import repeat
from typing import Generic, Self

from streamkeep.producer.arguments import HeadersArgument, check_lengths, encoded_header
from streamkeep.serializers import K, V


@dataclass(frozen=True, slots=True)
class ProducerRecord(Generic[K, V]):
    """The arguments of one `send`. A timestamp of None means the send time, and a partition of None lets the
    producer choose.
    """

    topic: str
    value: V | None
    key: K | None = None
    headers: tuple[tuple[str, bytes | None], ...] = ()
    timestamp_ms: int | None = None
    partition: int | None = None

    def with_header(self, name: str, value: bytes | str | None) -> Self:
        """Return a copy with this header appended. A str value is encoded as UTF-8."""
        return replace(self, headers=(*self.headers, encoded_header((name, value))))


def header_tuple(headers: HeadersArgument | None) -> tuple[tuple[str, bytes | None], ...]:
    """Normalize a mapping or sequence of headers to a tuple of pairs."""
    if not headers:
        return ()
    return tuple(map(encoded_header, headers.items() if isinstance(headers, Mapping) else headers))


def records_of(
    topic: str,
    values: Sequence[V | None],
    keys: Sequence[K | None] | None,
    headers: Sequence[HeadersArgument | None] | None,
    timestamps_ms: Sequence[int] | int | None,
    *,
    partition: int | None,
) -> list[ProducerRecord[K, V]]:
    """Convert the arguments of `send_many` to one record for each value. Raises ValueError if the lists
    differ in length.
    """
    check_lengths(len(values), keys, headers, timestamps_ms)
    times = timestamps_ms if isinstance(timestamps_ms, Iterable) else repeat(timestamps_ms)
    return [
        ProducerRecord(topic, value, key, header_tuple(pairs), timestamp_ms, partition)
        for value, key, pairs, timestamp_ms in zip(
            values, repeat(None) if keys is None else keys, headers or repeat(None), times, strict=False
        )
    ]
