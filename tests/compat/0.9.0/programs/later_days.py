"""Jobs for later, a redefined queue, a letter's traceback and the switch of feature level 19, on two days.

    python later_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import sys
from datetime import UTC, datetime, timedelta

from streamkeep import blocking

DAY, EAST, WEST, KAFKA = sys.argv[1:]
DEFINITION = {"order": "key", "dead_letters": "reminders.failed"}
DUE_AFTER = {b"soon": timedelta(seconds=30), b"next year": timedelta(days=364)}


def worker(**definition):
    return blocking.QueueConsumer(EAST, queue="reminding", topic="reminders", max_failures=1, **definition)


def read(topic):
    with blocking.Consumer(EAST) as consumer:
        consumer.assign([(topic, 0)], start="earliest")
        return list(consumer.records(until=consumer.end_offsets([(topic, 0)])))


def monday(east, west, producer):
    for topic in ("reminders", "reminder-ids"):
        east.create_topic(topic, partitions=1, settings={"retention_ms": -1})
    producer.send_and_wait("reminders", b"done", key=b"done")
    with worker() as queue:
        queue.run(print, until="empty")
    east.redefine_queue("reminding", **DEFINITION)
    for value, due in DUE_AFTER.items():
        job_id = producer.send_job("reminders", value, key=value, due=due)
        producer.send_and_wait("reminder-ids", job_id.encode(), key=value)
    producer.send_and_wait("reminders", b"blocked", key=b"soon")
    producer.send_and_wait("reminders", b"broken", key=b"broken")
    with worker(**DEFINITION) as queue:

        def remind(job):
            queue.stop()
            raise LookupError(job.value.decode())

        queue.run(remind)
    info = east.describe_queue("reminding")
    assert (info.waiting, info.blocked, info.dead) == (2, 1, 1), info
    west.alter_set_aside(enabled=False)


def tuesday(east, west, _):
    (letter,) = read("reminders.failed")
    assert b"in remind" in dict(letter.headers)["error.traceback"], letter
    ids, done = {each.key: each.value.decode() for each in read("reminder-ids")}, []
    with worker(**DEFINITION) as queue:
        while b"blocked" not in done:
            (job,) = queue.take(1)
            if job.value != b"blocked":
                assert job.id == ids[job.value], job
                assert int(dict(job.headers)["streamkeep.due"]) <= datetime.now(UTC).timestamp() * 1000, job
            done.append(job.value)
            job.ack()
    assert [each for each in done if each != b"next year"] == [b"soon", b"blocked"], done
    info = east.describe_queue("reminding")  # The last job waits unless a year has passed.
    assert (info.waiting + done.count(b"next year"), info.dead) == (1, 1), info
    assert west.describe_cluster().set_aside_disabled
    assert not east.describe_cluster().set_aside_disabled


with blocking.Admin(EAST) as east, blocking.Admin(WEST) as west, blocking.Producer(EAST) as sender:
    {"monday": monday, "tuesday": tuesday}[DAY](east, west, sender)
