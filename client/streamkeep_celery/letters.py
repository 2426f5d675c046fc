"""The records of the topics for mailboxes, and the messages that they form. This module performs no I/O.

A record's key is the routing key. A reply that is too large for one record is cut into pieces.
"""

from __future__ import annotations

import uuid
from typing import NamedTuple

from streamkeep.blocking import Record

EXCHANGE_HEADER = "exchange"
"""With the routing key, it lets readers skip a message without decoding it."""
PIECE_HEADER = "piece"
"""The message's id, the number of this piece, and the number of all, with spaces between them."""
PIECE_BYTES = 4 * 1024 * 1024
ABANDONED_MS = 600_000
"""A message that has got no piece for this long has lost its sender."""


class Letter(NamedTuple):
    """A whole message. `offset` is that of its first record."""

    value: bytes
    sent_ms: int
    offset: int


def address_of(record: Record[bytes, bytes]) -> tuple[str, str]:
    """Return the exchange and the routing key."""
    exchange = dict(record.headers).get(EXCHANGE_HEADER) or b""
    return exchange.decode(errors="replace"), (record.key or b"").decode(errors="replace")


def cut(value: bytes) -> list[tuple[bytes, str]]:
    """Return the pieces of a value, each with its header."""
    name, starts = uuid.uuid4().hex, range(0, len(value), PIECE_BYTES)
    return [
        (value[start : start + PIECE_BYTES], f"{name} {number} {len(starts)}")
        for number, start in enumerate(starts)
    ]


class Assembler:
    """Joins pieces, which arrive in their order but among other records."""

    def __init__(self) -> None:
        self._begun: dict[bytes, list[Letter]] = {}

    def add(self, record: Record[bytes, bytes]) -> Letter | None:
        """Return the message that the record completes, if any."""
        piece = Letter(record.value or b"", record.timestamp_ms, record.offset)
        for name in [name for name, each in self._begun.items() if _is_abandoned(each, piece.sent_ms)]:
            del self._begun[name]
        match (dict(record.headers).get(PIECE_HEADER) or b"").split():
            case [name, number, count]:
                pieces = self._begun.pop(name, [])
                if number != b"%d" % len(pieces):  # The reader has begun in the middle of this message.
                    return None
                pieces.append(piece)
                if count != b"%d" % len(pieces):
                    self._begun[name] = pieces
                    return None
                return pieces[0]._replace(value=b"".join(each.value for each in pieces))
            case _:
                return piece


def _is_abandoned(pieces: list[Letter], now_ms: int) -> bool:
    return now_ms - pieces[-1].sent_ms > ABANDONED_MS
