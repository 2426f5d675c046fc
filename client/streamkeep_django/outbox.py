"""Reads and writes the outbox, whose entries are committed with their tasks and deleted once they are sent.

A sender claims entries for some time, and renews the claim while it works. So two senders rarely send the
same entry, and those of a sender that has died become free. No lock is held while the cluster is asked.
"""

from __future__ import annotations

import uuid
from collections.abc import Collection, Sequence
from datetime import datetime, timedelta

from django.db import OperationalError, ProgrammingError
from django.db.models import Q
from django.db.models.functions import Now

from streamkeep._topics.task_calls import Call
from streamkeep_django.models import OutboxEntry, entries
from streamkeep_django.times import storable

CLAIM = timedelta(seconds=75)
"""A sender cannot renew while its process holds the GIL, or while SQLite is locked. A minute of that must
repeat nothing, whereas a long claim only delays the few entries of a sender that is killed.
"""
ENTRIES_AT_A_TIME = 100
MAX_BACKOFF_S = 60
MAX_REFUSAL_CHARACTERS = 2_000

_IS_AVAILABLE = Q(available_at__lte=Now()) | Q(available_at__gt=Now() + timedelta(seconds=2 * MAX_BACKOFF_S))
"""No entry is put off for so long, unless the clock was set back, as MySQL's local time is every autumn."""


def add(backend: str, queue_name: str, call: Call, run_after: datetime | None) -> None:
    try:
        entries().create(
            result_id=call.id,
            backend=backend,
            queue_name=queue_name,
            call=call.encode().decode("ascii"),
            run_after=storable(run_after),
            available_at=Now(),
        )
    except (OperationalError, ProgrammingError) as error:
        error.add_note("The task was not enqueued. If the outbox has no table, run `manage.py migrate`.")
        raise


def has_pending(backend: str, queue_names: Collection[str]) -> bool:
    """Return whether entries are about to be sent. Those that have been refused may never be."""
    return bool(entries().filter(backend=backend, queue_name__in=queue_names, refusals=0).exists())


def available(backend: str, queue_name: str) -> list[int]:
    """Return the ids of the next entries that a sender may claim."""
    found = entries().filter(_IS_AVAILABLE, backend=backend, queue_name=queue_name)
    return list(found.order_by("refusals", "id").values_list("id", flat=True)[:ENTRIES_AT_A_TIME])


def remove(finished: Sequence[OutboxEntry]) -> None:
    """Delete entries, even if their claim has run out."""
    entries().filter(id__in=[each.id for each in finished]).delete()


class Claim:
    """Claims those of some entries that no other sender has claimed first."""

    def __init__(self, ids: Sequence[int]) -> None:
        token, wanted = uuid.uuid4().hex, entries().filter(id__in=ids)
        wanted.filter(_IS_AVAILABLE).update(claim=token, available_at=Now() + CLAIM)
        self._held = wanted.filter(claim=token)
        self.entries: list[OutboxEntry] = list(self._held.order_by("id"))

    def renew(self) -> None:
        self._held.update(available_at=Now() + CLAIM)

    def release(self) -> None:
        """Free the entries that have been neither sent nor refused."""
        self._held.update(claim="", available_at=Now())

    def refuse(self, entry: OutboxEntry, error: Exception) -> None:
        """Put an entry off, since the cause may be mended."""
        backoff = timedelta(seconds=min(2 ** min(entry.refusals, 10), MAX_BACKOFF_S))
        self._held.filter(id=entry.id).update(
            claim="",
            available_at=Now() + backoff,
            refusals=entry.refusals + 1,
            refusal=repr(error)[:MAX_REFUSAL_CHARACTERS],
        )
