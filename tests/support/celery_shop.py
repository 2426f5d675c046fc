"""A Celery application for the transport's tests and trials. SHOP_SETTINGS has its settings, as JSON."""

import json
import os
import signal
import time
from pathlib import Path

from celery import Celery
from celery.exceptions import Ignore
from kombu import Exchange, Queue
from kombu.common import Broadcast

import streamkeep_celery  # noqa: F401

MEDIA = Exchange("media", "topic")
ODD_NAME = "zoë's queue/№1"


class DeclinedError(LookupError):
    """Pickle cannot restore it, so Celery passes on a stand-in."""

    def __init__(self, *, order=1):
        super().__init__(order)


def retry_marker(task, number):
    return Path(f"{task.request.id}.retry-{number}")


def record_retry(task, *_):
    """Celery calls this once it has stored the state RETRY."""
    retry_marker(task, task.request.retries + 1).touch()


def new_app(settings):
    app = Celery("shop", set_as_current=False)
    app.conf.update(settings)
    if settings.get("has_routes"):
        app.conf.task_queues = [
            Queue("celery"),
            Queue(ODD_NAME, routing_key="odd"),
            Queue("videos", MEDIA, "video.#"),
            Broadcast("everybody"),
        ]
    add_tasks(app, settings["ledger"])
    return app


def add_tasks(app, ledger_path):
    def note(text):
        with open(ledger_path, "a") as ledger:
            ledger.write(f"{text} {time.time()}\n")  # noqa: TID251

    @app.task(shared=False, name="add")
    def add(first, second):
        return first + second

    @app.task(shared=False, name="total")
    def total(numbers):
        return sum(numbers)

    @app.task(shared=False, name="flaky", bind=True, on_retry=record_retry)
    def flaky(task):
        # Celery sends a retry before it stores the state RETRY, which could then overwrite the result.
        while task.request.retries and not retry_marker(task, task.request.retries).exists():
            time.sleep(0.02)
        if task.request.retries < 2:
            raise task.retry(countdown=0.1)
        return task.request.retries

    @app.task(shared=False, name="mark", ignore_result=True)
    def mark(text, seconds=0):
        if seconds:
            time.sleep(seconds)
        note(text)

    @app.task(shared=False, name="hold", ignore_result=True)
    def hold(text, until_path):
        note(f"{text}-began")
        while not os.path.exists(until_path):  # noqa: PTH110
            time.sleep(0.02)
        note(text)

    @app.task(shared=False, name="read")
    def read(path):
        return Path(path).read_text()

    @app.task(shared=False, name="end", ignore_result=True, throws=(KeyError, DeclinedError))
    def end(how):
        note(how)
        if how == "killed":
            os.kill(os.getpid(), signal.SIGKILL)
        harmless = {"expected": KeyError, "declined": DeclinedError, "ignored": Ignore}
        raise (harmless | {"bug": ValueError, "exit": SystemExit})[how]

    @app.task(shared=False, name="crash", ignore_result=True, reject_on_worker_lost=True)
    def crash(is_whole_worker):
        note("crash")
        os.killpg(0, signal.SIGKILL) if is_whole_worker else os.kill(os.getpid(), signal.SIGKILL)


if "SHOP_SETTINGS" in os.environ:
    app = new_app(json.loads(os.environ["SHOP_SETTINGS"]))
