"""A foreign-key join ends equal to a join of two dicts, however its tasks take turns, commit and crash."""

import json
import os
import random

import pytest

from streamkeep.streams import App, TopologyError
from streamkeep.streams.engine.context import Write
from tests.property.test_streams_topologies import stumble


def joined(kind, **options):
    app = App("a", **options)
    orders = app.table("orders", key=str, value=dict)
    customers = app.table("customers", key=int, value=dict)
    result = getattr(orders, kind)(customers, lambda *rows: list(rows), on=lambda order: order["customer"])
    result.to("out")
    return app, result


@pytest.mark.parametrize("seed", range(int(os.environ.get("SEEDS", "20"))))
def test_the_result_equals_a_join_of_the_final_tables(seed):
    rng = random.Random(seed)
    kind = rng.choice(["join", "left_join"])
    (app, result), tables = joined(kind), {"orders": {}, "customers": {}}
    with app.test(partitions={topic: rng.randint(1, 3) for topic in tables}) as test:
        for version in range(120):
            topic = rng.choice(["orders", "orders", "customers"])
            key = f"o{rng.randrange(6)}" if topic == "orders" else rng.randrange(4)
            row = {"version": version, "customer": rng.choice([None, *range(5)])}
            row = tables[topic][key] = None if rng.random() < 0.2 else row
            data = row and json.dumps(row).encode()
            test._run.write(Write(topic, [str(key).encode()], [data], [rng.randrange(100)]))
            if version % 30 == 0:
                stumble(test._run, rng)
        stumble(test._run, rng)
        test.end()
        pairs = {
            key: [row, tables["customers"].get(row["customer"])]
            for key, row in tables["orders"].items()
            if row
        }
        expected = {key: pair for key, pair in pairs.items() if pair[1] or kind == "left_join"}
        assert {key: pair for key, pair in dict(test.read("out")).items() if pair} == expected
        assert dict(result.items()) == expected
        assert all(result.get(key) == expected.get(key) for key in tables["orders"])
        check_no_stale_result(test.read("out"))


def check_no_stale_result(updates):
    """A key's results never return to an older order."""
    newest = {}
    for key, (order, _customer) in (each for each in updates if each[1]):
        assert order["version"] >= newest.get(key, 0)
        newest[key] = order["version"]


def test_a_response_for_the_previous_foreign_key_is_dropped():
    app, _ = joined("join")
    with app.test() as test:
        for key in (1, 2):
            test.send("customers", {"id": key}, key=key)
        test._run.write(Write("orders", [b"o"] * 2, [b'{"customer": 1}', b'{"customer": 2}'], [0, 0]))
        test.end()
        assert test.read("out") == [("o", [{"customer": 2}, {"id": 2}])]


def test_deleted_rows_leave_no_state():
    app, _ = joined("left_join")
    with app.test() as test:
        for topic, key, row in (("customers", 1, {}), ("orders", "o", {"customer": 1})):
            test.send(topic, row, key=key)
        for topic, key in (("customers", 1), ("orders", "o")):
            test.send(topic, None, key=key)
        assert [value for _, value in test.read("out")] == [
            [{"customer": 1}, {}],
            [{"customer": 1}, None],
            None,
        ]
        assert not any(test._run._backends.values())


def test_a_stream_cannot_join_the_result():
    app, result = joined("join")
    app.stream("in", key=str).join(result, max)
    with pytest.raises(TopologyError, match="foreign-key join"), app.test():
        pass
