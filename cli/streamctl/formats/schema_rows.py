"""Encodes the JSON keys and values in the input of `produce` with registered schemas. No I/O."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from streamctl.formats.rows import Rows, RowsReader
from streamkeep.producer.arguments import record_size

Encoder = Callable[[str], bytes]


def encoded(data: bytes | None, encoder: Encoder | None, part: str) -> bytes | None:
    """Encode a "key" or "value", as `part` says, unless it is null or has no schema. Raises ValueError."""
    if data is None or encoder is None:
        return data
    try:
        return encoder(data.decode())
    except UnicodeDecodeError as error:
        raise ValueError(f"the {part} is not UTF-8 at byte {error.start}") from None
    except ValueError as error:
        raise ValueError(f"the {part} {error}") from None


class SchemaRows:
    """A RowsReader that encodes the records of another. A record that does not fit is a bad line."""

    def __init__(
        self,
        source: RowsReader,
        *,
        key: Encoder | None,
        value: Encoder | None,
        max_bytes: int,
        skip_bad: bool,
    ) -> None:
        self.noun = source.noun
        self._source = source
        self._key, self._value = key, value
        self._max_bytes = max_bytes
        self._skip_bad = skip_bad

    def feed(self, chunk: bytes) -> Rows:
        return self._rows(self._source.feed(chunk))

    def end(self) -> Rows:
        return self._rows(self._source.end())

    def _rows(self, rows: Rows) -> Rows:
        records, bad = {}, []
        for index, number in enumerate(rows.numbers):
            try:
                records[index] = self._record(rows, index)
            except ValueError as error:
                bad.append(f"{self.noun} {number}: {error}")
                if not self._skip_bad:
                    break
        return replace(
            rows.pick(records),
            keys=None if rows.keys is None else [key for key, _ in records.values()],
            values=[value for _, value in records.values()],
            bad=[*bad, *rows.bad],
            notes=rows.notes,
        )

    def _record(self, rows: Rows, index: int) -> tuple[bytes | None, bytes | None]:
        key = encoded(None if rows.keys is None else rows.keys[index], self._key, "key")
        value = encoded(rows.values[index], self._value, "value")
        size = record_size(value, key, () if rows.headers is None else rows.headers[index])
        if size > self._max_bytes:
            raise ValueError(f"the encoded record has {size} bytes; the limit is {self._max_bytes}")
        return key, value
