"""Reads a CSV or JSON Lines file in chunks, leaving a half-written last row for later."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from io import BufferedIOBase
from itertools import takewhile

from msgspec.structs import replace

from streamkeep.connect.connectors.files.reading.csv_options import CsvOptions
from streamkeep.connect.connectors.files.reading.csv_parser import CsvParser
from streamkeep.connect.connectors.files.reading.csv_totals import summed_column
from streamkeep.connect.connectors.files.reading.lines import Encoding
from streamkeep.connect.connectors.files.reading.progress import Progress
from streamkeep.connect.connectors.files.reading.rows import MAX_ROW_BYTES, Row, UnreadableError
from streamkeep.datatypes.values import decode, quote_non_finite
from streamkeep_common.limits import MIB

CHUNK_BYTES = MIB
_HOLE = (
    "the line begins with NUL bytes, as when a file is truncated under a writer that does not append; "
    "open it for appending, or rotate it without copytruncate"
)


class TextReader:
    """Reads a file once, from a stored position to its end. The file is parsed as CSV with the options `csv`,
    or as JSON Lines if `csv` is None.
    """

    def __init__(
        self, stream: BufferedIOBase, progress: Progress, encoding: str, csv: CsvOptions | None
    ) -> None:
        self._stream = stream
        self._progress = progress
        self._encoding = Encoding(stream.read(4), encoding)
        self._parser = (
            CsvParser(self._encoding, csv, progress.table, partial(self._find_sum, encoding, csv))
            if csv
            else JsonLinesParser(self._encoding)
        )
        stream.seek(max(0, progress.position - 4))
        self._previous = stream.read(min(4, progress.position))
        """The last bytes before the stored position. They show whether the previous read ended inside a
        line."""

    @property
    def empty_rows(self) -> int:
        """The number of CSV rows so far that were left out because all their cells are empty."""
        return self._parser.empty_rows if isinstance(self._parser, CsvParser) else 0

    def chunks(self, *, settled: bool) -> Iterator[tuple[list[Row], Progress]]:
        """Yield chunks of rows, each with the read position after it. A last line without a line ending is
        read only if the file is `settled`, meaning that it has stopped changing."""
        rest, data = b"", self._stream.read(CHUNK_BYTES)
        while data:
            lines = self._encoding.split(rest + data)
            data = self._stream.read(CHUNK_BYTES)
            final = settled and not data
            is_whole = final or lines[-1].endswith(self._encoding.line_ends[1])
            rows, used = self._consume(lines if is_whole else lines[:-1], final=final)
            rest = b"".join(lines[used:])
            if used:
                yield rows, replace(self._progress, done=not (rest or data))
            if len(rest) > MAX_ROW_BYTES or (rest and final):
                raise UnreadableError(
                    f"line {self._progress.lines + 1}: {self._cause(lines[used:], final=final)}"
                )
        if not rest:
            yield [], replace(self._progress, done=True)

    def _find_sum(self, encoding: str, csv: CsvOptions, line: int) -> str | None:
        """Read the file again up to its last row, so that no sums need be kept for rows that are not last."""
        as_text = CsvOptions(
            delimiter=csv.delimiter,
            quoting=csv.quoting,
            header_line=csv.header_line,
            columns=csv.columns,
            types={"*": "text"},
            total_row="keep",
        )
        self._stream.seek(0)
        start = Progress(self._progress.name, self._progress.signature)
        chunks = TextReader(self._stream, start, encoding, as_text).chunks(settled=True)
        rows = takewhile(lambda row: row.line <= line, (row for rows, _ in chunks for row in rows))
        return summed_column(decode(row.value) for row in rows if not row.error)

    def _consume(self, lines: list[bytes], *, final: bool) -> tuple[list[Row], int]:
        rows, skipped = self._finish_previous_line(lines[0]) if lines and self._previous else ([], 0)
        used = 0
        if lines[skipped:]:
            parsed, used = self._parser.parse(lines[skipped:], self._progress.lines + 1, final=final)
            rows += parsed
        progress = self._progress.after(b"".join(lines[: skipped + used]), used)
        self._progress = replace(progress, table=self._parser.table)
        return rows, skipped + used

    def _finish_previous_line(self, line: bytes) -> tuple[list[Row], int]:
        previous, self._previous = self._previous, b""
        cr, lf = self._encoding.line_ends
        if previous.endswith(lf) or (previous.endswith(cr) and line != lf):
            return [], 0
        if line in (cr, lf, cr + lf):
            return [], 1
        error = "the line grew after it had been read, so its record is incomplete; increase settle_seconds"
        return [Row(self._progress.lines, line.rstrip(b"\r\n"), error)], 1

    def _cause(self, unread: list[bytes], *, final: bool) -> str:
        if unread[0].startswith(bytes(4)):
            return _HOLE
        if unread[0].endswith(self._encoding.line_ends):
            return (
                "a quote opens here and is not closed at the end of a field; close it, or set quoting = false"
            )
        if final:
            return "the file ends in the middle of a row, or its last row is malformed"
        return f"the line is longer than {MAX_ROW_BYTES // MIB} MiB"


class JsonLinesParser:
    """Parses JSON Lines. Each line is validated and passed on unchanged, except that surrounding whitespace
    is stripped and a bare NaN or infinity is quoted. Blank lines are skipped.
    """

    table = None

    def __init__(self, encoding: Encoding) -> None:
        self._encoding = encoding

    def parse(self, lines: list[bytes], first_line: int, *, final: bool) -> tuple[list[Row], int]:
        """Return the parsed rows and the number of lines consumed."""
        rows = [row for number, line in enumerate(lines, first_line) if (row := self._row(number, line))]
        if first_line == 1 and rows and _is_document(rows[0], alone=len(rows) == 1):
            if not final and len(rows) == 1:
                return [], 0  # more lines may show that each is an array
            raise UnreadableError(
                f"line {rows[0].line}: this is one JSON document, not one value per line; "
                "convert it, for example with jq -c '.[]'"
            )
        last_is_bad = rows and rows[-1].error and rows[-1].line == first_line + len(lines) - 1
        if last_is_bad and not lines[-1].endswith(self._encoding.line_ends):
            return rows[:-1], len(lines) - 1  # the writer may still finish it
        return rows, len(lines)

    def _row(self, number: int, line: bytes) -> Row | None:
        try:
            if not (value := self._encoding.decode(line).strip().encode()):
                return None
            decode(value := quote_non_finite(value))
        except ValueError as error:
            return Row(number, line.rstrip(b"\r\n"), _HOLE if line.startswith(bytes(4)) else str(error))
        return Row(number, value)


def _is_document(first: Row, *, alone: bool) -> bool:
    is_array = first.value.startswith(b"[{") and (alone or first.error is not None)
    return is_array or first.value.strip() in (b"[", b"{")
