"""Files that grow, are half-written, renamed, rotated or replaced. Nearly every read here is a restart."""

import gzip
import os

import pytest

from streamkeep.connect import Refused
from streamkeep.connect.connectors.files.reading import progress, text_reader

UNSETTLED = {"settle_seconds": 3600}
CSV = 'Title\r\n\r\nn,text\r\n10,"a\r\nb"\r\n200,ë\u0a0a\r\n3,"""c"""\r\n'
JSONL = '{"n":10,"text":"a\\r\\nb"}\n\n{"n":200,"text":"ë\u0a0a"}\r\n{"n":3,"text":"\\"c\\""}\n'
ROWS = [{"n": 10, "text": "a\r\nb"}, {"n": 200, "text": "ë\u0a0a"}, {"n": 3, "text": '"c"'}]
FILES = {
    "a.csv": CSV.encode(),
    "utf16.csv": CSV.encode("utf-16"),
    "a.jsonl": JSONL.encode("utf-8-sig"),
    "a.csv.gz": gzip.compress(CSV.encode(), mtime=0),
}


@pytest.mark.parametrize("name", FILES)
async def test_a_file_written_byte_by_byte_gives_each_row_once(inbox, name):
    rows = []
    for byte in FILES[name]:
        inbox.append(name, bytes([byte]))
        rows += await inbox.read(**UNSETTLED)
    assert (rows, inbox.errors) == (ROWS, [])


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("chunk_bytes", [1, 7, 30])
async def test_a_restart_after_every_batch_gives_each_row_once(inbox, monkeypatch, name, chunk_bytes):
    monkeypatch.setattr(text_reader, "CHUNK_BYTES", chunk_bytes)
    inbox.write(name, FILES[name])
    rows = [row for _ in range(8) for row in await inbox.read(one_batch=True)]
    assert (rows, inbox.errors) == (ROWS, [])


async def test_once_waits_for_a_fresh_file_to_settle_even_if_its_time_is_in_the_future(inbox):
    inbox.write("a.csv", "a,b\n1,2")
    os.utime(inbox.folder / "a.csv", (2**32, 2**32))
    assert await inbox.read(once=True, settle_seconds=0.05) == [{"a": 1, "b": 2}]


@pytest.mark.parametrize(("more", "errors"), [("\n", 0), ("34\n", 1)])
async def test_a_line_that_grows_after_it_was_read_is_reported(inbox, more, errors):
    inbox.write("a.csv", "a,b\n1,2")
    await inbox.read()
    inbox.append("a.csv", more + "5,6\n")
    assert await inbox.read() == [{"a": 5, "b": 6}]
    assert dict(inbox.records[-1].headers)["line"] == b"3"
    assert ["line 2: the line grew" in error for error in inbox.errors] == [True] * errors


async def test_half_a_json_object_is_read_whenever_it_is_finished(inbox):
    inbox.write("a.jsonl", '{"n":')
    assert await inbox.read() == []
    inbox.append("a.jsonl", "1}\n")
    assert await inbox.read() == [{"n": 1}]


@pytest.fixture
async def known(inbox):
    inbox.write("a.jsonl", "1\n2\n")
    os.utime(inbox.folder / "a.jsonl", (1, 1))
    assert await inbox.read() == [1, 2]
    return inbox


@pytest.mark.parametrize(("more", "rows"), [("", []), ("3\n", [3])])
async def test_a_renamed_file_is_not_read_again(known, more, rows):
    known.append("a.jsonl", more)
    known.rename("a.jsonl", "b.jsonl")
    assert await known.read() == rows


@pytest.mark.parametrize("path", ["", "a.jsonl"])
async def test_the_rest_of_a_rotated_file_comes_before_its_successor(known, path):
    known.append("a.jsonl", "3\n")
    known.rename("a.jsonl", "a.jsonl.1")
    known.write("a.jsonl", "1\n2\n")
    assert await known.read(path=str(known.folder / path)) == [3, 1, 2]


@pytest.mark.parametrize(("name", "pack"), [("a.jsonl.1", bytes), ("a.jsonl-20240101.gz", gzip.compress)])
async def test_rotation_by_copying_repeats_nothing(known, name, pack):
    known.write(name, pack(b"1\n2\n3\n"))
    assert await known.read(**UNSETTLED) == []
    known.write("a.jsonl", "4\n")
    assert await known.read(**UNSETTLED) == [3, 4]


@pytest.mark.parametrize(
    ("content", "rows"), [("7\n", [7]), ("1\n8\n", [1, 8]), ("7\n2\n3\n", [7, 2, 3]), ("1\n2\n", [])]
)
async def test_a_truncated_or_replaced_file_is_read_from_its_start_if_it_differs(known, content, rows):
    known.write("a.jsonl", content)
    assert await known.read() == rows
    assert await known.read() == []


async def test_a_file_saved_again_with_more_rows_gives_only_those(known):
    known.write("a.jsonl.tmp", "1\n2\n3\n")
    assert await known.read() == []
    known.rename("a.jsonl.tmp", "a.jsonl")
    assert await known.read() == [3]


async def test_another_delivery_with_the_same_content_is_read_and_the_old_one_forgotten(known):
    (known.folder / "a.jsonl").unlink()
    known.write("b.jsonl", "1\n2\n")
    assert await known.read(once=True) == [1, 2]
    assert [entry["name"] for entry in known.offset.values()] == ["b.jsonl"]


async def test_a_file_left_out_by_the_pattern_for_a_while_is_not_forgotten(known):
    known.write("b.jsonl", "3\n")
    assert await known.read(once=True, pattern="b*") == [3]
    assert await known.read(once=True) == []


async def test_a_large_file_is_followed_by_its_tail(inbox, monkeypatch):
    monkeypatch.setattr(progress, "FULL_CHECK_BYTES", 0)
    monkeypatch.setattr(progress, "_TAIL_BYTES", 2)
    inbox.write("a.jsonl", "1\n2\n")
    await inbox.read()
    inbox.append("a.jsonl", "3\n")
    assert await inbox.read() == [3]
    inbox.write("a.jsonl", "1\n2\n4\n5\n")
    assert await inbox.read() == [1, 2, 4, 5]


async def test_a_file_overwritten_while_it_is_read_gives_no_mixed_row(inbox, monkeypatch):
    monkeypatch.setattr(text_reader, "CHUNK_BYTES", 10_000)
    inbox.write("a.jsonl", "111111\n" * 10_000)
    values = set()
    async for batch in inbox.source().read("", None):
        values |= {record.value for record in batch.records}
        inbox.write("a.jsonl", "222222\n" * 10_001)
    assert values == {b"111111"}


async def test_files_are_read_in_numerical_order_without_hidden_and_special_ones(inbox):
    for number, name in enumerate(["9.jsonl", "10.jsonl", "\udcff.jsonl", ".a.jsonl", "~$a.jsonl", "a.md"]):
        inbox.write(name, f"{number}\n")
    os.mkfifo(inbox.folder / "pipe.jsonl")
    (inbox.folder / "loop").symlink_to(inbox.folder)
    assert await inbox.read() == [0, 1, 2]


@pytest.mark.parametrize(("path", "cause"), [("missing", "does not exist"), ("", "set format")])
async def test_a_run_that_could_read_nothing_says_why(inbox, path, cause):
    inbox.write("a.txt", "1\n")
    with pytest.raises(Refused, match=cause):
        await inbox.read(once=True, path=str(inbox.folder / path))


async def test_a_file_that_returns_to_an_earlier_content_is_read_again(known):
    known.write("a.jsonl", "3\n")
    assert await known.read() == [3]
    known.write("a.jsonl", "1\n2\n")
    assert await known.read() == [1, 2]


@pytest.mark.parametrize(
    ("name", "content", "rows", "error"),
    [
        ("a.csv", "a,b\nx,1\nTotal,1\n", 1, "row of totals"),
        ("a.csv", "a,b\r\nx,1\r\nSumme:,1\r\n,\r\n\r\n", 1, "row of totals"),
        ("a.jsonl", '[{"a":1},{"a":2}]\n', 0, "one JSON document"),
        ("a.jsonl", '\n[{"a":1},{"a":2}]\n\n', 0, "one JSON document"),
    ],
)
async def test_a_fresh_file_is_judged_as_a_settled_one_is(inbox, *, name, content, rows, error):
    inbox.write(name, content)
    assert (len(await inbox.read(**UNSETTLED)), inbox.errors) == (rows, [])
    assert await inbox.read() == []
    assert [error in each for each in inbox.errors] == [True]


@pytest.mark.parametrize(
    ("name", "first", "more"), [("a.csv", "a,b\nTotal,1\n", "Shell,2\n"), ("a.jsonl", "[{}]\n", "[{}]\n")]
)
async def test_a_doubtful_last_row_is_read_when_another_follows(inbox, name, first, more):
    inbox.write(name, first)
    assert await inbox.read(**UNSETTLED) == []
    inbox.append(name, more)
    assert (len(await inbox.read(**UNSETTLED)), inbox.errors) == (2, [])
