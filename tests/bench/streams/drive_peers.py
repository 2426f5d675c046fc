"""The job in Bytewax (from memory), and in Quix Streams and Faust (from Kafka, at least once).

The last two are timed from their first record on, over a part of the year, since they take long.
"""

import gc
import json
import os
import sys
import time
from datetime import UTC, datetime, timedelta

from job import BATCH, BOOTSTRAP, FILE, MODE, Flight, columns

NAME = f"{MODE}-{os.getpid()}"
HOUR = timedelta(hours=1)


class Stopwatch:
    """Prints the rate and ends the process after so many records."""

    def __init__(self, records):
        self._records, self._seen, self._began_s = records, 0, 0

    def tick(self, _value):
        if self._seen == 0:
            self._began_s = time.process_time()
        elif self._seen == self._records:
            rate = self._records / (time.process_time() - self._began_s)
            # Faust has left an unfinished line.
            print("\n" + json.dumps({"rate": rate}), file=sys.__stdout__, flush=True)
            os._exit(0)
        self._seen += 1


def produce():
    from confluent_kafka import Producer
    from confluent_kafka.admin import AdminClient, NewTopic

    admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
    admin.create_topics([NewTopic("flights", 1, config={"retention.ms": "-1"})])["flights"].result()
    producer = Producer(
        {"bootstrap.servers": BOOTSTRAP, "queue.buffering.max.messages": 0, "max.in.flight": 1}
    )
    for key, value, at in zip(*columns(), strict=True):
        producer.produce("flights", value, key, timestamp=at)
    producer.flush()


def bytewax():
    import msgspec
    import orjson
    from bytewax import operators, testing
    from bytewax.dataflow import Dataflow
    from bytewax.operators import windowing

    _, values, times = columns()
    items = [
        (value, datetime.fromtimestamp(at / 1_000, UTC)) for value, at in zip(values, times, strict=True)
    ]
    decode, field = (
        (msgspec.json.Decoder(Flight).decode, getattr)
        if MODE.endswith("msgspec")
        else (orjson.loads, dict.get)
    )
    flow, results, epoch = Dataflow("flights"), [], datetime.fromtimestamp(0, UTC)
    flights = operators.input("read", flow, testing.TestingSource(items, batch_size=BATCH))
    flights = operators.map("decode", flights, lambda item: (decode(item[0]), item[1]))
    delayed = operators.filter("delayed", flights, lambda item: (field(item[0], "dep_delay") or 0) > 15)
    # Its event clock also runs with the system's; without some grace, equal timestamps are late.
    clock = windowing.EventClock(lambda item: item[1], timedelta(seconds=30))
    hours = windowing.TumblingWindower(HOUR, epoch)
    counts = windowing.count_window("count", delayed, clock, hours, lambda item: field(item[0], "carrier"))
    operators.output("write", counts.down, testing.TestingSink(results))
    gc.freeze()
    began_s = time.process_time()
    testing.run_main(flow)
    return {"rate": len(items) / (time.process_time() - began_s), "windows": len(results)}


def quix():
    from quixstreams import Application
    from quixstreams.dataframe.windows import Count

    app = Application(
        BOOTSTRAP,
        consumer_group=NAME,
        auto_offset_reset="earliest",
        state_dir=FILE.with_name(NAME),
        loglevel="ERROR",
    )
    flights = app.dataframe(app.topic("flights")).update(Stopwatch(200_000).tick)
    delayed = flights.filter(lambda flight: (flight["dep_delay"] or 0) > 15)
    delayed.tumbling_window(HOUR).agg(count=Count()).final().to_topic(app.topic(NAME))
    app.run()


def faust():
    from faust import App, Worker

    app = App(
        NAME,
        broker=f"kafka://{BOOTSTRAP}",
        topic_partitions=1,
        datadir=FILE.with_name(NAME),
        web_enabled=False,
    )
    counts, stopwatch = app.Table("counts", default=int).tumbling(HOUR, expires=24 * HOUR), Stopwatch(30_000)

    @app.agent(app.topic("flights", key_type=bytes))
    async def count(flights):
        async for flight in flights:
            stopwatch.tick(flight)
            if (flight["dep_delay"] or 0) > 15:
                counts[flight["carrier"]] += 1

    app.finalize()
    Worker(app, loglevel="error", quiet=True, loop=app.loop).execute_from_commandline()


print(json.dumps({"produce": produce, "quix": quix, "faust": faust}.get(MODE, bytewax)()))
