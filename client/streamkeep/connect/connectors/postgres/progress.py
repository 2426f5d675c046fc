"""Tracks which of the offsets that were handed to the runtime are committed."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from streamkeep.connect import Batch, Record
from streamkeep.connect.connectors.postgres.offset import POSITION, JsonOffset, Offset, changed_entries


class Progress:
    def __init__(self, start: Offset, stored: Offset | None) -> None:
        self.stored_lsn = start.lsn
        """The only position that may be confirmed to the server."""
        self.handed_out = start
        self._captured = stored.captured if stored else ()
        self._batches = 0
        self._all_stored = asyncio.Event()

    def batch(self, records: Sequence[Record], offset: Offset) -> Batch[JsonOffset]:
        """Batches are numbered, because several in a row can have the same position."""
        entries = changed_entries(self._captured, offset)
        self.handed_out, self._captured = offset, offset.captured
        self._batches += 1
        entries[POSITION]["batch"] = self._batches
        self._all_stored.clear()
        return Batch(records, entries)

    def stored(self, offset: JsonOffset) -> None:
        self.stored_lsn = offset[POSITION]["lsn"]
        if offset[POSITION]["batch"] == self._batches:
            self._all_stored.set()

    async def wait_until_stored(self) -> None:
        await self._all_stored.wait()
