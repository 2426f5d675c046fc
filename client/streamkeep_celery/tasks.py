"""A job of a work queue as one of Celery's tasks, and how its outcome is stored."""

from __future__ import annotations

import logging
from contextlib import suppress
from dataclasses import dataclass
from typing import Literal

from streamkeep.blocking import Job, Jobs
from streamkeep.errors import StreamkeepError
from streamkeep_celery import envelopes
from streamkeep_celery.cluster import Cluster
from streamkeep_celery.envelopes import Envelope

Outcome = Literal["ack", "release", "retry", "reject"]

REJECTED = "Celery has rejected the task; the worker's log says why"
CUT_OFF = "its worker stopped or reconnected while the task was running; redrive it if it has not finished"

_logger = logging.getLogger(__name__)


@dataclass(slots=True, eq=False)
class Task:
    job: Job[bytes, bytes]
    envelope: Envelope
    name: str = ""
    revoked_id: str | None = None
    """The task's id, if a stored revocation covers it."""
    failure: str | None = None
    """Why the task has not succeeded, if it has ended so."""


def opened(cluster: Cluster, job: Job[bytes, bytes]) -> Task | None:
    """Return the job's task. A record that is no message becomes a dead letter instead."""
    try:
        envelope = envelopes.decode(job.value)
    except ValueError as error:
        with suppress(StreamkeepError):  # The SDK logs that, and keeps trying.
            job.reject(str(error))
        return None
    envelope["properties"]["delivery_info"]["redelivered"] = job.delivery_count > 1
    if not envelopes.is_task(envelope) or "task" not in (fields := envelopes.task_fields(envelope)):
        return Task(job, envelope)
    is_revoked = cluster.revocations.cover(fields, job.timestamp_ms)
    return Task(job, envelope, str(fields["task"]), str(fields.get("id")) if is_revoked else None)


def store_outcomes(outcomes: list[tuple[Outcome, Task]]) -> None:
    """Report the tasks of one queue that have the same outcome together, and wait until that is stored."""
    groups: dict[tuple[Outcome, str], list[Job[bytes, bytes]]] = {}
    for outcome, task in outcomes:
        groups.setdefault((outcome, task.failure or REJECTED), []).append(task.job)
    for outcome, reason in sorted(groups):
        jobs = Jobs.of(groups[outcome, reason])
        try:
            if outcome == "reject":
                jobs.reject(reason)
            elif outcome == "release":
                jobs.release(keep_places=True)
            else:
                getattr(jobs, outcome)()
        except StreamkeepError as error:
            if outcome != "release":
                _logger.warning("up to %d tasks of '%s' may come again: %s", len(jobs), jobs[0].topic, error)
