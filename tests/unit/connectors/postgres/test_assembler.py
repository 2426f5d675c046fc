"""A restart from any offset gives each change once."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamkeep.connect.connectors.postgres.decoding.pgoutput import (
    UNCHANGED,
    Begin,
    Change,
    Column,
    Commit,
    Keepalive,
    Relation,
    Truncate,
)
from streamkeep.connect.connectors.postgres.decoding.values import Reading
from streamkeep.connect.connectors.postgres.offset import changed_entries, load_offset
from streamkeep.connect.connectors.postgres.replication.assembler import MAX_TRANSACTION_BYTES, Assembler

ORIGIN = {"system_id": "1", "timeline": 1, "database": "shop"}
TABLE = {"topic": "s.public.t", "schema": "public", "name": "t", "oid": 1, "membership": 6}
STORED = {
    "position": {"origin": ORIGIN, "publication_oid": 5, "format": "table", "lsn": 0, "batch": 3},
    "s.public.t": {"table": TABLE | {"key": [["id", 23, "integer"]], "is_partitioned": False}},
}


def resume(stored):
    assembler = Assembler(load_offset(stored))
    assembler.describe(Relation(1, [Column("id", 23)], None), {"id": Reading(int)})
    return assembler


def stream(sizes, from_lsn):
    for number, size in enumerate(sizes):
        if (lsn := 10 * number) >= from_lsn:
            yield from (Keepalive(lsn), Begin(lsn, 0, number))
            yield from (Change("c", 1, lsn, [], [b"%d" % (lsn + row)]) for row in range(size))
            yield from (Keepalive(lsn + 5), Commit(lsn + 5))


@given(st.lists(st.integers(0, 9)), st.lists(st.integers(0, 30)))
def test_each_change_comes_once_whenever_the_reader_crashes(sizes, lifetimes):
    stored, rows = STORED, []
    for lifetime in [*lifetimes, None]:
        assembler = resume(stored)
        for message in list(stream(sizes, assembler.offset.lsn))[:lifetime]:
            assembler.add(message, MAX_TRANSACTION_BYTES // 2)
        rows += [event.new for event in assembler.take()]
        stored = changed_entries((), assembler.offset)
    assert rows == [message.new for message in stream(sizes, 0) if isinstance(message, Change)]


def test_a_truncate_takes_effect_with_its_commit():
    assembler = resume(STORED)
    for message in (Begin(10, 0, 1), Truncate((1,)), Change("c", 1, 9, [], [b"1"])):
        assembler.add(message, 1)
    assert assembler.offset.captured
    assembler.add(Commit(15), 1)
    assert (assembler.offset.captured, assembler.take()) == ((), [])


@pytest.mark.parametrize(("second", "record_bytes"), [(b"1", 128), (UNCHANGED, 2_000)])
def test_a_piece_is_bounded_by_its_records_and_not_by_its_messages(monkeypatch, second, record_bytes):
    """Otherwise its transaction in the topics could outlast the timeout at every attempt."""
    monkeypatch.setattr(
        "streamkeep.connect.connectors.postgres.replication.assembler.MAX_TRANSACTION_BYTES", 100_000
    )
    assembler = resume(STORED)
    assembler.add(Begin(10, 0, 1), 1)
    for _ in range(100_000 // record_bytes + 1):
        assembler.add(Change("u", 1, 9, [], [b"1", second]), 40)
    assert assembler.take() and assembler.offset.piece
