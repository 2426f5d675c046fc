"""Every way into a log reports a hole in a closed segment, and still serves what lies before it."""

import pytest

from streamkeep_broker.log.background.scrub import ScrubTask, scrub
from streamkeep_broker.log.compaction.segment_frames import file_of
from streamkeep_broker.log.segment.frame_walk import BadFrameError
from streamkeep_common.errors import CorruptLogError
from tests.support.broker.logs import (
    NOW_MS,
    PATH,
    append_values,
    make_disk,
    open_log,
    publish,
    segment_files,
    stop,
)

RECORDS = 80


def stopped():
    disk = make_disk()
    log = open_log(disk)
    for number in range(RECORDS):
        append_values(log, [b"%-200d" % number], now_ms=NOW_MS + number)
        publish(disk, log)
    return disk, stop(disk, log)


def harm(disk, path, kind, frame_bytes):
    """Make a hole, and return how many of the segment's records are left."""
    if kind == "removed":
        disk.remove_file(path)
        return 0
    size = {"emptied": 0, "cut between batches": 5 * frame_bytes, "cut": 5 * frame_bytes + 150}[kind]
    disk.write_file(path, disk.read_file(path)[:size])
    return size // frame_bytes


@pytest.mark.parametrize("kind", ["removed", "emptied", "cut between batches", "cut"])
async def test_a_hole_fails_what_would_pass_it_and_nothing_before_it(kind):
    disk, checkpoint = stopped()
    path, following = segment_files(disk)[2:4]
    frame_bytes = disk.file_size(path) // (int(following.stem) - int(path.stem))
    hole = int(path.stem) + harm(disk, path, kind, frame_bytes)
    log = open_log(disk, checkpoint=checkpoint, clean=True)
    for number in range(len(log.segments)):
        log.largest_timestamp_ms(number)  # as retention does

    for offset in range(hole):
        assert (await log.find_timestamp(NOW_MS + offset)).offset == offset
        assert (await log.read(offset, max_bytes=1 << 20, end_offset=RECORDS)).next_offset > offset
    for offset in range(hole, int(following.stem)):
        with pytest.raises(CorruptLogError):
            await log.read(offset, max_bytes=1 << 20, end_offset=RECORDS)
    for offset in range(hole, RECORDS + 1):
        with pytest.raises(CorruptLogError):
            await log.find_timestamp(NOW_MS + offset)
    with pytest.raises(CorruptLogError):
        await log.find_max_timestamp()

    log.delete_records(int(following.stem))
    assert (await log.find_timestamp(NOW_MS)).offset == int(following.stem)


async def test_a_lookup_does_not_pass_missing_first_segments():
    disk, checkpoint = stopped()
    disk.remove_file(segment_files(disk)[0])
    with pytest.raises(CorruptLogError, match="missing"):
        await open_log(disk, checkpoint=checkpoint, clean=True).find_timestamp(NOW_MS)


async def test_a_segment_that_is_removed_under_a_running_broker_is_damage():
    disk, checkpoint = stopped()
    log = open_log(disk, checkpoint=checkpoint, clean=True)
    gone = log.segments[1]
    disk.remove_file(gone.path)
    with pytest.raises(CorruptLogError, match="is missing"):
        await log.read(gone.base_offset, max_bytes=1, end_offset=RECORDS)
    with pytest.raises(CorruptLogError, match="is missing"):
        await log.find_timestamp(NOW_MS + gone.base_offset)
    with pytest.raises(BadFrameError, match="is missing"):  # compaction and uploads read as the scrubber does
        list(scrub(disk, ScrubTask(directory=str(PATH), segments=[file_of(gone)]), lambda _size: None))


@pytest.mark.parametrize("suffix", [".index", ".timeindex"])
@pytest.mark.parametrize("content", [b"", b"garbage" * 9])
async def test_a_bad_index_changes_no_answer(suffix, content):
    disk, checkpoint = stopped()
    disk.write_file(segment_files(disk)[2].with_suffix(suffix), content)
    log = open_log(disk, checkpoint=checkpoint, clean=True)
    for offset in range(RECORDS):
        assert (await log.find_timestamp(NOW_MS + offset)).offset == offset
