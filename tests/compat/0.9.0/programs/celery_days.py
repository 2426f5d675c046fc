"""Celery's tasks, which are sent on one day and run on the next.

    python celery_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import queue
import sys

from celery import Celery
from celery.contrib.testing.worker import start_worker

import streamkeep_celery  # noqa: F401 - it registers streamkeep://
from streamkeep import blocking

DAY, EAST, WEST, KAFKA = sys.argv[1:]
app = Celery("mailer", broker=f"streamkeep://{EAST}/mailer")
app.conf.task_acks_late = True
welcomed = queue.SimpleQueue()


@app.task(name="welcome")
def welcome(name, *, language="en"):
    welcomed.put((name, language))


def monday():
    welcome.delay("ann", language="de")
    welcome.apply_async(["bob"], countdown=30)
    with blocking.Admin(EAST) as admin:
        admin.alter_topic_settings("mailer.celery", set={"retention_ms": -1})


def tuesday():
    welcome.delay("cy")
    with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
        ran = {welcomed.get() for _ in range(3)}
    assert ran == {("ann", "de"), ("bob", "en"), ("cy", "en")}, ran


{"monday": monday, "tuesday": tuesday}[DAY]()
