"""Queues, a mirror, a table, windows, joins and Kafka's groups, used on two days.

    python two_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import asyncio
import sys
from datetime import UTC, date, datetime
from decimal import Decimal

import confluent_kafka
import pyarrow

from streamkeep import Admin, CommittedOffset, blocking
from streamkeep.mirror import Endpoint, LinkConfig, run_link
from streamkeep.streams import App, tumbling
from streamkeep.tables import TopicTable, send_table

DAY, EAST, WEST, KAFKA = sys.argv[1:]
KEPT = {"retention_ms": -1}
HOUR_MS = 3_600_000
LINK = LinkConfig(name="dr", source=Endpoint(EAST), destination=Endpoint(WEST), topics=("orders",))
PRICES = pyarrow.table(
    {
        "item": ["tea", "jam"],
        "count": [2**60, None],
        "weight": [0.5, 2.0],
        "price": [Decimal("9.90"), Decimal("100.00")],
        "day": [date(2013, 1, 1), date(2013, 1, 2)],
        "at": [datetime(2013, 1, 1, 5, tzinfo=UTC)] * 2,
        "tags": [["hot"], []],
    }
)


def create(*topics):
    with blocking.Admin(EAST) as admin:
        for topic in topics:
            admin.create_topic(topic, partitions=1, settings=KEPT)


def send(topic, *values, **options):
    with blocking.Producer(EAST) as producer:
        for value in values:
            producer.send_and_wait(topic, value, **options)


def read(bootstrap, topic):
    with blocking.Consumer(bootstrap) as consumer:
        consumer.assign([(topic, 0)], start="earliest")
        return [each.value for each in consumer.records(until=consumer.end_offsets([(topic, 0)]))]


def take(queue, count):
    jobs = {}
    while len(jobs) < count:
        jobs |= {job.value: job for job in queue.take(count - len(jobs))}
    return jobs


def queues_on_monday():
    create("jobs", "billing.dead")
    send("jobs", b"done", b"retried", b"dead", b"done too", b"released")
    with blocking.QueueConsumer(EAST, "jobs", queue="billing") as queue:
        jobs = take(queue, 5)
        with blocking.Admin(EAST) as admin:
            admin.pause_queue("billing")
        jobs[b"done"].ack()
        jobs[b"retried"].retry(after_ms=1)
        jobs[b"dead"].reject("nothing to pay")
        jobs[b"done too"].ack()
        jobs[b"released"].release()
    send("jobs", b"waiting")


def queues_on_tuesday():
    with blocking.Admin(EAST) as admin, blocking.QueueConsumer(EAST, "jobs", queue="billing") as queue:
        assert admin.describe_queue("billing").is_paused
        assert admin.redrive_queue("billing") == 1
        admin.resume_queue("billing")
        jobs = take(queue, 4)
        assert jobs.keys() == {b"retried", b"dead", b"released", b"waiting"}
        assert (jobs[b"retried"].delivery_count, jobs[b"waiting"].delivery_count) == (2, 1)
        for job in jobs.values():
            job.ack()
        send("jobs", b"new")
        assert take(queue, 1).keys() == {b"new"}


async def mirror(then=None):
    link = asyncio.create_task(run_link(LINK))
    now = asyncio.get_running_loop().time
    began = now()
    async with Admin(WEST) as admin:
        while not any(
            topic.lag_s is not None and topic.lag_s < now() - began
            for status in await admin.list_mirrors()
            for topic in status.topics
        ):
            assert not link.done(), link.exception()
            await asyncio.sleep(0.1)
        if then is not None:
            await then(admin)
    link.cancel()
    await asyncio.gather(link, return_exceptions=True)


def mirrors_on_monday():
    create("orders")
    send("orders", b"one", b"two")
    with blocking.Consumer(EAST, group="shipping") as consumer:
        consumer.assign([("orders", 0)])
        consumer.commit({("orders", 0): CommittedOffset(1, "monday")})
    asyncio.run(mirror())


def mirrors_on_tuesday():
    assert read(WEST, "orders") == [b"one", b"two"]
    send("orders", b"three")
    asyncio.run(mirror(lambda admin: admin.switchover(LINK)))
    with blocking.Producer(WEST) as producer, blocking.Admin(WEST) as admin:
        producer.send_and_wait("orders", b"four")
        (place,) = admin.list_group_offsets(["shipping"]).values_or_raise()["shipping"].values()
    assert (place.offset, place.metadata) == (1, "monday")
    assert read(WEST, "orders") == [b"one", b"two", b"three", b"four"]


def tables_on_monday():
    create("prices")
    with blocking.Producer(EAST) as producer:
        send_table(producer, "prices", PRICES, key="item")


def tables_on_tuesday():
    """Records of both days have the same bytes, and are read with the same types."""
    with blocking.Producer(EAST) as producer:
        send_table(producer, "prices", PRICES, key="item")
    values = read(EAST, "prices")
    assert values[:2] == values[2:]
    # Adding `types` is the upgrade step.
    table = TopicTable(EAST, "prices", columns={"at": "timestamp"}, types="basic").to_arrow()
    for name in ("item", "count", "weight", "at"):
        assert table[name].to_pylist() == PRICES[name].to_pylist() * 2, name
    assert table["day"].to_pylist() == ["2013-01-01", "2013-01-02"] * 2
    assert table["tags"].to_pylist() == ['["hot"]', "[]"] * 2


def visits(until):
    """Without `until`, this stops after three records, and leaves its windows open."""
    results, seen = [], []

    def count_input(value):
        seen.append(value)
        if until is None and len(seen) == 3:
            app.stop()

    app = App("visits")
    clicks, views = (app.stream(topic, key=str, value=int) for topic in ("clicks", "views"))
    names, cities = (app.table(topic, key=str, value=int) for topic in ("names", "cities"))
    clicks.map(count_input)
    names.changes().map(count_input)
    clicks.window(tumbling("1h"), grace="0s").count().map(lambda hour: results.append(("window", hour.value)))
    pairs = views.join(clicks, lambda view, click: ("streams", view, click), within="1h", grace="0s")
    pairs.map(results.append)
    names.join(cities, lambda name, city: name + city).changes().map(lambda n: results.append(("tables", n)))
    app.run(EAST, until=until, finish=True)
    return sorted(results)


def streams_on_monday():
    create("clicks", "views", "names", "cities")
    send("clicks", b"1", b"2", key=b"ann", timestamp_ms=HOUR_MS)
    send("names", b"10", key=b"ann", timestamp_ms=HOUR_MS)
    assert visits(until=None) == []


def streams_on_tuesday():
    send("views", b"7", key=b"ann", timestamp_ms=HOUR_MS + 1)
    send("cities", b"20", key=b"ann", timestamp_ms=HOUR_MS + 1)
    results = visits(until="end")
    assert results == [("streams", 7, 1), ("streams", 7, 2), ("tables", 30), ("window", 2)], results


def next_of_each_kafka_group():
    values = set()
    for protocol in ("classic", "consumer"):
        group = {"group.id": protocol, "group.protocol": protocol, "auto.offset.reset": "earliest"}
        consumer = confluent_kafka.Consumer({"bootstrap.servers": KAFKA, "enable.auto.commit": False} | group)
        consumer.subscribe(["events"])
        message = consumer.poll(120)
        consumer.commit(message, asynchronous=False)
        consumer.close()
        values.add(message.value())
    return values


def kafka_transaction(value):
    producer = confluent_kafka.Producer({"bootstrap.servers": KAFKA, "transactional.id": "writer"})
    producer.init_transactions(120)
    producer.begin_transaction()
    producer.produce("events", value)
    producer.commit_transaction(120)


def kafka_on_monday():
    create("events")
    kafka_transaction(b"monday")
    assert next_of_each_kafka_group() == {b"monday"}


def kafka_on_tuesday():
    kafka_transaction(b"tuesday")
    assert next_of_each_kafka_group() == {b"tuesday"}


for subsystem in ("queues", "mirrors", "tables", "streams", "kafka"):
    globals()[f"{subsystem}_on_{DAY}"]()
