"""Topologies and inputs as plain data, which Kafka Streams can run too, and their interpreter for Streamkeep.

A node is a dict with an `op` and the numbers of its `inputs`. A record is a topic, key, number and time.
tests/ecosystem/streams/Topologies.java implements the same operations.
"""

import json
import logging
import random
from collections import Counter
from dataclasses import dataclass, field

from streamkeep.streams import (
    App,
    Stream,
    Table,
    count,
    count_distinct,
    hopping,
    least,
    most,
    session,
    sliding,
    total,
)

KEYS = 5
DISORDER_MS = 30
LONG_MS = 100_000
OF_GROUPS = {each.__name__: each for each in (count, count_distinct, least, most, total)}


@dataclass
class Amount:
    """Every value has this type, which changes if it is initialized twice."""

    number: int

    def __post_init__(self):
        self.number //= 100


def amount(number):
    return Amount(number * 100)


def mix(left, right):
    return amount(((1 if left is None else left.number) * 31 + (2 if right is None else right.number)) % 1009)


def key_of(value):
    return f"k{value.number % KEYS}"


def foreign_key(value):
    """Some values refer to nothing, and some to a key that never has a row."""
    number = value.number % (KEYS + 2)
    return None if number > KEYS else f"k{number}"


def group_of(value):
    """0 is in no group: Kafka Streams subtracts an aggregate's initial value, although it never was a row."""
    return foreign_key(value) if value.number else None


def fold(state, value):
    """Depends on the order of the values, and sometimes deletes the key."""
    return None if value.number % 11 == 0 else (state * 31 + value.number) % 1009


@dataclass
class Case:
    nodes: list = field(default_factory=list)
    records: list = field(default_factory=list)


# --- running ---


def run(case, *, partitions=1, repartitions=(), restarts=(), keyless=None):
    """Return the result of each node. `repartitions` has the numbers of the nodes that read their streams
    through a repartition topic, and `restarts` those of the records after which the application restarts.
    The Counter `keyless` gets the number of records that have failed in each step for lack of a key.
    """
    app = App("described", errors="failed")
    built = _build_all(app, case, repartitions)
    with app.test(partitions=partitions) as test:
        logging.disable(logging.WARNING)
        try:
            for number, (topic, key, value, time) in enumerate(case.records):
                test.send(topic, None if value is None else {"number": value * 100}, key=key, at=time)
                if number in restarts:
                    test.restart()
            early = {
                n: test.records(f"out-{n}") for n, node in enumerate(case.nodes) if node.get("closed_only")
            }
            test.end()
        finally:
            logging.disable(logging.NOTSET)
        if keyless is not None:
            keyless.update(_steps_without_key(test))
        return [
            None if node["op"] == "global" else _result(node, each, early.get(n, test.records(f"out-{n}")))
            for n, (node, each) in enumerate(zip(case.nodes, built, strict=True))
        ]


def _steps_without_key(test):
    letters = (dict(each.headers) for each in test.records("failed"))
    return [each["error.step"] for each in letters if b"has no key" in each["error.message"]]


def _build_all(app, case, repartitions):
    built = []
    for number, node in enumerate(case.nodes):
        inputs = [built[each] for each in node.get("inputs", ())]
        if number in repartitions:
            inputs = [_repartitioned(each) if isinstance(each, Stream) else each for each in inputs]
        built.append(_build(app, node, f"n{number}", *inputs))
        if node["op"] != "global":
            built[-1].to(f"out-{number}")
    return built


def _repartitioned(stream):
    rekeyed = stream.records().key_by(lambda record: record.key)
    return rekeyed.map(lambda record: record.value, value=Amount)


def _build(app, node, name, first=None, second=None):
    op = node["op"]
    if op in ("stream", "table", "global"):
        options = {"everywhere": True} if op == "global" else {}
        return (app.stream if op == "stream" else app.table)(node["topic"], key=str, value=Amount, **options)
    if op == "window":
        return _window(first, node, name)
    if op == "join":
        options = {each: f"{node[each]}ms" for each in ("within", "grace") if each in node}
        options |= {"on": foreign_key} if node.get("on") else {}
        options |= {"latest": True} if node.get("on") and isinstance(first, Stream) else {}
        return getattr(first, node["kind"])(second, mix, value=Amount, name=name, **options)
    return {
        "drop_tombstones": lambda: first,
        "drop_keyless": lambda: (
            first.records()
            .filter(lambda record: record.key is not None)
            .map(lambda record: record.value, value=Amount)
        ),
        "filter": lambda: first.filter(lambda value: value.number % 4),
        "map": lambda: first.map(lambda value: amount(value.number + 1), value=Amount),
        "repeat": lambda: first.flat_map(lambda value: [value] * (1 + value.number % 2), value=Amount),
        "key_by": lambda: first.key_by(key_of),
        "merge": lambda: first.merge(second, value=Amount),
        "count": lambda: first.count(name=name).map(amount, value=Amount),
        "sum": lambda: _summed(first, name).map(lambda row: amount(row["sum"]), value=Amount),
        "fold": lambda: first.fold(int, fold, name=name).map(amount, value=Amount),
        "group_by": lambda: _grouped(first, node["kind"], name),
        "changes": lambda: first.changes().filter(lambda value: value is not None),
    }[op]()


def _summed(grouped, name):
    return grouped.agg(name=name, sum=total(lambda value: value.number))


def _grouped(table, kind, name):
    groups = table.group_by(group_of).agg(name=name, it=OF_GROUPS[kind](lambda value: value.number))
    return groups.map(lambda row: amount(row["it"]), value=Amount)


def _window(stream, node, name):
    size = f"{node['size']}ms"
    kinds = {"fixed": lambda: hopping(size, f"{node['every']}ms"), "sliding": lambda: sliding(size)}
    spec = kinds.get(node["kind"], lambda: session(size))()
    return _summed(stream.window(spec, grace=f"{node['grace']}ms", emit=node.get("emit", "final")), name)


def _result(node, built, records):
    if node["op"] == "window":
        rows = [(each.key, each.value["start_ms"], each.value["end_ms"]) for each in records]
        assert node.get("emit") == "updates" or len(set(rows)) == len(rows), "a window was emitted twice"
        return {row: each.value["value"]["sum"] for row, each in zip(rows, records, strict=True)}
    rows = [(each.key, each.value and each.value["number"], each.timestamp_ms) for each in records]
    return final_table(rows) if isinstance(built, Table) else Counter(rows)


def final_table(updates):
    return {key: value for key, value in {row[0]: row[1] for row in updates}.items() if value is not None}


def describe(case):
    lines = [f"{number}: {json.dumps(node)}" for number, node in enumerate(case.nodes)]
    return "\n".join([*lines, json.dumps(case.records)])


# --- generating ---


@dataclass(frozen=True)
class _Flow:
    node: int
    is_whole: bool = True
    """It has every record of one source that advances time."""
    is_ordered: bool = True
    is_joined: bool = False


class Generator:
    """Draws a case. With `like_kafka`, it stays clear of the deliberate differences from Kafka Streams, each
    of which is named in a comment here.
    """

    def __init__(self, seed, *, like_kafka, records=50):
        self.case = Case()
        self._rng, self._like_kafka = random.Random(seed), like_kafka
        self._topics, self._tables = {}, []
        self._flows = [self._source()]
        steps = [self._stateless, self._window, self._aggregate, self._join_tables, self._group_by] * 2
        steps += [self._merge, self._join_streams, self._look_up, self._change_table]
        for _ in range(self._rng.randint(3, 7)):
            self._rng.choice(steps)(self._rng.choice(self._flows[-2:]))
        self._fill(records)

    def _add(self, op, *inputs, **options):
        self.case.nodes.append({"op": op, "inputs": list(inputs), **options})
        return len(self.case.nodes) - 1

    def _read(self, op, kind, **options):
        topic = f"t{len(self._topics)}"
        self._topics[topic] = kind
        return self._add(op, topic=topic, **options)

    def _source(self):
        source = self._read("stream", "stream", is_compared=False)
        return _Flow(self._add("drop_tombstones", source))  # tombstones

    def _keyed(self, flow):
        return self._add("drop_keyless", flow.node) if self._like_kafka else flow.node  # missing keys

    def _other(self):
        unjoined = [each for each in self._flows if not each.is_joined]
        return self._source() if self._rng.random() < 0.7 else self._rng.choice(unjoined)

    def _table(self):
        if not self._tables or self._rng.random() < 0.4:
            self._tables.append(self._read("table", "table"))
            return self._tables[-1]
        return self._rng.choice(self._tables)

    def _stateless(self, flow):
        op = self._rng.choice(["filter", "map", "repeat", "key_by", "key_by"])
        node = self._add(op, flow.node)
        self._flows.append(_Flow(node, flow.is_whole and op != "filter", flow.is_ordered, flow.is_joined))

    def _merge(self, flow):
        other = self._other().node
        if self._like_kafka and other == flow.node:  # merging a stream with itself
            other = self._add("map", other)
        node = self._add("merge", flow.node, other)
        self._flows.append(_Flow(node, is_whole=False, is_ordered=False, is_joined=flow.is_joined))

    def _window(self, flow):
        kind, size = self._rng.choice(["fixed", "fixed", "sliding", "session"]), self._rng.choice([10, 25])
        node = {"kind": kind, "size": size, "every": self._rng.choice([size, 7])}
        node["grace"] = self._rng.choice([0, 5, 20])
        if kind == "fixed" and flow.is_whole:
            node["closed_only"] = self._rng.random() < 0.4
        elif self._like_kafka:  # stream time; late records in sliding and session windows
            node["grace"] = LONG_MS if flow.is_joined else DISORDER_MS
        if kind == "fixed" and not node.get("closed_only") and self._rng.random() < 0.3:
            node["emit"] = "updates"
        # session bounds; sliding windows
        self._add("window", flow.node, **node, like_ours=True)

    def _aggregate(self, flow):
        ops = ["count", "sum", *["fold"] * flow.is_ordered]
        self._tables.append(self._add(self._rng.choice(ops), flow.node))

    def _change_table(self, _flow):
        self._tables.append(self._add(self._rng.choice(["filter", "map"]), self._table()))

    def _group_by(self, _flow):
        self._tables.append(self._add("group_by", self._table(), kind=self._rng.choice(list(OF_GROUPS))))

    def _join_tables(self, _flow):
        kind, on = self._rng.choice(["join", "left_join"]), self._rng.random() < 0.6
        left, right = self._table(), self._table()
        # joining a table with itself; Kafka Streams also keeps stale rows when it joins one with its groups
        can_go_stale = not on or any(each["op"] == "group_by" for each in self.case.nodes)
        if self._like_kafka and can_go_stale and self._roots(left) & self._roots(right):
            right = self._read("table", "table")
        self._tables.append(self._add("join", left, right, kind=kind, on=on))

    def _roots(self, table):
        node = self.case.nodes[table]
        is_derived = node["op"] in ("filter", "map", "join", "group_by")
        return set().union(*map(self._roots, node["inputs"])) if is_derived else {table}

    def _join_streams(self, flow):
        if flow.is_joined:
            return
        kind = self._rng.choice(["join", "left_join", "outer_join"])
        grace = DISORDER_MS if self._like_kafka else self._rng.choice([0, 10])  # stream time
        within = self._rng.choice([0, 8, 20])
        if self._like_kafka and kind != "join":  # unmatched records out of order
            within += DISORDER_MS
        inputs = self._keyed(flow), self._keyed(self._other())
        node = self._add("join", *inputs, kind=kind, within=within, grace=grace)
        self._flows.append(_Flow(node, is_whole=False, is_ordered=False, is_joined=True))

    def _look_up(self, flow):
        if flow.is_joined:  # The rows that a record sees would depend on when the join emits it.
            return
        kind = self._rng.choice(["join", "left_join"])
        if self._rng.random() < 0.3:
            node = self._add("join", flow.node, self._read("global", "table"), kind=kind, on=True)
        else:  # joins with a table
            table = self._read("table", "versioned", versioned=True, is_compared=False)
            node = self._add("join", self._keyed(flow), table, kind=kind)
        self._flows.append(_Flow(node, is_whole=False, is_ordered=flow.is_ordered))

    def _fill(self, count):
        rng, now, newest, deleted = self._rng, 1_000, {}, {}
        for _ in range(count):
            topic = rng.choice(list(self._topics))
            now += rng.choice([0, 1, 3, 9])
            time = now - rng.choice([0, 0, rng.randint(0, DISORDER_MS)])
            key = None if rng.random() < 0.08 else f"k{rng.randrange(KEYS)}"
            value = None if rng.random() < 0.15 else rng.randrange(100)
            if self._like_kafka and self._topics[topic] == "stream" and None in (key, value):  # stream time
                time = min(time, newest.get(topic, 0))
                if time < now - DISORDER_MS:
                    continue
            if self._like_kafka and self._topics[topic] == "versioned":  # tombstones out of order
                if value is None:
                    time = deleted[topic, key] = now
                time = max(time, deleted.get((topic, key), 0))
            newest[topic] = max(time, newest.get(topic, 0))
            self.case.records.append([topic, key, value, time])
