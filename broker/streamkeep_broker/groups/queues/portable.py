"""Converts a work queue's state to and from a form that another cluster with the same offsets can load.

This module performs no I/O.
"""

from __future__ import annotations

from dataclasses import replace

from google.protobuf.unknown_fields import UnknownFieldSet

from streamkeep_broker.groups.queues.dispatcher import Limits
from streamkeep_broker.groups.queues.state import (
    PARKED,
    WAITING,
    Cursor,
    QueueState,
    Range,
    decode_header,
    decode_rows,
    encode,
)
from streamkeep_common.errors import InvalidRequestError, UnsupportedFeatureError
from streamkeep_common.limits import MAX_TIMESTAMP_MS
from streamkeep_common.queues import DEAD_LETTERS
from streamkeep_proto.v1.queues_pb2 import QueueChange

_MAX_COUNT = 2**31
_MAX_TOTAL = 2**62


def export_state(state: QueueState, max_bytes: int) -> tuple[QueueChange, bool]:
    """Return the state without anything that refers to members or leaders, and whether it is whole.

    If it exceeds `max_bytes`, each partition restarts at its lowest unfinished offset instead.
    """
    header = replace(state.header, worked_in_mirror=0)
    partitions = sorted(state.cursors)
    if state.range_count * len(Range._fields) <= max_bytes:  # Each column takes at least a byte.
        cursors = {each: Cursor(state.cursors[each].offset) for each in partitions}
        whole = encode(header, cursors, {}, sorted(map(_unleased, state)))
        if whole.ByteSize() <= max_bytes:
            return whole, True
    cursors = {each: Cursor(state.lowest_unfinished(each)) for each in partitions}
    return encode(replace(header, blocked=None), cursors, {}, []), False


def _unleased(each: Range) -> Range:
    """A record that waits for its dead letter is delivered again too. If a state could ask for letters,
    whoever may restore a queue could have records copied that they may not read.
    """
    each = each._replace(history=each.history._replace(tried=0))
    return each if each.state in (WAITING, PARKED) else each._replace(state=WAITING, time_ms=0)


def check_state(change: QueueChange, partition_count: int, *, orders_by_key: bool) -> None:
    """Raise unless `export_state` could have returned this for a topic with that many partitions."""
    if len(UnknownFieldSet(change)):
        raise UnsupportedFeatureError("the queue has state that this broker version does not support")
    count, ends = len(change.partitions), {each.partition: each.offset for each in change.cursors}
    columns = (change.start_deltas, change.lengths, change.states, change.failures, change.losses)
    histories = {len(change.crashes), len(change.suspicions), len(change.tried)}
    totals = (change.expired, change.superseded, change.acknowledged, change.discarded, change.blocked)
    _require(not change.holders, "it has holders")
    _require(
        all(len(each) == count for each in (*columns, change.time_deltas, change.keys))
        and histories in ({0}, {count}),
        "its columns differ in length",
    )
    _require(
        sum(change.lengths) <= 2 * Limits().records and all(change.lengths), "its ranges have bad lengths"
    )
    _require(
        all(
            0 <= each < _MAX_TOTAL
            for each in (*totals, change.letters, change.redrive_offset, *ends.values())
        ),
        "a count or an offset is out of range",
    )
    _require(
        all(DEAD_LETTERS <= each < partition_count for each in ends),
        f"it has a partition that the topic, with {partition_count}, does not have",
    )
    _check_rows(change, ends, orders_by_key=orders_by_key)


def _check_rows(change: QueueChange, ends: dict[int, int], *, orders_by_key: bool) -> None:
    passed: dict[int, int] = {}
    heads = set()
    for each in decode_rows(change):
        partition = each.partition
        is_placed = passed.get(partition, 0) <= each.start and each.end <= ends.get(partition, 0)
        _require(is_placed, "its ranges overlap, or lie beyond their cursor")
        _require(each.state == WAITING or (each.state == PARKED and each.key > 0), "a range is not waiting")
        _require(
            0 <= each.time_ms <= 2 * MAX_TIMESTAMP_MS
            and max(each.failures, each.losses, *each.history) < _MAX_COUNT,
            "a time or a count is out of range",
        )
        if each.key:
            is_head = orders_by_key and partition != DEAD_LETTERS and each.end == each.start + 1
            _require(is_head and (partition, each.key) not in heads, "its keys are not in order")
            heads.add((partition, each.key))
        passed[partition] = each.end


def _require(holds: object, fault: str) -> None:
    if not holds:
        raise InvalidRequestError(f"the queue's state cannot be restored: {fault}")


def import_state(state: QueueState, change: QueueChange, topic_id: bytes, dead_letters_id: bytes) -> None:
    """Replace `state` with a checked one. Without `dead_letters_id`, its dead letters stay as they are."""
    header = replace(
        decode_header(change),
        topic_id=topic_id,
        dead_letters_id=dead_letters_id or state.header.dead_letters_id,
        redrive_offset=change.redrive_offset if dead_letters_id else state.header.redrive_offset,
        letters=change.letters if dead_letters_id else state.header.letters,
        worked_in_mirror=0,
    )
    kept = set() if dead_letters_id else {DEAD_LETTERS}
    for partition in state.cursors.keys() - kept:
        state.cut(partition, 0)
    state.header = header
    for cursor in change.cursors:
        if cursor.partition not in kept:
            state.set_cursor(cursor.partition, Cursor(cursor.offset))
    for row in decode_rows(change):
        if row.partition not in kept:
            state.put(row)
