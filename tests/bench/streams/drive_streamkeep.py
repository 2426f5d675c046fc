"""The job in Streamkeep. A mode that ends with "-key_by" ignores the keys and repartitions by carrier."""

import gc
import json
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor

from job import BATCH, BOOTSTRAP, FILE, MODE, Flight, columns
from msgspec import Struct

from streamkeep import streams
from streamkeep.blocking import Admin, Producer
from streamkeep.streams import App, View, tumbling
from streamkeep.streams.engine.context import Write

KEYS = 1_000_000
GROUPS = 1_000


class Order(Struct):
    shop: str
    cents: int


def application(**options):
    app = App(f"bench-{os.getpid()}", **options)
    delayed = app.stream("flights", value=Flight).filter(lambda flight: (flight.dep_delay or 0) > 15)
    if MODE.endswith("-key_by"):
        delayed = delayed.key_by(lambda flight: flight.carrier)
    delayed.window(tumbling("1h"), grace="0s").count().to(app.name)
    return app


def produce(topic, keys, values, times=None):
    with Admin(BOOTSTRAP) as admin, Producer(BOOTSTRAP) as producer:
        admin.create_topic(topic, partitions=1, settings={"retention_ms": -1})
        producer.send_many(topic, values, keys=keys, timestamps_ms=times)


def from_memory():
    flights = columns()
    with application().test() as test:
        for start in range(0, len(flights[0]), BATCH):
            test._run.write(Write("flights", *(each[start : start + BATCH] for each in flights), partition=0))
        gc.freeze()
        began_s = time.process_time()
        test.end()
        return {"rate": test.metrics.read / (time.process_time() - began_s), "windows": test.metrics.written}


def end_to_end():
    """All of `run` counts, also creating topics and joining the group."""
    app = application(guarantee=MODE.removesuffix("-key_by"))
    with Admin(BOOTSTRAP) as admin:
        admin.list_topics()  # Loads the modules of the transport.
    began_s = time.process_time()
    metrics = app.run(BOOTSTRAP, until="end", finish=True)
    return {"rate": metrics.read / (time.process_time() - began_s), "windows": metrics.written}


def restore():
    """The keys are in no order, like most ids, which matters to a store on disk."""
    name, keys = (
        f"rows-{os.getpid()}",
        [b"key-%d" % (number * 2_654_435_761 % 2**32) for number in range(KEYS)],
    )
    produce(name, keys, [b"v" * 100] * KEYS)
    writer, app = App(name), App(name, store=MODE.removeprefix("restore-"), state_dir=FILE.parent)
    _, table = (each.table(name, key=str, value=str) for each in (writer, app))
    writer.run(BOOTSTRAP, until="end")
    with ThreadPoolExecutor(1) as thread:
        began_s = time.perf_counter()
        running = thread.submit(app.run, BOOTSTRAP)
        while not (app.metrics().tasks or running.done()):
            time.sleep(0.01)
        seconds, last = time.perf_counter() - began_s, table.get(keys[-1].decode())
        app.stop()
    assert last == "v" * 100 and running.result().restored == KEYS
    return {"seconds": seconds}


def aggregate_table():
    """Each row is added, and then changed, which moves half of them. The mode ends with their number."""
    name, rows, rng = f"orders-{os.getpid()}", int(MODE.rpartition(":")[2]), random.Random(0)
    numbers = [*range(rows), *rng.sample(range(rows), rows)]
    shops = [(number + (index >= rows) * (index % 2)) % GROUPS for index, number in enumerate(numbers)]
    cents = [rng.randrange(100_000) for _ in numbers]
    values = [b'{"shop":"s%d","cents":%d}' % each for each in zip(shops, cents, strict=True)]
    produce(name, [b"order-%d" % each for each in numbers], values)
    kinds = ["count", "total", *(["mean", "least", "most"] if "extremes" in MODE else [])]
    aggregates = {kind: getattr(streams, kind)(lambda order: order.cents) for kind in kinds[1:]}
    app = App(name)
    groups = app.table(name, key=str, value=Order).group_by(lambda order: order.shop)
    groups.agg(count=streams.count(), **aggregates).to(f"{name}-totals")
    gc.freeze()
    began_s = time.process_time()
    rate = app.run(BOOTSTRAP, until="end", finish=True).read / (time.process_time() - began_s)
    with View(BOOTSTRAP, f"{name}-totals", key=str, value=dict) as totals:
        assert [sum(row[kind] for _, row in totals.items()) for kind in kinds[:2]] == [
            rows,
            sum(cents[rows:]),
        ]
    return {"rate": rate}


MODES = {
    "produce": lambda: produce("flights", *columns()),
    "memory": from_memory,
    "group_by": aggregate_table,
    "group_by-extremes": aggregate_table,
    "restore-memory": restore,
    "restore-sqlite": restore,
}
print(json.dumps(MODES.get(MODE.removesuffix("-key_by").partition(":")[0], end_to_end)()))
