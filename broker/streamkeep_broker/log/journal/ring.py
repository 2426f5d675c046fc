"""The ring of a journal's entries: how much room is left in it, and what it holds after a crash.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import NamedTuple

from streamkeep_broker.log.journal.format import (
    BLOCK_BYTES,
    ENTRY_HEADER_BYTES,
    Header,
    Item,
    Key,
    claimed_number,
    decode_entry,
    decode_items,
    entry_blocks,
)


class DamagedJournalError(ValueError):
    """A journal has lost something that was durable, so any log of its directory may have lost records."""


class Ring:
    """Assigns entry numbers. The entries from `head` up to `tail` are *live*, and must not be overwritten.

    One block stays free for each log that has live items, so that it can always be forgotten.
    """

    __slots__ = ("blocks", "head", "tail")

    def __init__(self, blocks: int, head: int, tail: int) -> None:
        self.blocks = blocks
        self.head = head
        self.tail = tail

    def room_bytes(self, live_logs: int) -> int:
        """Return how many bytes of items the next entry may have. The result may be negative."""
        return (self.blocks - (self.tail - self.head) - live_logs) * BLOCK_BYTES - ENTRY_HEADER_BYTES

    def is_half_full(self, live_logs: int) -> bool:
        """Return whether entries have used half of the blocks that they may use."""
        return 2 * (self.tail - self.head) >= self.blocks - live_logs

    def take(self, body_bytes: int) -> int:
        """Return the number of a new entry whose items have `body_bytes` together."""
        number, blocks = self.tail, entry_blocks(body_bytes)
        assert number + blocks - self.head <= self.blocks, "an entry would overwrite a live one"
        self.tail += blocks
        return number


class Contents(NamedTuple):
    """What a journal holds: the live items of each log that were not forgotten, oldest first."""

    items: dict[Key, list[Item]]
    tail: int
    """The number after the last entry."""


class Run(NamedTuple):
    """Consecutive bytes of the segment that begins at `base_offset`."""

    base_offset: int
    position: int
    data: bytes


def read_ring(header: Header, ring: bytes) -> Contents:
    """Read the consecutive entries from the head on. Raises DamagedJournalError."""
    if len(ring) != header.blocks * BLOCK_BYTES:
        raise DamagedJournalError(f"its ring has {len(ring)} bytes instead of {header.blocks * BLOCK_BYTES}")
    items: dict[Key, list[Item]] = {}
    number = header.head
    while (body := decode_entry(ring, header.salt, number)) is not None:
        for item in decode_items(body):
            if item.frames:
                items.setdefault(item.key, []).append(item)
            else:
                items.pop(item.key, None)
        number += entry_blocks(len(body))
    if not is_torn_tail(header, ring, number):
        raise DamagedJournalError(f"entry {number} was written completely, but is invalid")
    return Contents(items, number)


def salvage_ring(header: Header, ring: bytes) -> Iterator[Item]:
    """Yield the items of every intact live entry, oldest first, whatever is lost between them."""
    claimed = {claimed_number(ring, block) for block in range(header.blocks)}
    for number in sorted(each for each in claimed if each >= header.head):
        yield from decode_items(decode_entry(ring, header.salt, number) or b"")


def is_torn_tail(header: Header, ring: bytes, number: int) -> bool:
    """Return whether the invalid entry at `number` may never have been durable.

    Entries are written one at a time, so a later one proves that it was.
    """
    claimed = (claimed_number(ring, block) for block in range(header.blocks))
    is_followed = any(later > number and decode_entry(ring, header.salt, later) for later in claimed)
    return number >= header.written and not is_followed


def runs_of(items: Sequence[Item]) -> Iterator[Run]:
    """Join those of one log's items that continue each other."""
    for base_offset, of_segment in groupby(items, key=lambda item: item.base_offset):
        frames: list[bytes] = []
        start = end = 0
        for item in of_segment:
            if item.position != end:
                if frames:
                    yield Run(base_offset, start, b"".join(frames))
                frames, start = [], item.position
            frames.append(item.frames)
            end = item.position + len(item.frames)
        yield Run(base_offset, start, b"".join(frames))
