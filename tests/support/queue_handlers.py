"""Handlers for tests and benchmarks of queues, in a module that a child process can import quickly."""

import asyncio
import ctypes
import multiprocessing
import os
import resource
import signal
import subprocess
import sys
import threading
import time
from contextvars import ContextVar
from pathlib import Path

from streamkeep import Postpone, Reject, Retry

may_end = threading.Event()
tenant = ContextVar("tenant", default=None)


class PaymentError(Exception):
    pass


def end_as(value):
    """End in the way that the job's value names."""
    match value.decode():
        case "raise":
            raise PaymentError("the card has expired")
        case "stop":
            next(iter(()))
        case "exit":
            sys.exit(2)
        case "interrupt":
            raise GeneratorExit
        case "hang":
            may_end.wait()
        case "memory error":
            raise MemoryError
        case "retry":
            raise Retry("later", after_ms=1)
        case "reject":
            raise Reject("never")
        case fatal:
            _end_process(fatal)


def _end_process(way):
    match way:
        case "hard exit":
            os._exit(3)
        case "signal":
            os.kill(os.getpid(), signal.SIGUSR1)
        case "killed for memory":
            os.kill(os.getpid(), signal.SIGKILL)
        case "out of memory":
            resource.setrlimit(resource.RLIMIT_AS, (2**33, 2**33))
            bytes(2**34)
        case "hold the GIL":
            ctypes.PyDLL(None).sleep(600)


def nothing(job):
    pass


def plain(job):
    end_as(job.value)


async def coroutine(job):
    await asyncio.sleep(600 if job.value == b"hang" else 0)
    end_as(job.value)


def describe(path, job):
    """Write down what a child sees of its job, and settle the job in the way that its key names."""
    with Path(path).open("a") as file:
        print(os.getpid(), job.id, job.value, job.headers, tenant.get(), sep="|", file=file)
    tenant.set(job.key)
    if job.key == b"fork":
        with multiprocessing.get_context("fork").Pool(1) as pool:
            pool.apply(os.getpid)
    elif job.key == b"reject":
        job.reject("by a call")
    elif job.key == b"postpone" and Path(path).read_text().count(job.id) == 1:
        raise Postpone(after_ms=1)


def start_grandchild(job):
    print(os.getpid(), subprocess.Popen(["sleep", "600"]).pid, flush=True)
    end_as(b"hold the GIL")


def sleep_in_pool(job):
    """Leaving the pool ends its child with SIGTERM."""
    with multiprocessing.get_context("fork").Pool(1) as pool:
        pool.apply_async(time.sleep, (600,)).wait(0.2)
