"""Handlers and hooks that show what surrounds a queue's handler, in a module that children can import."""

import asyncio
import os
import sys
import threading
import time
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from pathlib import Path

import streamkeep
from streamkeep import blocking

connection = ContextVar("connection", default="none")
session = ContextVar("session", default="none")
_producers = []


def note(path, *words):
    with Path(path).open("a") as file:
        print(f"{os.getpid()}/{threading.get_ident()}", *words, file=file)


def connect(path):
    connection.set("connection")
    note(path, "initialized")


async def connect_later(path):
    await asyncio.sleep(0)
    connect(path)


def refuse():
    raise LookupError("no settings")


@contextmanager
def transaction(path, job):
    session.set(job.value.decode())
    try:
        yield
    except OSError:
        note(path, "rollback", session.get())
        raise
    if job.value == b"conflict":
        raise LookupError("cannot commit")
    note(path, "commit", session.get())


@asynccontextmanager
async def async_transaction(path, job):
    with transaction(path, job):
        yield


def no_manager(job):
    pass


def write(path, job):
    note(path, "write", connection.get(), session.get())
    if job.value == b"bad":
        raise OSError


async def write_later(path, job):
    await asyncio.sleep(0)
    write(path, job)


def nothing(job):
    pass


async def forward(bootstrap, job):
    if not _producers:
        _producers.append(streamkeep.Producer(bootstrap))
        await _producers[0].start()
    await _producers[0].send(f"{job.topic}.done", job.value)


def forward_blocking(bootstrap, job):
    if not _producers:
        _producers.append(blocking.Producer(bootstrap))
        _producers[0].start()
    _producers[0].send(f"{job.topic}.done", job.value)


def wait_for_file(job):
    print("started", flush=True)
    while not Path(job.value.decode()).exists():
        time.sleep(0.02)


async def _run_with_own_handler(bootstrap, name):
    import signal

    async with streamkeep.QueueConsumer(bootstrap, name, queue=name) as queue:
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, queue.stop)
        await queue.run(wait_for_file, until="empty")


if __name__ == "__main__":
    bootstrap, name, kind = sys.argv[1:]
    if kind == "asyncio":
        asyncio.run(_run_with_own_handler(bootstrap, name))
    else:
        with blocking.QueueConsumer(bootstrap, name, queue=name) as queue:
            queue.run(wait_for_file, processes=1, until="empty" if kind == "bounded" else None)


def enter_flask():
    import flask

    flask.Flask(__name__).app_context().push()


def use_flask(job):
    import flask

    assert flask.g.setdefault("job", job.id) == job.id


async def use_flask_later(job):
    use_flask(job)
