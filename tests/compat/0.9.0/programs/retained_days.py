"""`retain_for`, sleeping jobs, a window that takes corrections, and a default for erasure, on two days.

    python retained_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import sys
from datetime import timedelta

from streamkeep import blocking
from streamkeep.streams import App, tumbling

DAY, EAST, WEST, KAFKA = sys.argv[1:]
HOUR_MS, DAY_MS = 3_600_000, 86_400_000
RENEWALS = 6_000


def worker():
    return blocking.QueueConsumer(EAST, queue="renewing", topic="renewals")


def count_readings():
    app, counts = App("metering", idle_after=None), []
    hours = app.stream("readings", key=str, value=int).window(tumbling("1h"), allowed_lateness="1d")
    hours.count().map(lambda hour: counts.append(hour.value))
    app.run(EAST, until="end", finish=False)
    return counts


def monday(east, west, producer):
    east.create_topic("renewals", partitions=1, settings={"retention_ms": DAY_MS, "retain_for": "renewing"})
    with worker() as queue:
        queue.run(print, until="empty")
    due = [timedelta(days=300, minutes=7 * number % RENEWALS) for number in range(RENEWALS)]
    producer.send_many("renewals", [b"next year"] * RENEWALS, due=due)
    producer.send("renewals", b"soon", due=timedelta(seconds=60))
    producer.send_and_wait("renewals", b"now")
    done = []
    with worker() as queue:
        queue.run(lambda job: done.append(job.value), until="idle")
    assert done == [b"now"], done

    east.create_topic("readings", partitions=1, settings={"retention_ms": -1})
    for hour in (1, 1, 3):
        producer.send_and_wait("readings", b"1", key=b"meter", timestamp_ms=hour * HOUR_MS)
    assert count_readings() == [2]
    west.alter_topic_defaults(set={"max_compaction_lag_ms": 30 * DAY_MS})


def tuesday(east, west, producer):
    assert east.describe_topic_settings("renewals")["retain_for"].value == "renewing"
    done = []
    with worker() as queue:
        while b"soon" not in done:
            (job,) = queue.take(1)
            done.append(job.value)
            job.ack()
        queue.run(lambda job: done.append(job.value), until="idle")
    assert [each for each in done if each != b"next year"] == [b"soon"], done
    info = east.describe_queue("renewing")  # The renewals wait unless 300 days have passed.
    assert (info.waiting + done.count(b"next year"), info.dead) == (RENEWALS, 0), info

    producer.send_and_wait("readings", b"1", key=b"meter", timestamp_ms=HOUR_MS)
    assert count_readings() == [3]
    west.create_topic("shop.rows.state", partitions=1, settings={"cleanup_policy": "compact"})
    assert west.describe_topic_settings("shop.rows.state")["max_compaction_lag_ms"].value == str(30 * DAY_MS)


with blocking.Admin(EAST) as east, blocking.Admin(WEST) as west, blocking.Producer(EAST) as sender:
    {"monday": monday, "tuesday": tuesday}[DAY](east, west, sender)
