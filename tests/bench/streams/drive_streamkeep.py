"""The job in Streamkeep. A mode that ends with "-key_by" ignores the keys and repartitions by carrier."""

import gc
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor

from job import BATCH, BOOTSTRAP, FILE, MODE, Flight, columns

from streamkeep.blocking import Admin, Producer
from streamkeep.streams import App, tumbling
from streamkeep.streams.engine.context import Write

KEYS = 1_000_000


def application(**options):
    app = App(f"bench-{os.getpid()}", **options)
    delayed = app.stream("flights", value=Flight).filter(lambda flight: (flight.dep_delay or 0) > 15)
    if MODE.endswith("-key_by"):
        delayed = delayed.key_by(lambda flight: flight.carrier)
    delayed.window(tumbling("1h")).count().to(app.name)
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
    metrics = app.run(BOOTSTRAP, until="end")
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


MODES = {
    "produce": lambda: produce("flights", *columns()),
    "memory": from_memory,
    "restore-memory": restore,
    "restore-sqlite": restore,
}
print(json.dumps(MODES.get(MODE.removesuffix("-key_by"), end_to_end)()))
