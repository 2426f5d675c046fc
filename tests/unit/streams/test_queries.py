"""What queries answer: retained windows, whole topics, and state that is not ready."""

import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest
from msgspec import Struct

from streamkeep.streams import App, NotReadyError, Window, session, tumbling
from streamkeep.streams.engine.state.latest import LatestRows
from streamkeep.streams.runtime.readiness import Readiness
from streamkeep_common.partitioning import positive_murmur2
from streamkeep_proto.v1.groups_pb2 import MemberInfo
from tests.unit.streams.test_time import WINDOWS, stored


def retaining(window, retention="1h", **options):
    app = App("a")
    counts = app.stream("in", value=str).key_by(str).window(window, **{"grace": "0s"} | options).count()
    counts.to("out")
    return app, counts.retain(retention)


@pytest.mark.parametrize("window", WINDOWS)
def test_a_query_gives_the_results_of_one_key_that_overlap_its_range(window):
    app, table = retaining(window)
    with app.test(partitions=2) as test:
        for key, at in zip("abaaab", (1, 2, 3, 25, 31, 60), strict=True):
            test.send("in", key, at=at)
        test.advance("1s")
        test.restart()
        results = [each for key, each in test.read("out", value=Window[int]) if key == "a"]
        assert (table.get("a"), table.get("unknown")) == (results, [])
        for start, end in itertools.combinations((0, 4, 10, 13, 25, 26, 99), 2):
            expected = [each for each in results if each.start_ms < end and start < each.end_ms]
            assert table.get("a", start, end) == expected


def test_results_expire_and_leave_no_state():
    app, table = retaining(tumbling("10ms"), "20ms")
    with app.test() as test:
        for at in (1, 11, 29):
            test.send("in", "k", at=at)
        assert [each.end_ms for each in table.get("k")] == [10, 20]
        test.advance("1ms")
        assert [each.end_ms for each in table.get("k")] == [20, 30]
        test.advance("20ms")
        assert (table.get("k"), stored(test)) == ([], 0)


def test_running_results_replace_earlier_ones_and_the_sessions_that_they_merge():
    app, table = retaining(session("10ms"), grace="1s", emit="updates")
    with app.test() as test:
        for at in (0, 1, 18):
            test.send("in", "k", at=at)
        test.advance("1ms")
        assert table.get("k") == [Window(0, 11, 2), Window(18, 28, 1)]
        test.send("in", "k", at=10)
        test.advance("1ms")
        assert table.get("k") == [Window(0, 28, 4)]
        with pytest.raises(ValueError, match="later than start"):
            table.get("k", 5, 5)
    with pytest.raises(RuntimeError, match="only during"):
        table.get("k")


@pytest.mark.parametrize("newer", [b"new", None])
@pytest.mark.parametrize("new_timestamp", [5, 6])
def test_a_key_that_has_moved_has_its_newer_value_whichever_partition_is_read_first(newer, new_timestamp):
    home = positive_murmur2(b"k") % 3
    records = [((home + 1) % 3, b"old", 5), (home, newer, new_timestamp)]
    for order in itertools.permutations(records):
        latest = LatestRows(None)
        for partition, value, timestamp in order:
            latest.apply(partition, 3, [(b"k", value, timestamp), (None, b"no key", 0)])
        latest.forget_deleted()
        assert latest.rows == ({b"k": newer} if newer else {})


def test_a_table_that_is_everywhere_finds_a_key_however_it_is_spelled():
    class Key(Struct, frozen=True):
        shop: str
        item: int

    app = App("a")
    prices = app.table("prices", key=Key, value=int, everywhere=True)
    app.stream("in")
    with app.test() as test:
        test.send("prices", 1, key=b'{"shop": "north", "item": 1}')
        assert prices.get(Key("north", 1)) == 1
        test.send("prices", None, key=b'{"item":1, "shop":"north"}')
        assert prices.get(Key("north", 1)) is None


def test_state_is_pending_until_tasks_are_assigned_restored_and_their_tables_loaded():
    app = App("a")
    app.table("rows", key=str, value=str)
    with app.test(partitions=2) as test:
        layout, inputs = test._run.layout, test._run._inputs
        readiness, (first, _) = Readiness(layout, 0), layout.tasks

        def reason(now_s):
            return readiness.pending(now_s).get(first.changelogs[0].topic)

        assert "waiting" in reason(10)
        readiness.is_joining = False
        readiness.set_tasks([], [first])
        assert "waiting" in reason(11)  # The other task may be on its way.
        assert not readiness.should_check_members(11) and readiness.should_check_members(15)
        other = [{"topic": "rows", "partitions": [1]}]
        for members in ([MemberInfo(assigned=other, silent_ms=6_000)], [], [MemberInfo(silent_ms=0)]):
            readiness.note_members(members, 15)
            assert "waiting" in reason(15)  # No member that is known to be alive has it.
        readiness.note_members([MemberInfo(assigned=other, silent_ms=2_000)], 16)
        assert "restoring" in reason(20) and not readiness.should_check_members(20)
        readiness.set_tasks([first], [])
        readiness.note_commit(inputs, {first.inputs[0]: 1})
        assert "loading" in reason(20)
        test.send("rows", "x", key="k", partition=0)
        readiness.note_commit(inputs, {first.inputs[0]: 9})
        assert readiness.pending(20) == {}


def test_waiting_for_an_application_that_does_not_run_times_out():
    app = App("a")
    app.stream("in")
    with pytest.raises(NotReadyError, match="not running"):
        app.wait_until_ready("0s")
    with app.test(), ThreadPoolExecutor(1) as thread:
        assert thread.submit(app.wait_until_ready, "0s").result() is None


def test_every_kind_of_table_can_be_scanned():
    app = App("a", address="here")
    rows = app.table("rows", key=int, value=int)
    names = app.table("names", key=int, value=str, everywhere=True)
    counts = app.stream("in", key=int).count()
    derived = rows.filter(lambda number: number > 1).map(str)
    joined = rows.left_join(counts, lambda row, count: (row, count))
    with app.test(partitions=2) as test:
        for topic, key, value in [("rows", 1, 1), ("rows", 2, 2), ("rows", 3, 3), ("rows", 3, None)]:
            test.send(topic, value, key=key)
        test.send("names", "one", key=1)
        test.send("in", b"", key=2)
        scans = [dict(each.items()) for each in (rows, names, counts, derived, joined)]
        assert scans == [{1: 1, 2: 2}, {1: "one"}, {2: 1}, {2: "2"}, {1: (1, None), 2: (2, 1)}]
        assert sorted(row for number in (0, 1) for row in rows.items(partition=number)) == [(1, 1), (2, 2)]
        assert (rows.owner(1), rows.owners(), names.owners()) == ("here", ["here"] * 2, ["here"])
        with pytest.raises(ValueError, match="2 partition"):
            rows.items(partition=2)
