"""A broker finds at its start that a closed segment is missing or ends early, without reading it whole."""

import errno
from unittest.mock import patch

import pytest

from streamkeep_broker.log.segment.files import SEGMENT_SUFFIXES
from streamkeep_broker.log.segment.frame_walk import WALK_CHUNK_BYTES
from streamkeep_common.records.frame import FRAME_HEADER_BYTES
from tests.simulator.disk.files import SimFile
from tests.simulator.simulation import run_simulation
from tests.support.broker.host import Host, acknowledge, create

SMALL, LARGE = 1_000, 3 * WALK_CHUNK_BYTES
BATCHES_PER_SEGMENT = 8
CLOSED = 4

each_stop = pytest.mark.parametrize("is_clean", [True, False], ids=["stopped", "killed"])
each_size = pytest.mark.parametrize("value_bytes", [SMALL, LARGE], ids=["small", "large"])


async def write(host, value, *, is_clean=True):
    """Return the closed segments of a log whose broker is down."""
    manager = await host.start(checkpoint_ms=100)
    log = create(manager, segment_bytes=BATCHES_PER_SEGMENT * (len(value) + 2 * FRAME_HEADER_BYTES))
    while len(log.segments) <= CLOSED or log.segments[-1].size < 3 * len(value):
        await acknowledge(manager, log, value)
    await host.machine.clock.sleep(1.0)
    if is_clean:
        await manager.stop()
    host.die()
    return log.segments[:-1]


async def finding(host):
    (log,) = await host.start()
    return log.hole_at_start or "".join(map(str, log.defects))


def cut_a_byte(disk, segment):
    disk.cut_short(segment.path, lost_bytes=1)


def cut_a_batch(disk, segment):
    disk.cut_short(segment.path, lost_bytes=segment.size // (segment.next_offset - segment.base_offset))


def empty(disk, segment):
    disk.cut_short(segment.path, lost_bytes=segment.size)


def fill_with_zeros(disk, segment):
    disk.write_file(segment.path, bytes(segment.size))


def remove(disk, segment):
    disk.remove_file(segment.path)


def remove_all_files(disk, segment):
    for suffix in SEGMENT_SUFFIXES:
        disk.remove_file(segment.path.with_suffix(suffix))


@each_stop
@each_size
@pytest.mark.parametrize("number", [0, 1, -1], ids=["first", "second", "last"])
@pytest.mark.parametrize(
    "damage", [cut_a_byte, cut_a_batch, empty, fill_with_zeros, remove, remove_all_files]
)
def test_a_start_finds_a_hole(damage, number, value_bytes, is_clean):
    async def story(simulation):
        host = Host(simulation)
        closed = await write(host, b"." * value_bytes, is_clean=is_clean)
        damage(host.disk, closed[number])
        assert str(closed[0].path.parent) in await finding(host)
        host.die()
        assert await finding(host), "the first start has hidden it"

    run_simulation(0, story)


def flip_last_entry(disk, path):
    disk.flip_bit(path, disk.file_size(path) - 4, 0)


@each_stop
@each_size
@pytest.mark.parametrize(
    "spoil",
    [
        lambda disk, path: None,
        lambda disk, path: disk.remove_file(path),
        lambda disk, path: disk.cut_short(path, lost_bytes=3),
        flip_last_entry,
    ],
    ids=["intact", "removed", "cut", "flipped"],
)
def test_whole_segments_are_no_finding_whatever_their_indexes_say(spoil, value_bytes, is_clean):
    async def story(simulation):
        host = Host(simulation)
        for segment in await write(host, b"." * value_bytes, is_clean=is_clean):
            spoil(host.disk, segment.path.with_suffix(".index"))
        assert not await finding(host)

    run_simulation(0, story)


def test_records_that_contain_frames_are_no_finding():
    async def story(simulation):
        other, host = Host(simulation), Host(simulation)
        segment, *_ = await write(other, b"." * 500)
        await write(host, other.disk.read_file(segment.path))
        assert not await finding(host)

    run_simulation(0, story)


def test_an_unreadable_segment_is_a_finding_and_no_failed_disk():
    async def story(simulation):
        host = Host(simulation)
        closed = await write(host, b"." * SMALL)
        host.disk.fail("read", error=errno.EIO, under=closed[1].path)
        assert f"{closed[1].path} cannot be read" in await finding(host)

    run_simulation(0, story)


@each_size
def test_only_the_end_of_each_closed_segment_is_read(value_bytes):
    read, lowest = SimFile.read, {}

    def noting_read(file, position, size):
        lowest[file.path] = min(position, lowest.get(file.path, position))
        return read(file, position, size)

    async def story(simulation):
        host = Host(simulation)
        closed = await write(host, b"." * value_bytes)
        with patch.object(SimFile, "read", noting_read):
            assert not await finding(host)
        for segment in closed:
            assert segment.size - lowest[segment.path] <= max(WALK_CHUNK_BYTES, value_bytes + 1_000)

    run_simulation(0, story)
