"""Reads and writes the subscriptions and assignments of Kafka's consumers. This module performs no I/O.

The classic protocol carries subscriptions and assignments as opaque bytes, but the broker needs the topic
names in them to expire offsets and describe groups. All versions of the format begin with the same fields, so
only those fields are read.
"""

from __future__ import annotations

import struct
from collections.abc import Collection, Mapping, Sequence

from streamkeep_common.limits import MAX_SUBSCRIBED_TOPICS

_INT16 = struct.Struct(">h")
_INT32 = struct.Struct(">i")
_VERSION = _INT16.pack(0)
_NO_USER_DATA = _INT32.pack(0)
"""Empty rather than null, which is as valid but crashes @platformatic/kafka."""


def decode_subscription(data: bytes) -> list[str] | None:
    """Return the subscribed topics, or None if `data` is not a subscription."""
    reader = _Reader(data)
    try:
        return [reader.string() for _ in range(reader.topic_count())]
    except (ValueError, struct.error):
        return None


def decode_assignment(data: bytes) -> dict[str, tuple[int, ...]]:
    """Return the assigned partitions by topic, or an empty dict if `data` is not a valid assignment."""
    reader = _Reader(data)
    try:
        return {reader.string(): reader.integers() for _ in range(reader.topic_count())}
    except (ValueError, struct.error):
        return {}


def encode_subscription(topics: Collection[str]) -> bytes:
    return b"".join([_VERSION, _INT32.pack(len(topics)), *map(_string, topics), _NO_USER_DATA])


def encode_assignment(partitions: Mapping[str, Sequence[int]]) -> bytes:
    topics = (
        _string(topic) + struct.pack(f">i{len(numbers)}i", len(numbers), *numbers)
        for topic, numbers in partitions.items()
    )
    return b"".join([_VERSION, _INT32.pack(len(partitions)), *topics, _NO_USER_DATA])


def _string(text: str) -> bytes:
    data = text.encode()
    return _INT16.pack(len(data)) + data


class _Reader:
    """Parses the fields of a subscription or assignment.

    Raises ValueError or struct.error for malformed data.
    """

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._position = len(_VERSION)

    def topic_count(self) -> int:
        (count,) = _INT32.unpack(self._take(_INT32.size))
        if not 0 <= count <= MAX_SUBSCRIBED_TOPICS:
            raise ValueError(f"{count} topics")
        return int(count)

    def string(self) -> str:
        (size,) = _INT16.unpack(self._take(_INT16.size))
        return self._take(size).decode()

    def integers(self) -> tuple[int, ...]:
        (count,) = _INT32.unpack(self._take(_INT32.size))
        data = self._take(count * _INT32.size)
        return struct.unpack(f">{count}i", data)

    def _take(self, size: int) -> bytes:
        start, self._position = self._position, self._position + size
        if size < 0 or self._position > len(self._data):
            raise ValueError(
                f"the consumer protocol message has no room for a field of {size} bytes at position {start}; "
                "it is truncated or malformed"
            )
        return self._data[start : self._position]
