"""Runs a guide's worker unchanged, and notes the start of each job in a ledger.

    python witness.py LEDGER KIND COMMAND...

Each job also takes a little longer, so that a fault is likely to meet one that is running.
"""

import builtins
import os
import runpy
import sys
import time
from importlib import import_module

from streamkeep_common.seams.real.clock import RealClock

JOB_S = 0.2


def now_s():
    return RealClock().now_ms() / 1_000


def note(job):
    os.write(ledger, f"{now_s()} {job}\n".encode())
    time.sleep(JOB_S)


def watch_queues():
    builtins.print = lambda customer, *_, **__: note(customer)


def watch_flask():
    shop = import_module("examples.flask_shop.shop")
    bill = shop.bill

    def noted(job):
        note(job.value["id"])
        bill(job)

    shop.bill = noted


def watch_django():
    started = import_module("django.tasks.signals").task_started
    started.connect(lambda task_result, **_: note(task_result.args[0]), weak=False)


if __name__ == "__main__":
    path, kind, program, *words = sys.argv[1:]
    ledger = os.open(path, os.O_WRONLY | os.O_APPEND)
    sys.path[0] = ""
    {"queues": watch_queues, "flask": watch_flask, "django": watch_django}[kind]()
    sys.argv = words if program.endswith("python") else [program, *words]
    if sys.argv[0] == "-m":
        del sys.argv[0]
        runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
    else:
        runpy.run_path(sys.argv[0], run_name="__main__")
