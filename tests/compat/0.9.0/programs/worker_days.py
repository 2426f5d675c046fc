"""A worker that has died with a job that must not begin twice, on two days.

    python worker_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import os
import sys
import time

from streamkeep import blocking

DAY, EAST, WEST, KAFKA = sys.argv[1:]


def worker():
    return blocking.QueueConsumer(EAST, "payouts", queue="paying", session_timeout_ms=10_000)


def monday(admin):
    """This is the day's last program, so the broker is killed while the jobs are still leased."""
    admin.create_topic("payouts", partitions=1, settings={"retention_ms": -1})
    with blocking.Producer(EAST) as producer:
        producer.send_many("payouts", [b"begun", b"only taken"])
    with worker() as queue:
        first = queue.take(1)
        queue.take(1)
        first.mark()
        os._exit(0)


def tuesday(admin):
    with worker() as queue:
        (job,) = queue.take(1)
        assert job.value == b"only taken", job
        job.ack()
        while admin.describe_queue("paying").dead != 1:
            time.sleep(0.1)
        assert admin.redrive_queue("paying") == 1
        (job,) = queue.take(1)
        assert job.value == b"begun", job
        job.ack()


with blocking.Admin(EAST) as east:
    {"monday": monday, "tuesday": tuesday}[DAY](east)
