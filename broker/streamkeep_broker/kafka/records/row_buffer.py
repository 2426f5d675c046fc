"""Decompresses producers' batches into memory that is used again."""

from __future__ import annotations

import threading
from functools import cached_property
from io import BytesIO

import cramjam

from streamkeep_common.errors import InvalidBatchError
from streamkeep_common.records import Codec
from streamkeep_common.records.row_payload import decompress_rows

_DECOMPRESS_INTO = {Codec.LZ4: cramjam.lz4.decompress_into, Codec.ZSTD: cramjam.zstd.decompress_into}


class RowBuffer(threading.local):
    """Room for `size` bytes of records, which saves clearing a new buffer and copying out of it.

    Each thread has its own. A result never changes: BytesIO shares its bytes with the caller of `getvalue`,
    and copies them before the next write if that caller still has them.
    """

    def __init__(self, size: int) -> None:
        self._size = size

    @cached_property
    def _memory(self) -> BytesIO:
        return BytesIO(bytes(self._size))

    def decompress(self, codec: Codec, records: bytes, max_bytes: int) -> tuple[bytes, int]:
        """Return bytes that begin with the result of `decompress_rows`, and the size of that result.

        `max_bytes` is at least this buffer's size. Raises InvalidBatchError.
        """
        if decompress_into := _DECOMPRESS_INTO.get(codec):
            try:
                with self._memory.getbuffer() as room:
                    size = decompress_into(records, room)
                return self._memory.getvalue(), size
            except cramjam.DecompressionError as error:
                if max_bytes == self._size:  # Otherwise the records may only need more room.
                    raise InvalidBatchError(f"the records cannot be decompressed: {error}") from None
        rows = decompress_rows(codec, records, max_bytes)
        return rows, len(rows)
