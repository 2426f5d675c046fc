"""Celery's side topics, dead letters and revocations, on two days.

    python side_topic_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import queue
import sys
import time
from datetime import UTC, datetime, timedelta

from celery import Celery
from celery.contrib.testing.worker import start_worker

import streamkeep_celery  # noqa: F401 - it registers streamkeep://
from streamkeep import blocking

DAY, EAST, WEST, KAFKA = sys.argv[1:]
QUEUE = "press.celery"
LOW, FAR = f"{QUEUE}--priority-9", f"{QUEUE}--eta-months"
app = Celery("press", broker=f"streamkeep://{EAST}/press")
printed = queue.SimpleQueue()


@app.task(name="print_page")
def print_page(page):
    if page == "jammed" and DAY == "monday":
        raise OSError("the paper is jammed")
    printed.put(page)


def worker():
    return start_worker(app, perform_ping_check=False, shutdown_timeout=60)


def until(holds):
    while not holds():
        time.sleep(0.1)


def monday(admin):
    with worker():
        print_page.apply_async(["first"], priority=9)
        assert printed.get() == "first"
        admin.pause_queue(LOW)
        print_page.apply_async(["low"], priority=9)
        print_page.apply_async(["next year"], eta=datetime.now(UTC) + timedelta(days=300))
        print_page.delay("jammed")
        until(lambda: admin.describe_queue(QUEUE).dead == admin.describe_queue(LOW).backlog == 1)
        until(lambda: FAR in admin.list_queues() and admin.describe_queue(FAR).waiting == 1)
    print_page.delay("revoked").revoke()
    for topic in (QUEUE, LOW, FAR, "press._revoked"):
        admin.alter_topic_settings(topic, set={"retention_ms": -1})
    # The command to the workers expires after an hour. Only the stored revocation may count.
    commands = ("press._control", 0)
    admin.delete_records({commands: admin.list_offsets({commands: "latest"})[commands].offset})


def tuesday(admin):
    admin.resume_queue(LOW)
    assert admin.redrive_queue(QUEUE) == 1
    print_page.delay("new")
    pages = []
    with worker():
        while not {"low", "jammed", "new"} <= set(pages):
            pages.append(printed.get())
        # The last task waits unless 300 days have passed.
        until(lambda: (far := admin.describe_queue(FAR)).waiting + far.acknowledged == 1)
    assert sorted(each for each in pages if each != "next year") == ["jammed", "low", "new"], pages


with blocking.Admin(EAST) as east:
    {"monday": monday, "tuesday": tuesday}[DAY](east)
