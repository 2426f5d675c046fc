"""Packed pushes and acknowledgements arrive unchanged, and damaged ones are refused."""

from contextlib import suppress

from hypothesis import given
from hypothesis import strategies as st

from streamkeep_broker.log.pushed_frames import check_pushed_frames
from streamkeep_broker.replication.packing import Push, PushBuilder, acks_of, add_acks, pushes_of
from streamkeep_common.errors import CorruptBatchError, InvalidBatchError, InvalidRequestError
from streamkeep_common.records.frame import produced_header, stamp
from streamkeep_common.seams import RpcError, Status
from streamkeep_common.seams.messages import parse
from streamkeep_proto.v1.replication_pb2 import ReplicateRequest, ReplicateResponse

UINT32, INT64, UINT64 = st.integers(0, 2**32 - 1), st.integers(-(2**63), 2**63 - 1), st.integers(0, 2**64 - 1)
HEADERS = st.tuples(UINT32, INT64, INT64, INT64, UINT64, INT64)
ACKS = st.lists(st.tuples(UINT32, INT64, INT64, INT64, UINT64), max_size=5)
DAMAGE = st.lists(st.tuples(st.integers(0, 500), st.integers(0, 3), st.binary(max_size=3)), max_size=3)
RECORDS = b"\x12\x01v"
STAMPS = {"base_offset": 0, "leader_epoch": 1, "append_time_ms": 5, "log_append_time": False}
FRAME = stamp(produced_header((0, 0, 1, 5, 5, 1, 0, 0), RECORDS), RECORDS, **STAMPS) + RECORDS


def response_of(pushes):
    builder = PushBuilder()
    for header, frames in pushes:
        builder.push(header, frames)
    return b"".join(builder.finish())


def request_of(acks):
    add_acks(request := ReplicateRequest(), acks)
    return request.SerializeToString()


def damaged(data, damage):
    data = bytearray(data)
    for at, count, new in damage:
        start = at % (len(data) + 1)
        data[start : start + count] = new
    return bytes(data)


@given(st.lists(st.tuples(HEADERS, st.binary(max_size=200)), max_size=5))
def test_pushes_arrive_unchanged(pushes):
    arrived = pushes_of(ReplicateResponse.FromString(response_of(pushes)))
    assert arrived == [Push(*header, frames, None) for header, frames in pushes]


@given(ACKS)
def test_acknowledgements_arrive_unchanged(acks):
    assert acks_of(ReplicateRequest.FromString(request_of(acks))) == acks


@given(st.lists(HEADERS, min_size=1, max_size=3), DAMAGE)
def test_a_damaged_response_is_refused_or_brings_only_intact_batches(headers, damage):
    data = damaged(response_of([(each, FRAME) for each in headers]), damage)
    with suppress(RpcError, InvalidRequestError, CorruptBatchError, InvalidBatchError):
        for push in pushes_of(parse(ReplicateResponse, data, Status.INTERNAL)):
            check_pushed_frames(push.frames, 0, 0, 1)
            assert push.frames == FRAME


@given(ACKS, DAMAGE)
def test_a_damaged_request_is_refused_or_brings_whole_acknowledgements(acks, damage):
    data = damaged(request_of(acks), damage)
    with suppress(RpcError, InvalidRequestError):
        found = acks_of(parse(ReplicateRequest, data, Status.INVALID_ARGUMENT))
        assert acks_of(ReplicateRequest.FromString(request_of(found))) == found
