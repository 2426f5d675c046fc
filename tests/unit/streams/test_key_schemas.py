"""Keys that other programs write in their own way, and keys whose schema changes under stored state."""

from dataclasses import dataclass
from datetime import date
from uuid import UUID

import pytest

from streamkeep.streams import App, Process, StateError, TopologyError, tumbling


class Versioned:
    """Writes its schema's version before each key, as a registry's serializer does."""

    name, version = "versioned", b"1"

    def encode(self, key):
        return self.version + key.encode()

    def decode(self, data):
        return data[1:].decode()


@dataclass
class Counter(Process):
    count: int = 0

    def on_record(self, _value):
        self.count += 1
        yield self.count


COUNTS = {
    "count": lambda stream, _keys: stream.count(),
    "repartitioned": lambda stream, keys: stream.key_by(str, key=keys).count(),
    "process": lambda stream, _keys: stream.process(Counter),
    "window": lambda stream, _keys: (
        stream.window(tumbling("1h"), emit="updates", grace="0s").count().map(lambda window: window.value)
    ),
}


@pytest.mark.parametrize("step", COUNTS)
def test_a_new_key_schema_finds_the_stored_rows(step):
    app, keys = App("a"), Versioned()
    COUNTS[step](app.stream("in", key=keys, value=str), keys).to("out", key=str)
    with app.test() as test:
        for keys.version in (b"1", b"2", b"3"):
            test.restart()
            test.send("in", "ann", key="ann")
        assert test.read("out") == [("ann", 1), ("ann", 2), ("ann", 3)]


def test_a_new_key_schema_that_moves_keys_to_other_partitions_is_refused():
    app, keys = App("a"), Versioned()
    app.stream("in", key=keys).count()
    with app.test(partitions=4) as test:
        for key in "abcdefgh":
            test.send("in", b"", key=key)
        keys.version = b"2"
        with pytest.raises(StateError, match="another partition"):
            test.restart()


@pytest.mark.parametrize(("side", "topic"), [(0, "orders"), (1, "orders"), (1, "customers")])
def test_a_new_key_schema_under_a_foreign_key_join_is_refused(side, topic):
    app, keys = App("a"), (Versioned(), Versioned())
    customers = app.table("customers", key=keys[1], value=str)
    app.table("orders", key=keys[0], value=str).left_join(customers, lambda *pair: list(pair), on=str)
    with app.test() as test:
        test.send(topic, "ann", key="ann")
        test.restart()
        keys[side].version = b"2"
        with pytest.raises(StateError, match="schema with which the state was written"):
            test.restart()


@pytest.mark.parametrize("key", [UUID(int=2**100 + 10), date(2024, 5, 6)])
def test_a_key_without_its_quotes_is_the_same_key(key):
    app = App("a")
    counts = app.stream("in", key=type(key)).count()
    with app.test() as test:
        for text in (f"{key}", f'"{key}"'):
            test.send("in", b"", key=text.encode())
        assert dict(counts.items()) == {key: 2}


@pytest.mark.parametrize("topic", ["orders", "customers"])
def test_the_advice_for_a_misplaced_key_of_a_foreign_key_join_works(topic):
    def join(*, copies):
        app = App("a")
        if copies:
            app.table(topic, key=str, value=str).to("copy")
        orders, customers = (
            app.table("copy" if copies and each == topic else each, key=str, value=str)
            for each in ("orders", "customers")
        )
        joined = orders.join(customers, lambda *pair: list(pair), on=str)
        with app.test(partitions=2) as test:
            for name in ("orders", "customers"):
                for key in "abcd":
                    test.send(name, key, key=key, partition=0 if name == topic else None)
            return len(list(joined.items()))

    with pytest.raises(TopologyError, match="Copy the topic"):
        join(copies=False)
    assert join(copies=True) == 4
