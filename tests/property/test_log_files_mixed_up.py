"""Files of a log in each other's places, cut or emptied: the log opens, and what it gives out is right."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamkeep_broker.log.recovery.checkpoints import Checkpoint
from streamkeep_broker.replication.positions import check_position
from streamkeep_common.errors import CorruptLogError
from streamkeep_common.records import decode_batch
from streamkeep_proto.v1.records_pb2 import LogSegment
from tests.simulator.disk import SimDisk
from tests.support.broker.logs import PATH, append, make_batch, make_disk, open_log, publish, stop

RECORDS = 48
"""In three segments and three leader epochs, which do not begin with them."""


def written() -> tuple[SimDisk, Checkpoint]:
    disk = make_disk()
    log = open_log(disk)
    for number in range(RECORDS):
        epoch = 1 + number // 20
        log.leader_epochs.assign(epoch, log.log_end_offset)
        append(log, make_batch([value(number)], base_sequence=number), leader_epoch=epoch)
        publish(disk, log)
    return disk, stop(disk, log)


def value(number: int) -> bytes:
    return b"value %d " % number * 12


DISK, CHECKPOINT = written()
NAMES = DISK.list_directory(PATH)
WHOLE = {name: DISK.read_file(PATH / name) for name in NAMES}


async def check(contents: dict[str, bytes], *, clean: bool) -> None:
    """With these files the log is right about all that it gives out."""
    disk = make_disk()
    for name, content in contents.items():
        disk.write_file(PATH / name, content)
    log = open_log(disk, checkpoint=CHECKPOINT, clean=clean, commit=False)
    for segment in list(log.segments):  # behind what is damaged reading goes on with the next file
        offset, end = segment.base_offset, segment.next_offset
        while offset < end:
            try:
                data, next_offset = await log.read(offset, max_bytes=1 << 20, end_offset=end)
            except CorruptLogError:
                break
            values = [
                each for batch in LogSegment.FromString(data).batches for each in decode_batch(batch).values
            ]
            assert values == [value(number) for number in range(offset, next_offset)]
            offset = next_offset
    if not log.defects:
        assert log.log_end_offset == RECORDS
        check_position(log, RECORDS, 3, leader_epoch=3)
    log.close_files()


@pytest.mark.parametrize("clean", [True, False])
@pytest.mark.parametrize("name", NAMES)
async def test_a_log_with_another_file_in_the_place_of_one_is_right_about_what_it_gives_out(
    name: str, *, clean: bool
) -> None:
    for other in NAMES:
        await check(WHOLE | {name: WHOLE[other]}, clean=clean)


@pytest.mark.parametrize("clean", [True, False])
async def test_leader_epochs_that_lost_their_end_are_built_again_from_the_log(*, clean: bool) -> None:
    """Whole lines may be missing, also of epochs that began in a segment that a start does not scan."""
    epochs = WHOLE["leader-epochs"]
    for size in range(len(epochs)):
        await check(WHOLE | {"leader-epochs": epochs[:size]}, clean=clean)


CONTENTS = st.builds(
    lambda name, size: WHOLE[name][:size], st.sampled_from(NAMES), st.none() | st.integers(0, 5000)
)


@given(st.dictionaries(st.sampled_from(NAMES), st.none() | CONTENTS, max_size=3), st.booleans())
def test_a_log_with_several_files_missing_cut_or_misplaced_is_right_about_what_it_gives_out(
    changes: dict[str, bytes | None], clean: bool
) -> None:
    contents = {name: content for name, content in (WHOLE | changes).items() if content is not None}
    asyncio.run(check(contents, clean=clean))


async def test_a_file_of_more_bytes_than_it_can_have_is_not_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("streamkeep_broker.log.segment.files.MAX_BESIDE_BYTES", 10)
    await check(WHOLE, clean=True)


def test_names_with_offsets_that_no_log_has_are_strangers() -> None:
    disk = make_disk()
    for name, content in WHOLE.items():
        disk.write_file(PATH / name, content)
    for suffix in {"".join(Path(name).suffixes) for name in NAMES if name != "leader-epochs"}:
        disk.write_file(PATH / f"{'9' * 20}{suffix}", b"what?")
    log = open_log(disk, checkpoint=CHECKPOINT, clean=True)
    assert (log.log_end_offset, log.defects) == (RECORDS, [])


@pytest.mark.parametrize("clean", [True, False])
async def test_a_slice_before_a_missing_segment_ends_where_its_frames_end(*, clean: bool) -> None:
    """Otherwise a reader would go on behind the gap."""
    disk = make_disk()
    for name in WHOLE.keys() - {f"{20:020}.log", "" if clean else "leader-epochs"}:
        disk.write_file(PATH / name, WHOLE[name])
    log = open_log(disk, checkpoint=CHECKPOINT, clean=clean, commit=False)
    assert (await log.read(1, max_bytes=1 << 20, end_offset=RECORDS)).next_offset == 20
    with pytest.raises(CorruptLogError):
        await log.read(20, max_bytes=1 << 20, end_offset=RECORDS)
