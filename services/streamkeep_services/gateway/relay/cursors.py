"""A reader's position in a topic, as text that any process can resume from. This module performs no I/O.

The text is `TOPIC_ID-CLUSTER_EPOCH.OFFSET-EPOCH.CHECKSUM` in hexadecimal, with an offset and a leader epoch
for each partition. Clients store it, so later releases must read this form.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from zlib import crc32

from streamkeep.consumer.records import ConsumedBatch

MAX_PARTITIONS = 500
"""With more, a cursor would not fit into the 8 KiB that proxies allow for a header."""

_HEX = "[0-9a-f]"
_FORM = re.compile(
    rf"{_HEX}{{32}}-{_HEX}{{1,16}}(\.{_HEX}{{1,16}}-{_HEX}{{1,8}}){{1,{MAX_PARTITIONS}}}\.{_HEX}{{8}}"
)


@dataclass(frozen=True, slots=True)
class Cursor:
    """For each partition in order, the next offset and the leader epoch of the record before it.

    `chosen` lists the partitions, or is empty if all are read.
    """

    topic_id: bytes
    cluster_epoch: int
    chosen: tuple[int, ...]
    positions: dict[int, tuple[int, int]]

    @classmethod
    def parse(cls, text: str, chosen: tuple[int, ...]) -> Cursor:
        """Raises ValueError unless the text is an undamaged cursor for these partitions."""
        if not _FORM.fullmatch(text):
            raise ValueError(f"start must be 'earliest', 'latest' or a whole cursor, not {text[:80]!r}")
        origin, *pairs, _ = text.split(".")
        topic_id, cluster_epoch = origin.split("-")
        positions = [(int(offset, 16), int(epoch, 16)) for offset, epoch in (it.split("-") for it in pairs)]
        cursor = cls(
            bytes.fromhex(topic_id),
            int(cluster_epoch, 16),
            chosen,
            dict(zip(chosen or range(len(pairs)), positions, strict=False)),
        )
        if str(cursor) != text or any(offset >= 2**63 or epoch >= 2**31 for offset, epoch in positions):
            raise ValueError("the cursor is damaged, or was made for another choice of partitions")
        return cursor

    def __str__(self) -> str:
        return _sealed(b".".join(self._parts().values()), self._seed()).decode()

    def after_each(self, batches: Iterable[ConsumedBatch]) -> Iterator[bytes]:
        """Yield the text of the cursor after each record of the batches that follow this cursor."""
        parts, seed = self._parts(), self._seed()
        for batch in batches:
            partition, epoch = batch.partition, batch.leader_epoch
            for offset in batch.offsets:
                parts[partition] = b"%x-%x" % (offset + 1, epoch)
                yield _sealed(b".".join(parts.values()), seed)

    def _parts(self) -> dict[int | None, bytes]:
        pairs = {number: b"%x-%x" % position for number, position in self.positions.items()}
        return dict([(None, f"{self.topic_id.hex()}-{self.cluster_epoch:x}".encode()), *pairs.items()])

    def _seed(self) -> int:
        return crc32(b",".join(b"%d" % number for number in self.chosen))


def _sealed(text: bytes, seed: int) -> bytes:
    return b"%b.%08x" % (text, crc32(text, seed))
