"""Frames on a plain connection: in whatever pieces they arrive, they come out whole, or as an error."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamkeep_common.limits import MAX_MESSAGE_BYTES
from streamkeep_common.seams.tcp.frames import HEADER, Frame, FrameError, FrameReader, Kind

FRAMES = st.one_of(
    st.tuples(st.sampled_from(Kind), st.integers(0, 300)),
    st.tuples(st.just(Kind.MESSAGE), st.sampled_from([16_383, 16_384, 65_531, 65_536, 200_000])),
)


def written(frame: Frame) -> bytes:
    kind, payload = frame
    return HEADER.pack(len(payload), kind) + payload


def read(data: bytes, cuts: list[int]) -> list[Frame]:
    """What a reader makes of the bytes, if at most so many arrive at a time."""
    reader, frames, position, turn = FrameReader(), [], 0, 0
    while position < len(data):
        buffer = reader.buffer()
        piece = data[position : position + min(len(buffer), cuts[turn % len(cuts)])]
        buffer[: len(piece)] = piece
        frames += reader.take(len(piece))
        position, turn = position + len(piece), turn + 1
    return frames


@given(
    kinds_and_sizes=st.lists(FRAMES, max_size=12),
    cuts=st.lists(st.one_of(st.integers(1, 20), st.integers(1, 100_000)), min_size=1, max_size=8),
)
def test_frames_come_out_as_they_went_in(kinds_and_sizes: list[tuple[Kind, int]], cuts: list[int]) -> None:
    cuts = [max(cut, 500) for cut in cuts] if sum(size for _, size in kinds_and_sizes) > 10_000 else cuts
    frames = [(kind, bytes([number]) * size) for number, (kind, size) in enumerate(kinds_and_sizes)]
    assert read(b"".join(map(written, frames)), cuts) == frames


@pytest.mark.parametrize(
    ("size", "kind", "said"),
    [
        (MAX_MESSAGE_BYTES + 1, Kind.MESSAGE, "over the limit"),
        (2**32 - 1, 0, "over the limit"),
        (16_384, Kind.OPEN, "over the limit"),
        (3, 77, "kind 77"),
    ],
)
def test_a_frame_that_nobody_may_send_is_refused_before_it_is_taken_in(
    size: int, kind: int, said: str
) -> None:
    with pytest.raises(FrameError, match=said):
        read(HEADER.pack(size, kind), [1])


@given(garbage=st.binary(min_size=1, max_size=5_000), cut=st.integers(1, 5_000))
def test_garbage_gives_frames_or_an_error_and_nothing_else(garbage: bytes, cut: int) -> None:
    try:
        frames = read(garbage, [cut])
    except FrameError:
        return
    assert sum(HEADER.size + len(payload) for _, payload in frames) <= len(garbage)


def test_memory_is_taken_for_what_has_arrived_and_not_for_what_is_claimed() -> None:
    reader = FrameReader()
    header = HEADER.pack(MAX_MESSAGE_BYTES, Kind.MESSAGE)
    reader.buffer()[: len(header)] = header
    reader.take(len(header))
    received = 0
    while received < MAX_MESSAGE_BYTES:
        room = len(reader.buffer())
        assert room <= max(received, 65_536)
        frames = reader.take(room)
        received += room
    assert [len(payload) for _, payload in frames] == [MAX_MESSAGE_BYTES]
