"""The shop's Celery application: a group reads the orders, and sends two tasks for each."""

import os
import signal
import sys
import threading
from pathlib import Path
from urllib.parse import urlencode

from celery import Celery

import streamkeep_celery  # noqa: F401 - it registers streamkeep://
from streamkeep import Tls
from streamkeep.blocking import Consumer
from tests.trials.drills.sites import tls_files
from tests.trials.drills.workers import note

BOOTSTRAP, FILES = os.environ["STREAMKEEP_BOOTSTRAP"], tls_files(Path.cwd(), "shop")
OPTIONS = urlencode({f"ssl_{name}": path for name, path in FILES.items()})
app = Celery("mailer", broker=f"streamkeep://{BOOTSTRAP}/?{OPTIONS}")


@app.task(name="confirm", acks_late=True)
def confirm(order_id):
    note("confirming", "begun", order_id)


@app.task(name="remind")
def remind(order_id):
    note("reminding", "begun", order_id)


def work():
    os.environ["C_FORCE_ROOT"] = "1"
    app.worker_main(["worker", "--pool", "threads", "--concurrency", "2"])


def call():
    """SIGTERM never comes between an order's tasks and its commit."""
    busy, is_stopping = threading.Lock(), threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: is_stopping.set() if busy.locked() else sys.exit())
    with Consumer(BOOTSTRAP, group="mailing", tls=Tls(**FILES)) as consumer:
        consumer.subscribe("orders")
        for record in consumer:
            with busy:
                order_id = int(dict(record.headers)["entry"])
                confirm.delay(order_id)
                remind.apply_async([order_id], countdown=2, priority=order_id % 2 * 3)
                consumer.commit()
            if is_stopping.is_set():
                return
