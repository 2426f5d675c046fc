"""Splits chunks of input into lines, and turns the lines into records. This module performs no I/O.

A line ends with LF or CRLF, which is not part of the record and is optional on the last line. The memory used
for a line is bounded, whatever the input.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from streamctl.formats.rows import Rows
from streamctl.formats.text_input import TextInput
from streamkeep.producer.batch import ENTRY_OVERHEAD_BYTES

ONLY_RETURNS = (
    "line 1 has carriage returns but no line feed, as in a file from an old Mac; convert the input with "
    "`tr '\\r' '\\n'`, or send it as one record with --framing whole"
)
DOCUMENT_BEGINS = (b"{", b"[")
DOCUMENT_NOTE = (
    "the input looks like one document, but each line is sent as a record; --framing whole sends it as one"
)
BLANK_NOTE = (
    "a blank line among the JSON objects is sent as an empty record, which is not JSON, so `streamctl sql` "
    "needs --on-error null to read it; remove such lines first, as with `grep .`"
)


class Lines(NamedTuple):
    """Consecutive complete lines of input.

    If the line just before them was refused, `refusal` has its error message.
    """

    first: int
    """The number of the first line, starting at 1."""
    lines: list[bytes]
    refusal: str | None = None


class LineColumns(NamedTuple):
    """The keys and values of several lines, as parallel lists. `keys` is None without a key separator."""

    keys: list[bytes | None] | None
    values: list[bytes]


class LineReader:
    """Splits chunks of input into lines. UTF-16 input is converted to UTF-8 first; see `TextInput`.

    A line is reported as soon as it exceeds `max_bytes`, and is then skipped without being buffered. `reason`
    explains that limit in the error message. With `crlf`, a line loses the carriage return at its end, and
    input that only carriage returns divide is refused, since it may be either lines or one binary value.
    """

    def __init__(self, max_bytes: int, *, reason: str, crlf: bool = True) -> None:
        self._max_bytes = max_bytes
        self._reason = reason
        self.text = TextInput()
        self._crlf = crlf
        self._next = 1
        self._rest: list[bytes] = []
        self._rest_bytes = 0
        self._is_skipping = False

    def feed(self, chunk: bytes) -> Lines:
        """Return the lines that `chunk` completes. The chunk must not exceed the maximum line length."""
        chunk = self.text.feed(chunk)
        assert len(chunk) <= self._max_bytes, "only the first line of a chunk can be too long"
        lines = chunk.split(b"\n")
        refusal = self._hold(lines[0])
        if len(lines) == 1:
            return Lines(self._next, [], refusal)
        rest = lines.pop()
        if self._is_skipping:
            del lines[0]
            self._next += 1
        else:
            lines[0] = b"".join(self._rest)
        if self._crlf and lines and (b"\r" in chunk or lines[0].endswith(b"\r")):
            lines = [line.removesuffix(b"\r") for line in lines]
        first = self._next
        self._next += len(lines)
        self._rest, self._rest_bytes, self._is_skipping = [rest], len(rest), False
        return Lines(first, lines, refusal)

    def end(self) -> Lines:
        """Return the last line if it has no newline."""
        rest, self._rest, self._rest_bytes = b"".join([*self._rest, self.text.end()]), [], 0
        if self._has_only_returns(rest):
            return Lines(self._next, [], ONLY_RETURNS)
        line = rest.removesuffix(b"\r") if self._crlf else rest
        return Lines(self._next, [line] if rest else [])

    def _has_only_returns(self, unended: bytes) -> bool:
        return self._crlf and self._next == 1 and b"\r" in unended[:-1]

    def _hold(self, piece: bytes) -> str | None:
        """Buffer a piece of the incomplete line. Returns an error message when the line becomes too long."""
        if self._is_skipping:
            return None
        self._rest.append(piece)
        self._rest_bytes += len(piece)
        if self._rest_bytes <= self._max_bytes:
            return None
        unended, self._rest, self._is_skipping = b"".join(self._rest), [], True
        if self._has_only_returns(unended):
            return ONLY_RETURNS
        return f"line {self._next} is longer than {self._max_bytes} bytes, {self._reason}"


class LineRows:
    """A RowsReader for lines that hold a value or, with a separator, a key and a value."""

    # `max_record_bytes` must exceed the size of the chunks in which the input is read.

    noun = "line"

    def __init__(
        self, *, separator: bytes | None, max_record_bytes: int, skip_bad: bool = False, crlf: bool = True
    ) -> None:
        self._separator = separator
        self._skip_bad = skip_bad
        self.without_separator = 0
        self._first_value = b""
        """The start of the first value that is not blank."""
        max_bytes = max_record_bytes - 2 * ENTRY_OVERHEAD_BYTES
        self._reader = LineReader(max_bytes, reason="the limit for a record", crlf=crlf)

    def feed(self, chunk: bytes) -> Rows:
        return self._rows(self._reader.feed(chunk))

    def end(self) -> Rows:
        return self._rows(self._reader.end())

    def _rows(self, found: Lines) -> Rows:
        lines = found.lines
        bad = () if found.refusal is None else (found.refusal,)
        if bad and not self._skip_bad:
            lines = []
        columns = split_keys(lines, self._separator)
        self.without_separator += 0 if columns.keys is None else columns.keys.count(None)
        numbers = range(found.first, found.first + len(lines))
        return Rows(numbers, columns.values, columns.keys, bad=bad, notes=self._notes(found, columns.values))

    def _notes(self, found: Lines, values: list[bytes]) -> list[str]:
        notes = [self._reader.text.note] if self._reader.text.note else []
        if found.first == 1 and found.lines and found.lines[0].strip() in DOCUMENT_BEGINS:
            notes.append(DOCUMENT_NOTE)
        self._first_value = self._first_value or next(filter(bytes.strip, values), b"")[:2]
        is_json = self._first_value in (b'{"', b"{ ", b"{}")
        if is_json and not all(found.lines):
            notes.append(BLANK_NOTE)
        return notes


def split_keys(lines: Sequence[bytes], separator: bytes | None) -> LineColumns:
    """Split each line at its first separator. A line without one has a null key, as in kcat."""
    if separator is None:
        return LineColumns(None, list(lines))
    parts = [line.partition(separator) for line in lines]
    keys = [key if found else None for key, found, _ in parts]
    return LineColumns(keys, [value if found else key for key, found, value in parts])
