"""A stream joined with a table equals a plain loop, live and replayed. SEEDS runs more cases."""

import json
import os
import random

import msgspec
import pytest

from streamkeep.groups.offsets import CommittedOffset
from streamkeep.streams import App
from streamkeep.streams.engine import joins
from streamkeep.streams.engine.context import Write
from streamkeep.streams.engine.state import history
from tests.support.streams.plain_loop import row_at
from tests.support.streams.random_topology import Case

SEEDS = range(int(os.environ.get("SEEDS", "20")))


def joining(*, has_time=False, **options):
    app = App("a")
    rows = app.table("rows", key=str, value=dict, time=(lambda row: row["since"]) if has_time else None)
    events = app.stream("events", key=str, value=int)
    events.left_join(rows, lambda number, row: [number, row and row["n"]], **options).to("out")
    return app


def found(test):
    return dict(value for _, value in test.read("out"))


def append(test, topic, records):
    """Write one batch of keys, values and timestamps without processing it. Rows are marked as inserted."""
    keys, values, times = zip(*records, strict=True)
    encoded = [None if value is None else json.dumps(value).encode() for value in values]
    test._run.write(
        Write(topic, [key.encode() for key in keys], encoded, times, [[("op", b"c")]] * len(keys))
    )


def stumble(test, rng):
    """Process everything, with commits and crashes in between."""
    (spec,) = test._run.tasks
    while test._run.tasks[spec].step():
        if (draw := rng.random()) < 0.4:
            test._run.commit(test._run.tasks[spec])
        elif draw < 0.5:
            test._run.start(spec)
    test._run.settle()


@pytest.mark.parametrize("seed", SEEDS)
def test_a_record_sees_the_row_of_its_time_among_those_written_so_far(seed, monkeypatch):
    rng = random.Random(seed)
    monkeypatch.setattr(history, "_PAGE_BYTES", rng.choice([1, 300, 4096]))
    has_time, deletes = rng.random() < 0.5, rng.choice([0, 0.05, 0.3])
    updates, expected, number = {key: [] for key in "abc"}, {}, 0
    with joining(has_time=has_time).test() as test:
        for _ in range(rng.choice([1, 4, 12])):
            events = []
            for topic in rng.choices(["rows", "events"], k=12):
                batch = []
                for _ in range(rng.randint(1, 5)):
                    key, time, number = rng.choice("abc"), rng.randrange(100), number + 1
                    if topic == "events":
                        batch.append((key, number, time))
                        events.append(batch[-1])
                    elif rng.random() < deletes:
                        batch.append((key, None, time))
                        updates[key].append((time, None))
                    else:
                        batch.append((key, {"n": number, "since": time}, 7 if has_time else time))
                        updates[key].append((time, number))
                append(test, topic, batch)
            stumble(test, rng)
            expected |= {number: row_at(updates[key], time) for key, number, time in events}
        assert (found(test), test.metrics.late) == (expected, 0)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_replay_equals_the_live_run_however_little_history_fits(seed, monkeypatch):
    rng = random.Random(seed)
    monkeypatch.setattr(history, "_PAGE_BYTES", rng.choice([1, 300]))
    monkeypatch.setattr(joins, "MAX_HISTORY_BYTES", rng.choice([0, 1_000]))
    log, updates, expected = [], {key: [] for key in "ab"}, {}
    for now in range(10, 120):
        key = rng.choice("ab")
        if rng.random() < 0.6:
            value = None if rng.random() < 0.2 else now
            log.append(("rows", key, value and {"n": value}, now))
            updates[key].append((now, value))
        else:
            log.append(("events", key, now, now - rng.randrange(10)))
            expected[now] = row_at(updates[key], log[-1][3])
    for is_live in (True, False):
        with joining(grace="10ms").test() as test:
            for topic, *record in log:
                append(test, topic, [record])
                if is_live:
                    stumble(test, rng)
            stumble(test, rng)
            assert (found(test), test.metrics.late) == (expected, 0)


@pytest.mark.parametrize("seed", SEEDS[:10])
def test_restarts_of_the_test_driver_change_no_result_at_any_moment(seed):
    def outputs(*, restarts):
        case, seen = Case(seed, records=12), []
        records = [(topic, *each) for topic, log in case.logs.items() for part in log for each in part]
        case.rng.shuffle(records)
        with case.app.test(partitions=case.partitions) as test:
            for topic, key, value, time in records:
                test.send(topic, value, key=key, at=time)
                if case.rng.random() < 0.1:
                    test.advance("3ms")
                if case.rng.random() < 0.4 and restarts:
                    test.restart()
                seen.append([sorted(test.read(topic)) for topic in case.streams])
        return seen

    assert outputs(restarts=True) == outputs(restarts=False)


def test_a_hot_key_has_small_changelog_records_and_a_bounded_history(monkeypatch):
    monkeypatch.setattr(joins, "MAX_HISTORY_BYTES", 50_000)
    with joining().test() as test:
        append(test, "rows", [("k", {"n": n, "text": "x" * 100}, n) for n in range(2_000)])
        test.end()
        test.restart()
        (stored,) = [each for name, each in test._run._backends.items() if "join" in name.topic]
        sizes = list(map(len, stored.values()))
        assert max(sizes) < 5_000 and 20_000 < sum(sizes) < 50_000
        for at in (1_900, 5_000):
            test.send("events", at, key="k", at=at)
        assert (found(test), test.metrics.late) == ({1_900: 1_900, 5_000: 1_999}, 0)
        test.send("events", 5, key="k", at=5)
        assert (found(test)[5] > 5, test.metrics.late) == (True, 1)


@pytest.mark.parametrize("seed", SEEDS)
def test_filtering_a_table_before_a_join_equals_filtering_the_rows_that_were_found(seed, monkeypatch):
    rng = random.Random(seed)
    monkeypatch.setattr(history, "_PAGE_BYTES", rng.choice([1, 300, 4096]))
    app = App("a")
    rows, events = app.table("rows", key=str, value=int), app.stream("events", key=str, value=int)
    events.join(rows.filter(lambda row: row % 2), lambda _, row: row, name="before").to("before")
    events.join(rows, lambda _, row: row, name="after").filter(lambda row: row % 2).to("after")
    with app.test() as test:
        for _ in range(40):
            row = None if rng.random() < 0.1 else rng.randrange(1_000)
            test.send("rows", row, key=rng.choice("ab"), at=rng.randrange(30))
            if rng.random() < 0.2:
                test.restart()
            test.send("events", 0, key=rng.choice("ab"), at=rng.randrange(30))
        assert test.read("before") == test.read("after")


def test_rejected_rows_leave_no_state_once_their_history_is_dropped(monkeypatch):
    monkeypatch.setattr(joins, "MAX_HISTORY_BYTES", 0)
    app = App("a")
    app.stream("events", key=str).join(app.table("rows", key=str, value=int).filter(bool), max)
    with app.test() as test:
        for at, row in enumerate([0, 0, 1, 0, 0, None]):
            test.send("rows", row, key="k", at=at)
        test.end()
        assert [each for name, each in test._run._backends.items() if "join" in name.topic] == [{}]


@pytest.mark.parametrize("successor", [{"n": 2}, None])
def test_a_record_whose_row_was_dropped_is_counted_and_logged(successor, monkeypatch, caplog):
    monkeypatch.setattr(joins, "MAX_HISTORY_BYTES", 0)
    with joining().test() as test:
        test.send("rows", {"n": 1}, key="k", at=10)
        test.send("rows", successor, key="k", at=20)
        test.send("events", 30, key="k", at=30)
        test.restart()
        assert (test.metrics.late, caplog.text) == (0, "")
        for at in (15, 16):
            test.send("events", at, key="k", at=at)
        assert (test.metrics.late, caplog.text.count("grace=")) == (2, 1)


def test_rows_that_an_earlier_release_dated_by_watermarks_are_read_and_replaced():
    with joining(has_time=True).test() as test:
        (stored,) = [each for name, each in test._run._backends.items() if "join" in name.topic]
        stored[b"k"] = msgspec.msgpack.encode([(40, b'{"n":1,"since":10}'), (60, b'{"n":2,"since":20}')])
        test._run._offsets["rows", 0] = CommittedOffset(0, '{"time":60}')
        test.restart()
        test.send("events", 1, key="k", at=50)
        test.restart()
        test.send("rows", {"n": 3, "since": 30}, key="k")
        test.send("events", 2, key="k", at=70)
        assert found(test) == {1: 1, 2: 3}


def test_a_row_of_two_joined_tables_is_as_old_as_its_newer_side():
    app = App("a")
    left, right = (app.table(topic, key=str, value=int, time=int) for topic in "lr")
    app.stream("events", key=str, value=int).left_join(left.join(right, max), lambda *pair: pair).to("out")
    with app.test() as test:
        for topic, key, since in (("l", "other", 90), ("r", "k", 50), ("l", "k", 10)):
            test.send(topic, since, key=key)
        for at in (30, 60):
            test.send("events", at, key="k", at=at)
        assert found(test) == {30: None, 60: 50}


@pytest.mark.parametrize("order", ["lr", "rl"])
def test_results_of_two_streams_have_the_headers_of_both(order):
    app = App("a")
    left, right = (app.stream(topic, key=str, value=str) for topic in "lr")
    left.outer_join(right, lambda *pair: pair, within="1s", grace="0s").to("out")
    with app.test() as test:
        for topic in order:
            test.send(topic, "x", key="both", headers={"trace": topic.encode(), topic: b""})
            test.restart()
        test.send("r", "x", key="alone", headers={"trace": b"3"})
        test.end()
        assert [each.headers for each in test.records("out")] == [
            (("trace", b"l"), ("l", b""), ("r", b"")),
            (("trace", b"3"),),
        ]


class Key(msgspec.Struct, frozen=True):
    price: float
    shop: str


@pytest.mark.parametrize("right", ["table", "everywhere", "stream", "two tables"])
def test_joins_match_keys_however_they_are_spelled(right):
    app = App("a")
    left = (app.table if right == "two tables" else app.stream)("l", key=Key, value=int)
    if right == "stream":
        left.join(app.stream("r", key=Key, value=int), max, within="1s", grace="0s").to("out")
    else:
        options = {"latest": True} if right == "everywhere" else {}
        left.join(app.table("r", key=Key, value=int, everywhere=bool(options)), max, **options).to("out")
    with app.test() as test:
        test.send("r", 2, key=b'{"shop": "north", "price": 1}')
        test.send("l", 1, key=b'{"price": 1.0, "shop": "north"}')
        assert [value for _, value in test.read("out")] == [2]


def test_a_history_of_many_pages_is_restored_in_every_partition(monkeypatch, caplog):
    monkeypatch.setattr(history, "_PAGE_BYTES", 1)
    app = App("a")
    left, right = (app.table(topic, key=Key, value=int) for topic in "lr")
    events = app.stream("events", value=str).key_by(lambda shop: Key(1.0, shop), key=Key)
    events.join(left.left_join(right, lambda one, _: one), lambda _, row: row).to("out")
    with app.test(partitions=3) as test:
        for at in range(20):
            test.send("l", at, key=Key(1.0, "north"), at=at)
        test.restart()
        test.send("events", "north", at=7)
        assert ([row for _, row in test.read("out")], caplog.text) == ([7], "")
