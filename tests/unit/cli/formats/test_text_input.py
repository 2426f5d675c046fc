"""Input as Windows programs save it: a byte order mark is no data, and UTF-16 becomes UTF-8."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamctl.formats.json_input import JsonRows
from streamctl.formats.lines import DOCUMENT_NOTE, ONLY_RETURNS, LineRows
from streamctl.formats.rows import Rows, RowsReader
from streamctl.formats.text_input import TextInput

marks = st.sampled_from(["utf-8-sig", "utf-16", "utf-16-be"])


def fed(reader: RowsReader, data: bytes, size: int = 1_000) -> list[Rows]:
    return [*(reader.feed(data[at : at + size]) for at in range(0, len(data), size)), reader.end()]


def lines(data: bytes, *, crlf: bool = True, separator: bytes | None = None) -> tuple[list[bytes], set[str]]:
    """The values, and what was said."""
    found = fed(LineRows(separator=separator, max_record_bytes=5_000, crlf=crlf), data)
    return [value or b"" for rows in found for value in rows.values], {
        n for rows in found for n in rows.notes
    }


@given(st.text(), st.sampled_from(["utf-8-sig", "utf-16-le", "utf-16-be"]), st.integers(1, 5))
def test_text_with_a_mark_is_the_same_in_utf8_however_it_is_cut(text: str, encoding: str, size: int) -> None:
    data = text.encode(encoding) if encoding == "utf-8-sig" else f"\ufeff{text}".encode(encoding)
    reader = TextInput()
    pieces = [reader.feed(data[at : at + size]) for at in range(0, len(data), size)]
    assert b"".join([*pieces, reader.end()]) == text.encode()
    assert reader.note


@given(st.binary(), st.integers(1, 5))
def test_bytes_without_a_mark_stay_as_they_are(data: bytes, size: int) -> None:
    if not data.startswith((b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff")):
        reader = TextInput()
        pieces = [reader.feed(data[at : at + size]) for at in range(0, len(data), size)]
        assert b"".join([*pieces, reader.end()]) == data and not reader.note


def test_a_key_behind_a_mark_is_the_same_key() -> None:
    rows = LineRows(separator=b",", max_record_bytes=5_000).feed(b"\xef\xbb\xbfB6,late\nB6,on time\n")
    assert rows.keys == [b"B6", b"B6"] and len(rows.notes) == 1


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_json_lines_may_have_a_mark(encoding: str) -> None:
    rows = JsonRows(lambda: 0, max_record_bytes=1_000).feed('{"value": "Zürich"}\r\n'.encode(encoding))
    assert rows.values == ("Zürich".encode(),) and not rows.bad


def test_what_is_no_utf16_behind_a_mark_is_named_by_its_line_and_loses_nothing() -> None:
    broken = b"\xff\xfe" + '{"value": "a"}\n{"value": "'.encode("utf-16-le") + b"\x00\xd8"
    rows = JsonRows(lambda: 0, max_record_bytes=1_000).feed(broken + '"}\n'.encode("utf-16-le"))
    assert rows.values == (b"a",) and rows.bad[0].startswith("line 2 is not UTF-8")
    assert lines(b"\xff\xfeo\x00k\x00\n\x00!")[0] == [b"ok", b"!"], "half a character at the end"


def test_a_line_loses_the_carriage_return_at_its_end_and_no_other() -> None:
    assert lines(b"a\r\nb\n\rc\r\n\r\nd\r") == ([b"a", b"b", b"\rc", b"", b"d"], set())
    assert lines("a\r\nb\r\n".encode("utf-16"))[0] == [b"a", b"b"]
    assert lines(b"50%\r100%\n") == ([b"50%\r100%"], set())
    assert lines(b"a\r\nb\r\n", crlf=False) == ([b"a\r", b"b\r"], set())


@pytest.mark.parametrize("count", [2, 10_000])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_the_line_endings_of_old_macs_are_refused_by_name(count: int, encoding: str) -> None:
    data = ('{"value": "a"}\r' * count).encode(encoding)
    as_json = JsonRows(lambda: 0, max_record_bytes=5_000)
    for reader in (LineRows(separator=None, max_record_bytes=5_000), as_json):
        found = fed(reader, data)
        assert [each for rows in found for each in rows.bad] == [ONLY_RETURNS]
        assert not any(rows.values for rows in found)


def test_a_document_of_several_lines_is_told_of_and_one_of_one_line_is_not() -> None:
    assert lines(b'{\n  "id": 7\n}\n')[1] == {DOCUMENT_NOTE}
    assert lines(b'{"id": 7}\n{\n')[1] == set()
