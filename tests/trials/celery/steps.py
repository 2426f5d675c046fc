"""The task that every generated program calls. It notes each run in the ledger of `celery_shop.py`."""

import time
from datetime import UTC, datetime
from pathlib import Path

from celery import shared_task

EARLY = "early"


def run_step(task, name, *, retries=0, retry_after_s=0, takes_s=0, fails=False):
    request = task.request
    is_early = request.eta and datetime.now(UTC) < datetime.fromisoformat(request.eta)
    with Path(task.app.conf.ledger).open("a") as ledger:
        ledger.write(f"{name}#{request.retries}{f' {EARLY}' if is_early else ''} 0\n")
    time.sleep(takes_s)
    if request.retries < retries:
        raise task.retry(countdown=retry_after_s)
    if fails:
        raise RuntimeError(f"step {name} fails, as its program says")


step = shared_task(name="step", bind=True, ignore_result=True)(run_step)
routed_step = shared_task(name="routed_step", bind=True, ignore_result=True)(run_step)
