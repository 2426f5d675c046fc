"""Streams' corrections, late records, published types, the key None and copied rows, on two days.

    python corrected_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import json
import sys
from decimal import Decimal

from streamkeep import blocking
from streamkeep.streams import App, count, most, total, tumbling

DAY, EAST, WEST, KAFKA = sys.argv[1:]
HOUR_MS = 3_600_000
TYPES = {"streamkeep.types": "price=decimal(9,2)"}


def read(topic):
    with blocking.Consumer(EAST) as consumer:
        consumer.assign(partitions := consumer.partitions_for(topic), start="earliest")
        return list(consumer.records(until=consumer.end_offsets(partitions)))


def current_rows(topic, *columns):
    rows = map(json.loads, {each.key: each.value for each in read(topic)}.values())
    return sorted(([row[name] for name in columns] for row in rows), key=repr)


def ride(producer, hour, zone, price):
    row = json.dumps({"zone": zone, "price": price}).encode()
    producer.send_and_wait("rides", row, key=b"cab", headers=TYPES, timestamp_ms=hour * HOUR_MS)


def run():
    """Return the rides that this run has joined, each with its cab's price."""
    app, joined = App("taxis", idle_after=None), []
    rides, cabs = app.stream("rides", key=str, value=dict), app.table("cabs", key=str, value=dict)
    hours = rides.key_by(lambda row: row["zone"]).window(tumbling("1h"))
    hours.agg(rides=count(), dearest=most(lambda row: row["price"])).to_rows("hourly", key="zone")
    rides.join(cabs, lambda _, cab: cab["price"]).map(joined.append)
    # Without repartitioning, each partition would count for itself.
    app.stream("tips", key=str, value=int).agg(cents=total(int)).to_rows("tipped", key="driver")
    app.run(EAST, until="end")
    return joined


def monday(admin, producer):
    admin.create_topic("rides", partitions=1, settings={"retention_ms": -1})
    admin.create_topic("tips", partitions=2, settings={"retention_ms": -1})
    admin.create_topic("cabs", partitions=1, settings={"cleanup_policy": "compact"})
    copied = TYPES | {"op": "r"}
    producer.send_and_wait("cabs", b'{"price": "2.50"}', key=b"cab", headers=copied)
    for partition in (0, 1):
        producer.send_and_wait("tips", b"10", key=b"ann", partition=partition)
    for hour, zone, price in ((100, "port", "9.00"), (100, None, "5.00"), (103, "port", "7.00")):
        ride(producer, hour, zone, price)
    assert run() == [Decimal("2.50")] * 3
    ride(producer, 1, "port", "1.00")
    run()
    assert len(read("taxis.too-late")) == 1
    for topic in ("hourly", "tipped"):
        admin.alter_topic_settings(topic, set={"retention_ms": -1})


def tuesday(_, producer):
    ride(producer, 100, "port", "10.00")  # As text, this would be less than 9.00.
    ride(producer, 100, None, "4.00")
    producer.send_and_wait("tips", b"5", key=b"ann", partition=1)
    assert run() == [Decimal("2.50")] * 2
    hours = current_rows("hourly", "zone", "rides", "dearest")
    assert hours == [["port", 1, "7.00"], ["port", 2, "10.00"], [None, 2, "5.00"]], hours
    assert current_rows("tipped", "driver", "cents") == [["ann", 25]]
    assert [json.loads(each.value)["price"] for each in read("taxis.too-late")] == ["1.00"]


with blocking.Admin(EAST) as east, blocking.Producer(EAST) as sender:
    {"monday": monday, "tuesday": tuesday}[DAY](east, sender)
