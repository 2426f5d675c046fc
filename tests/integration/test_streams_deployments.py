"""A program can change and change back: its results are those of a fresh run, or it says why not."""

import asyncio
import json
import re
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field, make_dataclass
from unittest.mock import Mock
from uuid import uuid4

import pytest

from streamkeep import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.blocking import Admin, Consumer, Producer
from streamkeep.streams import App, ProcessingError, TopologyError, count, hopping, session, total, tumbling
from streamkeep.streams.runtime.registry import Registry
from streamkeep.testing import Cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as cluster:
        yield cluster


def tokens(refusal):
    return re.findall(r"--accept (\w+)", str(refusal))


class Shop:
    """An application's topics. A version is a function that declares steps on the shop."""

    def __init__(self, cluster):
        self.bootstrap, self.name = cluster.bootstrap, "s" + uuid4().hex[:8]
        self.out, self.other = self.topic("out"), self.topic("other")
        with Admin(self.bootstrap) as admin:
            for each in ("orders", "customers"):
                admin.create_topic(self.topic(each), partitions=2, settings={"retention_ms": "-1"})

    def topic(self, name):
        return f"{self.name}-{name}"

    def orders(self):
        return self.app.stream(self.topic("orders"), key=str, value=int)

    def table(self, name="customers", value=int):
        return self.app.table(self.topic(name), key=str, value=value)

    def send(self, topic, time=None, **rows):
        with Producer(self.bootstrap) as producer:
            for key, row in rows.items():
                value = None if row is None else json.dumps(row).encode()
                producer.send(self.topic(topic), value, key=key.encode(), timestamp_ms=time)

    def read(self, topic="out"):
        with Consumer(self.bootstrap) as consumer:
            partitions = consumer.partitions_for(self.topic(topic))
            consumer.assign(consumer.beginning_offsets(partitions))
            records = sorted(consumer.records(until=consumer.end_offsets(partitions)), key=lambda it: it.key)
        return [(each.key.decode(), each.value and json.loads(each.value)) for each in records]

    def trim(self, topic):
        with Admin(self.bootstrap) as admin:
            admin.delete_records({(self.topic(topic), each): -1 for each in (0, 1)}).values_or_raise()

    def build(self, version, **options):
        self.app = App(self.name, **options)
        self.result = version(self)
        return self.app

    def run(self, version, *, finish=True, **options):
        """Run a version, and accept its changes. `accepted` then has the refusal that asked for that."""
        app, self.accepted = self.build(version, **options), ""
        try:
            return app.run(self.bootstrap, until="end", finish=finish)
        except TopologyError as refusal:
            if not tokens(refusal):
                raise
            self.accepted = str(refusal)
        return app.run(self.bootstrap, until="end", finish=finish, accept=tokens(self.accepted))

    @contextmanager
    def running(self, version, **options):
        app = self.build(version)
        with ThreadPoolExecutor() as pool:
            run = pool.submit(app.run, self.bootstrap, **options)
            try:
                app.wait_until_ready()
                yield self.result
            finally:
                app.stop()
                run.result()

    def reset(self, *steps, **options):
        async def work():
            async with Client(self.bootstrap) as client:
                registry = Registry(client, self.name)
                await registry.reset(await registry.about(), steps, **options)

        asyncio.run(work())

    def follow_advice(self, version):
        with pytest.raises(TopologyError) as refusal:
            self.run(version)
        self.reset(*re.findall(r"--step (\S+)", refusal.value.advice.split("`")[1]))
        self.run(version)


@pytest.fixture
def shop(cluster):
    return Shop(cluster)


def pair(left, right):
    return [left, right]


@pytest.mark.parametrize("is_trimmed", [False, True])
def test_a_new_join_gets_the_stored_rows_and_no_other_step_does(shop, is_trimmed):
    def old(shop):
        customers = shop.table().map(lambda row: row * 2)
        customers.changes().count().to(shop.other)
        return shop.orders(), customers

    def new(shop):
        orders, customers = old(shop)
        orders.left_join(customers, pair).to(shop.out)

    shop.send("customers", a=1, b=2, d=3)
    shop.send("customers", b=None)
    shop.run(old)
    counts = shop.read("other")
    if is_trimmed:
        shop.trim("customers")
    for _ in range(2):
        shop.send("orders", a=0, b=0, d=0)
        assert shop.run(new).read == 3
    assert shop.read() == [("a", [0, 2])] * 2 + [("b", [0, None])] * 2 + [("d", [0, 6])] * 2
    assert shop.read("other") == counts


def test_old_records_get_the_rows_of_their_time_from_a_new_or_changed_join(shop):
    for time, row in ((100, 1), (300, 3), (200, 2)):
        shop.send("customers", time, a=row)
    shop.run(Shop.table)
    for factor in (1, 1, 10):
        for time in (50, 150, 250, 350):
            shop.send("orders", time, a=0)
        shop.run(lambda it, by=factor: it.orders().join(it.table().map(lambda x: x * by), max).to(it.out))
    assert [row for _, row in shop.read()] == [1, 2, 3, 1, 2, 3, 10, 20, 30]


@pytest.mark.parametrize("store", ["memory", "sqlite"])
def test_a_join_is_rolled_back_and_deployed_again_beside_other_state(shop, store, tmp_path):
    def old(shop):
        (orders := shop.orders()).count().to(shop.other)
        return orders

    def new(shop):
        old(shop).join(shop.table(), pair).to(shop.out)

    shop.send("customers", a=1, d=2)
    for day in range(3):
        shop.send("orders", a=day, d=day)
        shop.follow_advice(old) if day == 1 else shop.run(new, store=store, state_dir=tmp_path)
    assert dict(shop.read()) == {"a": [2, 1], "d": [2, 2]}
    assert dict(shop.read("other")) == {"a": 3, "d": 3}


def test_a_stream_can_begin_and_cease_to_join_an_existing_aggregate(shop):
    def old(shop):
        orders = shop.orders().key_by(str)
        (counts := orders.count(name="n")).to(shop.other)
        return orders, counts

    def new(shop):
        shop.app.stream(shop.topic("customers"), key=str, value=int).join(old(shop)[1], pair).to(shop.out)

    shop.send("orders", a=7, d=7)
    shop.run(old)
    shop.send("customers", **{"7": 0})
    shop.run(new)
    assert shop.read() == [("7", [0, 2])]
    shop.send("orders", a=7)
    shop.follow_advice(old)
    assert dict(shop.read("other")) == {"7": 3}


@dataclass
class Narrow:
    level: int


@dataclass
class Wide(Narrow):
    discount: int = 0


@pytest.mark.parametrize("kind", ["stream", "trimmed", "latest", "table", "foreign key"])
def test_joins_follow_a_new_field_and_a_changed_or_removed_filter(shop, kind):
    def run(row, keep):
        def version(shop):
            left = shop.table("orders") if kind in ("table", "foreign key") else shop.orders()
            right = shop.table(value=row).filter(keep) if keep else shop.table(value=row)
            options = {"latest": {"latest": True}, "foreign key": {"on": chr}}.get(kind, {})
            left.left_join(right, lambda _, it: [it and asdict(it).get("discount")], **options).to(shop.out)

        shop.send("orders", a=ord("a"), d=ord("d"))
        shop.run(version)
        return dict(shop.read())

    shop.send("customers", a={"level": 1, "discount": 10}, d={"level": 2, "discount": 20})
    run(Narrow, lambda it: it.level == 1)
    if kind == "trimmed":
        shop.trim("customers")
    assert run(Wide, lambda it: it.level == 1) == {"a": [10], "d": [None]}
    assert run(Wide, lambda it: it.level == 2) == {"a": [None], "d": [20]}
    assert run(Wide, None) == {"a": [10], "d": [20]}


def tables(shop):
    return shop.table("orders"), shop.table()


@pytest.mark.parametrize("on", [None, chr])
def test_a_new_join_of_tables_writes_each_result_once(shop, on):
    def new(shop):
        orders, customers = tables(shop)
        (joined := orders.left_join(customers, pair, on=on)).to(shop.out)
        joined.changes().to(shop.other)
        return joined

    shop.send("orders", a=97, d=100)
    shop.send("customers", a=1, b=2)
    shop.run(tables)
    with shop.running(new) as joined:
        assert joined.get("a") == [97, 1]
    shop.run(new)
    assert shop.read() == shop.read("other") == [("a", [97, 1]), ("d", [100, None])]


@pytest.mark.parametrize("on", [None, chr])
def test_a_step_after_a_reset_join_counts_no_row_twice(shop, on, caplog):
    caplog.set_level("INFO", "streamkeep.streams")

    def version(shop):
        orders, customers = tables(shop)
        orders.join(customers, pair, on=on, name="j").changes().count().to(shop.out)

    shop.send("orders", a=97)
    shop.send("customers", a=1)
    shop.run(version)
    shop.reset("j")
    (shop.follow_advice if on else shop.run)(version)
    shop.send("customers", a=2)
    shop.run(version)
    assert dict(shop.read()) == {"a": 2}
    assert ("starts empty" if on else "gets only the later changes of 'j'") in caplog.text


@pytest.mark.parametrize("on", [None, chr])
def test_a_restart_repeats_no_result_or_failure_of_an_unchanged_program(shop, on):
    def version(shop):
        orders, customers = tables(shop)
        stamped = customers.map(lambda row: [1 // row, uuid4().hex])
        orders.filter(bool).join(stamped, pair, on=on).to(shop.out)

    shop.send("orders", a=97, b=98, c=-1)
    shop.send("customers", a=1, b=0)
    assert shop.run(version, errors=shop.other).failed
    again = shop.run(version, errors=shop.other)
    assert (again.written, again.failed) == (0, 0)


@pytest.mark.parametrize("kind", ["stream", "table", "foreign key"])
def test_only_a_changed_program_computes_its_stored_rows_again(shop, kind, monkeypatch, caplog):
    calls, outside = [], {"rate": 1}

    def run(extra):
        def version(shop):
            priced = shop.table().map(lambda row: calls.append(row) or row * outside["rate"] + extra)
            left = shop.orders() if kind == "stream" else shop.table("orders")
            left.join(priced, lambda _, row: row, on=chr if kind == "foreign key" else None).to(shop.out)

        shop.send("orders", a=ord("a"))
        shop.run(version)
        outside["rate"] += 1
        return dict(shop.read())["a"], len(calls)

    shop.send("customers", a=1)
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr("streamkeep.streams.engine.task.Task.set_digests", lambda *_: None)
        assert run(0) == (1, 1)
    assert [run(extra) for extra in (0, 0, 10, 10)] == [(1, 1), (1, 1), (14, 2), (14, 2)]
    assert "[earlier-release]" not in caplog.text


def test_a_table_that_is_added_again_outlives_its_expired_offset(shop, caplog):
    def new(shop):
        shop.orders().join(shop.table(), max).to(shop.out)

    shop.send("customers", a=1)
    shop.run(new)
    shop.follow_advice(Shop.orders)
    shop.send("customers", a=2)
    shop.trim("customers")
    shop.send("customers", a=3)
    shop.send("orders", a=0)
    shop.run(new)
    assert shop.read() == [("a", 3)]
    assert "lacks the deleted records" in caplog.text


def test_an_input_that_is_added_again_reopens_no_deleted_window(shop):
    def version(shop, is_new):
        orders = shop.orders()
        if is_new:
            orders = orders.left_join(shop.table(), lambda order, _: order)
        orders.window(tumbling("10ms"), allowed_lateness="1h" if is_new else "0s").count(name="w").to(
            shop.out
        )

    for is_new, times in ((False, ()), (True, (11, 12, 21)), (False, (31,)), (True, (13,))):
        for time in times:
            shop.send("orders", time, a=0)
        metrics = shop.run(lambda it, is_new=is_new: version(it, is_new), finish=False)
    assert [(it["start_ms"], it["value"]) for _, it in shop.read()] == [(10, 2), (20, 1)]
    assert metrics.late == 1


def test_a_changed_map_that_queries_a_table_and_fails_can_be_rolled_back(shop):
    def version(shop):
        customers = shop.table()
        mapped = customers.map(lambda row: customers.get("nobody") or row // divisor)
        shop.orders().join(mapped, max).to(shop.out)

    shop.send("customers", a=1, d=2)
    divisor = 1
    shop.run(version)
    shop.send("orders", a=0, d=0)
    divisor = 0
    with pytest.raises(ProcessingError, match="ZeroDivisionError"):
        shop.run(version)
    divisor = 1
    shop.run(version)
    assert shop.read() == [("a", 1), ("d", 2)]


def test_a_join_that_fails_while_it_is_filled_can_be_rolled_back(shop):
    shop.send("customers", a=0, d=0)
    shop.run(Shop.table)
    with pytest.raises(ProcessingError, match="ZeroDivisionError"):
        shop.run(lambda it: it.orders().key_by(str).join(it.table().map(lambda row: 1 / row), pair))
    shop.run(Shop.table)
    with Admin(shop.bootstrap) as admin:
        assert not [it.name for it in admin.list_topics() if re.match(f"{shop.name}.*join", it.name)]


def folding(*names, is_broken=False):
    inner = make_dataclass("Inner", [(name, int, 0) for name in ("n", *names)])
    outer = make_dataclass("Outer", [("inner", inner, field(default_factory=inner))])

    def add(state, _order):
        return outer(inner(state.inner.n + 1 // (not is_broken)))

    return lambda shop: shop.orders().fold(outer, add).map(lambda it: it.inner.n).to(shop.out)


def test_versions_can_be_rolled_back_until_one_has_stored_state(shop):
    shop.send("orders", a=0)
    shop.run(folding())
    shop.send("orders", a=0)
    for names in ("x", "x", "xy"):
        with pytest.raises(ProcessingError):
            shop.run(folding(*names, is_broken=True))
    shop.run(folding())
    assert dict(shop.read()) == {"a": 2}
    shop.send("orders", a=0)
    shop.run(folding("x"))
    with pytest.raises(TopologyError, match=r"no longer has the state field inner\.x"):
        shop.run(folding())


def test_a_nested_field_is_refused_beside_old_processes(shop):
    with shop.running(folding()), pytest.raises(TopologyError, match="is in use"):
        shop.build(folding("x")).run(shop.bootstrap)


def test_added_aggregates_start_from_now_and_the_others_keep_their_values(shop):
    def version(shop):
        orders = shop.orders().key_by(lambda _: "k")
        orders.window(tumbling("1h"), emit="updates", grace="0s").agg(**aggregates).map(
            lambda it: it.value
        ).to(shop.other)
        (table := orders.agg(**aggregates)).to(shop.out)
        return table

    aggregates, accepted = {}, ""
    for name, aggregate in {"n": count(), "a": total(), "z": total()}.items():
        aggregates[name] = aggregate
        shop.send("orders", 1, a=10)
        shop.run(version, finish=False)
        accepted += shop.accepted
    assert dict(shop.read()) == dict(shop.read("other")) == {"k": {"n": 3, "a": 20, "z": 10}}
    assert Counter(re.findall(r"aggregate '(\w)' .* starts from now", accepted)) == {"a": 2, "z": 2}
    aggregates["b"] = count()
    with pytest.raises(TopologyError) as refusal:
        shop.build(version).run(shop.bootstrap)
    with shop.running(version, accept=tokens(refusal.value)) as table:
        assert table.get("k") == {"n": 3, "a": 20, "z": 10, "b": 0}
    del aggregates["b"]
    shop.send("orders", 1, a=10)
    shop.run(version)
    assert dict(shop.read()) == {"k": {"n": 4, "a": 30, "z": 20}}


@pytest.mark.parametrize(
    ("windows", "first"),
    [
        ([tumbling("10ms")], 30),
        ([session("4ms")], 40),
        ([hopping("20ms", "10ms"), tumbling("10ms")], 40),
    ],
)
@pytest.mark.parametrize("is_read_back", [False, True])
def test_a_reset_to_a_time_repeats_exactly_the_whole_windows(shop, windows, first, is_read_back):
    def version(shop, out):
        stream = shop.orders().join(shop.table(), max)
        if is_read_back:
            stream.to(shop.topic("through"))
            stream = shop.app.stream(shop.topic("through"), key=str, value=int)
        for each in windows:
            results = stream.window(each, grace="0s").agg(n=total())
            stream = results.map(lambda it: it.value["n"])
        results.to(out)

    shop.send("customers", 1, a=5)
    for time in (20, 23, 26, 29, 32, 40, 41, 55):
        shop.send("orders", time, a=0)
    shop.run(lambda it: version(it, it.out))
    shop.reset(since_ms=25)
    shop.run(lambda it: version(it, it.other), finish=False)
    shop.run(lambda it: version(it, it.other))
    assert shop.read("other") == [it for it in shop.read() if it[1]["start_ms"] >= first] != []


@pytest.mark.parametrize("call", ["delete_topic", "delete_groups"])
def test_an_interrupted_reset_to_a_time_must_be_repeated(shop, monkeypatch, call):
    def version(shop):
        shop.orders().to(shop.out)

    shop.send("orders", 10, a=1)
    shop.send("orders", 30, a=2)
    shop.run(version)
    with monkeypatch.context() as patch:
        patch.setattr(ClusterAdmin, call, Mock(side_effect=ConnectionError))
        with pytest.raises(ConnectionError):
            shop.reset(since_ms=25)
    with pytest.raises(TopologyError, match=r"--to-datetime 1970-01-01T00:00:00\.025Z"):
        shop.run(version)
    shop.reset(since_ms=25)
    shop.run(version)
    assert shop.read() == [("a", 1), ("a", 2), ("a", 2)]


def test_a_new_window_step_corrects_no_window_that_had_closed_without_it(shop):
    shop.send("orders", 1, a=1)
    shop.send("orders", 10, a=1)
    shop.run(Shop.orders)
    shop.send("orders", 2, a=1)
    shop.run(lambda it: it.orders().window(tumbling("10ms"), allowed_lateness="1d").count())
    assert shop.app.metrics().late == 1
