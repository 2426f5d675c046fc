"""A queue's rate and pause, a periodic job and the aggregates of a table, on two days.

    python pace_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import json
import sys
from datetime import timedelta

from streamkeep import PauseQueue, Schedule, blocking
from streamkeep.streams import App, count_distinct, most, total

DAY, EAST, WEST, KAFKA = sys.argv[1:]
SWEEP = Schedule("sweep", b"floor", every=timedelta(seconds=1))


def read(topic):
    with blocking.Consumer(EAST) as consumer:
        consumer.assign([(topic, 0)], start="earliest")
        return list(consumer.records(until=consumer.end_offsets([(topic, 0)])))


def sweeper():
    return blocking.QueueConsumer(EAST, "chores", queue="sweeping", schedules=[SWEEP])


def takings(producer, bills):
    """Change the table's rows, and return the aggregates."""
    for number, cents in bills.items():
        producer.send_and_wait("bills", None if cents is None else b"%d" % cents, key=number)
    app = App("takings")
    tills = app.table("bills", key=str, value=int).group_by(lambda _: "till")
    tills.agg(cents=total(int), largest=most(int), prices=count_distinct(int)).to("takings")
    app.run(EAST, until="end")
    return json.loads(read("takings")[-1].value)


def monday(admin, producer):
    for topic in ("calls", "chores", "bills"):
        admin.create_topic(topic, partitions=1, settings={"retention_ms": -1})
    admin.create_topic("takings", partitions=1, settings={"cleanup_policy": "compact"})
    admin.create_queue("calling", "calls")
    admin.set_queue_rate("calling", "500/m")
    producer.send_and_wait("calls", b"first")
    with blocking.QueueConsumer(EAST, "calls", queue="calling") as queue:

        def call(_):
            queue.stop()
            raise PauseQueue("the line is busy", after_ms=20_000)

        queue.run(call)
    assert admin.describe_queue("calling").pace.pause_reason == "the line is busy"
    with sweeper() as queue:
        queue.run(lambda _: queue.stop())
    assert takings(producer, {b"a": 5, b"b": 5, b"c": 9}) == {"cents": 19, "largest": 9, "prices": 2}


def tuesday(admin, producer):
    rate = admin.describe_queue("calling").pace.rate
    assert (rate.jobs, rate.period_ms) == (500, 60_000), rate
    admin.resume_queue("calling")
    with blocking.QueueConsumer(EAST, "calls", queue="calling") as queue:
        (job,) = queue.take(1)
        assert job.value == b"first", job
        job.ack()
    (before,) = admin.list_schedules("sweeping")
    assert (before.name, before.every) == ("sweep", timedelta(seconds=1)), before
    assert before.next_tick == before.last_tick + before.every, before
    with sweeper() as queue:
        ticks = []
        while not ticks or ticks[-1].time < before.next_tick:
            (job,) = queue.take(1)
            ticks.append(job.tick)
            job.ack()
    assert ticks[-1].first_time == before.next_tick, ticks
    admin.alter_topic_settings("takings", set={"cleanup_policy": "compact"})  # The changelog's upgrade step.
    assert takings(producer, {b"c": None, b"a": 2}) == {"cents": 7, "largest": 5, "prices": 2}


with blocking.Admin(EAST) as east, blocking.Producer(EAST) as sender:
    {"monday": monday, "tuesday": tuesday}[DAY](east, sender)
