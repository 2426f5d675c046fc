"""A rotated file is found under any name, and no other file is taken for it. Every read is a restart."""

import gzip
import os
from itertools import count

import pytest

from streamkeep.connect.connectors.files.reading import listing
from streamkeep.connect.policy import Policy
from tests.unit.connectors.files.inbox import Inbox

_seconds = count(1_000, 10)


def log(inbox, text, name="app.jsonl"):
    inbox.append(name, text)
    os.utime(inbox.folder / name, (now := next(_seconds), now))


def rename(inbox, name):
    inbox.rename("app.jsonl", name)


def copy_and_truncate(inbox, name):
    log(inbox, (inbox.folder / "app.jsonl").read_bytes(), name)
    inbox.write("app.jsonl", "")


def compress(inbox, name):
    log(inbox, gzip.compress((inbox.folder / "app.jsonl").read_bytes()), f"{name}.gz")
    (inbox.folder / "app.jsonl").unlink()


@pytest.fixture(params=["folder", "file", "pattern"])
async def logs(inbox, request):
    selections = {"file": {"path": str(inbox.folder / "app.jsonl")}, "pattern": {"pattern": "app.jsonl"}}
    inbox.settings |= selections.get(request.param, {})
    log(inbox, "1\n")
    await inbox.read()
    log(inbox, "2\n")
    assert await inbox.read() == [2]
    return inbox


@pytest.mark.parametrize("rotate", [rename, copy_and_truncate, compress])
@pytest.mark.parametrize(
    "name", ["app.2024-03-25_00.jsonl", "app_1.jsonl", "yesterday.jsonl", "app.jsonl.old"]
)
async def test_each_line_arrives_once_and_in_order(logs, caplog, rotate, name):
    log(logs, "3\n")
    rotate(logs, name)
    log(logs, "4\n")
    assert [await logs.read(once=True), await logs.read(once=True)] == [[3, 4], []]
    assert "replaced" not in caplog.text


@pytest.mark.parametrize("rotate", [rename, copy_and_truncate, compress])
async def test_files_that_came_and_were_rotated_between_two_scans_are_read(logs, rotate):
    for number in (3, 4, 5):
        log(logs, f"{number}\n")
        rotate(logs, f"app.{9 - number}.jsonl")
    log(logs, "6\n")
    assert [await logs.read(once=True), await logs.read(once=True)] == [[3, 4, 5, 6], []]


async def test_a_renamed_file_is_followed_while_its_writer_has_it_open(logs):
    rename(logs, "before.txt")
    logs.write("app.jsonl", "")
    assert await logs.read() == []
    log(logs, "3\n", "before.txt")
    assert await logs.read() == [3]


async def test_a_copy_waits_for_its_original_to_be_truncated(logs):
    logs.write("app.1.jsonl", "1\n2\n")
    assert await logs.read(settle_seconds=3600) == []
    logs.write("app.jsonl", "3\n")
    assert await logs.read() == [3]


async def test_an_editors_backup_is_not_a_rotation(logs):
    rename(logs, "app.bak")
    log(logs, "1\n2\n3\n")
    assert [await logs.read(), await logs.read()] == [[3], []]


async def test_a_log_that_cannot_be_found_gets_a_notice(logs):
    (logs.folder / "app.jsonl").unlink()
    log(logs, "4\n")
    assert await logs.read(source := logs.source(once=True)) == [4]
    assert await source.context.notices.subjects() == ["file:app.jsonl"]


async def test_a_successor_with_the_same_header_does_not_hide_the_rotated_file(inbox):
    log(inbox, "a,b\nx,1\n", "app.csv")
    await inbox.read(pattern="app.csv")
    log(inbox, "x,2\n", "app.csv")
    inbox.rename("app.csv", "app.1.csv")
    log(inbox, "a,b\nx,1\nx,3\n", "app.csv")
    assert [row["b"] for row in await inbox.read(pattern="app.csv")] == [2, 1, 3]


async def test_other_logs_and_older_rotations_stay_unread(inbox):
    log(inbox, "0\n", "app.2.jsonl")
    log(inbox, "1\n")
    await inbox.read(pattern="app.jsonl")
    rename(inbox, "app.1.jsonl")
    for name in ("app2.1.jsonl", "app.errors.1.jsonl", "other.jsonl"):
        log(inbox, "1\n9\n", name)
    assert await inbox.read(pattern="app.jsonl") == []


async def test_the_search_stays_within_what_the_worker_allows(inbox):
    log(inbox, "1\n")
    await inbox.read()
    log(inbox, "2\n")
    rename(inbox, "app.1.jsonl")
    log(inbox, "3\n")
    source = inbox.source(path=str(inbox.folder / "app.jsonl"))
    source.context.policy = Policy(folders=(source.path,))
    assert await inbox.read(source) == [3]


@pytest.mark.parametrize(("suffix", "pack"), [("", bytes), (".gz", gzip.compress)])
@pytest.mark.parametrize("is_removed", [False, True])
async def test_a_copy_or_a_delivery_under_another_name_is_read(inbox, suffix, pack, is_removed):
    log(inbox, pack(b"1\n"), f"app.jsonl{suffix}")
    await inbox.read()
    log(inbox, pack(b"1\n"), f"app-2.jsonl{suffix}")
    if is_removed:
        (inbox.folder / f"app.jsonl{suffix}").unlink()
    assert await inbox.read() == [1]


async def test_a_file_that_is_set_aside_is_forgotten(inbox):
    log(inbox, "1\n")
    log(inbox, "2\n", "other.jsonl")
    await inbox.read()
    rename(inbox, "app.jsonl.done")
    await inbox.read(once=True)
    assert [each["name"] for each in inbox.offset.values()] == ["other.jsonl"]


async def test_a_link_to_a_listed_file_is_left_out_and_a_hole_is_explained(inbox):
    log(inbox, bytes(20) + b"1\n")
    (inbox.folder / "current.jsonl").symlink_to("app.jsonl")
    await inbox.read()
    assert ["copytruncate" in each for each in inbox.errors] == [True]


@pytest.mark.parametrize(("name", "pack"), [("b.csv", bytes), ("b.csv.gz", gzip.compress)])
@pytest.mark.parametrize(("pattern", "rows"), [("*", [7, 1, 2]), ("a.csv", [7])])
async def test_a_delivery_that_begins_like_a_replaced_one_is_no_rotation(inbox, *, name, pack, pattern, rows):
    inbox.write("a.csv", "n\n1\n")
    await inbox.read()
    inbox.write(name, pack(b"n\n1\n2\n"))
    inbox.write("a.csv", "n\n7\n")
    assert [row["n"] for row in await inbox.read(pattern=pattern)] == rows


async def read_with_notices(inbox):
    source = inbox.source(path=str(inbox.folder / "app.jsonl"), once=True)
    return await inbox.read(source), await source.context.notices.subjects()


@pytest.mark.parametrize("rotate", [rename, copy_and_truncate, compress])
@pytest.mark.parametrize("name", ["app.2024-03-25_00.jsonl", "app_1.jsonl", "2024-03-25T10-app.jsonl"])
@pytest.mark.parametrize("later", [[], [2]])
async def test_a_log_that_was_rotated_before_it_was_read_gets_a_notice(inbox, caplog, *, rotate, name, later):
    log(inbox, "1\n")
    rotate(inbox, name)
    log(inbox, "2\n" * len(later))
    assert await read_with_notices(inbox) == (later, ["rotated:app.jsonl"])
    assert name in caplog.text
    next(inbox.folder.glob(f"{name}*")).rename(inbox.folder / "app.jsonl.1")
    assert await read_with_notices(inbox) == ([1], [])


@pytest.mark.parametrize("rotate", [rename, copy_and_truncate, compress])
async def test_a_second_rotation_with_a_date_as_its_prefix_gets_a_notice(logs, caplog, rotate):
    for number in (3, 4):
        log(logs, f"{number}\n")
        rotate(logs, f"2024-03-0{number}.app.jsonl")
    log(logs, "5\n")
    assert await read_with_notices(logs) == ([3, 5], ["rotated:app.jsonl"])
    assert "2024-03-04.app.jsonl" in caplog.text
    assert await read_with_notices(logs) == ([], [])


async def test_other_logs_and_a_copy_in_progress_get_no_notice(logs):
    log(logs, "1\n", "app.1.jsonl")
    for name in ("app2.jsonl", "app.errors.1.jsonl", "2024.webapp.jsonl", "app.1.csv"):
        log(logs, "9\n", name)
    assert await read_with_notices(logs) == ([], [])


def shift(inbox, names):
    """Rotate as Python's RotatingFileHandler does, which renames every older file."""
    for number in range(len(list(os.scandir(inbox.folder))) - 1, 0, -1):
        inbox.rename(names.format(number), names.format(number + 1))
    rename(inbox, names.format(1))


async def read_while_rotating(inbox, names, moment, *, once):
    """Rotate before the source's access number `moment` to a file. Return None if it makes fewer."""
    accesses = count()

    def interrupted(function):
        def access(*args):
            if next(accesses) == moment:
                shift(inbox, names)
                log(inbox, "9\n")
            return function(*args)

        return access

    with pytest.MonkeyPatch.context() as patch:
        # In this order, a file that is renamed meanwhile is seen under both names.
        patch.setattr(os, "scandir", lambda path, real=os.scandir: sorted(real(path), key=os.fspath))
        patch.setattr(listing, "signature_of", interrupted(listing.signature_of))
        patch.setattr(listing.File, "open", interrupted(listing.File.open))
        rows = await inbox.read(once=once)
    return rows if next(accesses) > moment else None


@pytest.mark.parametrize("names", ["app_{}.jsonl", "app.jsonl.{}"])
@pytest.mark.parametrize("path", ["", "app.jsonl"])
@pytest.mark.parametrize("once", [False, True])
@pytest.mark.parametrize("is_behind", [False, True])
async def test_a_rotation_at_any_moment_of_a_scan_repeats_and_loses_nothing(
    tmp_path, *, names, path, once, is_behind
):
    for moment in count():
        (tmp_path / str(moment)).mkdir()
        inbox, rows = Inbox(tmp_path / str(moment)), []
        inbox.settings["path"] = str(inbox.folder / path)
        for number in (0, 2, 4, 6):
            log(inbox, f"{number}\n")
            rows += await inbox.read() if number < 6 else []
            log(inbox, f"{number + 1}\n")
            shift(inbox, names)
        log(inbox, "8\n")
        rows += [] if is_behind else await inbox.read()
        if (meanwhile := await read_while_rotating(inbox, names, moment, once=once)) is None:
            break
        assert sorted(rows + meanwhile + await inbox.read()) == list(range(10)), moment
    assert moment >= 5


@pytest.mark.parametrize("name", ["a.csv.bad", "a.csv.20240325.bad", "rejected-a.csv", "a-1-held.csv"])
@pytest.mark.parametrize("successor", [[], [7]])
async def test_the_unread_rows_of_a_delivery_that_is_set_aside_stay_unread(inbox, name, successor):
    log(inbox, "n\n1\n", "a.csv")
    await inbox.read(pattern="a.csv")
    inbox.rename("a.csv", name)
    log(inbox, "2\n", name)
    for each in successor:
        log(inbox, f"n\n{each}\n", "a.csv")
    assert [row["n"] for row in await inbox.read(pattern="a.csv")] == successor
