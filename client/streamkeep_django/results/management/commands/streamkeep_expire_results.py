"""The command `manage.py streamkeep_expire_results`."""

from __future__ import annotations

from argparse import ArgumentParser
from datetime import datetime, timedelta

from django.core.management.base import BaseCommand, CommandError
from django.db.models import Exists, OuterRef, Q, QuerySet
from django.tasks import TaskResultStatus
from django.utils import timezone

from streamkeep_django.models import entries
from streamkeep_django.results import store
from streamkeep_django.results.errors import TaskNotSentError

ROWS_AT_A_TIME = 500
MAX_DAYS = 36_500
UNSENT_AFTER = timedelta(hours=1)


class Command(BaseCommand):
    help = (
        "Delete the results of tasks that finished long ago, and mark tasks that were never sent as failed."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--days", type=float, default=14, help="keep results for this long (default: 14)")
        parser.add_argument(
            "--unfinished",
            action="store_true",
            help="also delete the rows of tasks that have been due for that long, as after a purge of their "
            "queue; a task that is still in its queue then runs, even if it was cancelled",
        )
        parser.add_argument("--dry-run", action="store_true", help="only count the results")

    def handle(self, *_: object, days: float, unfinished: bool, dry_run: bool, **__: object) -> None:
        if not 0 <= days <= MAX_DAYS:
            raise CommandError(f"--days must be from 0 to {MAX_DAYS}, not {days:g}")
        now = timezone.now()
        limit = now - timedelta(days=days)
        is_old = Q(settled_at__lt=limit)
        if unfinished:
            is_old |= Q(settled_at=None, enqueued_at__lt=limit) & ~Q(run_after__gte=limit)
        expired, deleted = _outside_outbox().filter(is_old), 0
        if dry_run:
            self.stdout.write(f"Results that would be deleted: {expired.count()}")
            return
        while ids := list(expired.values_list("id", flat=True)[:ROWS_AT_A_TIME]):
            deleted += expired.filter(id__in=ids).delete()[0]
        self.stdout.write(f"Results deleted: {deleted}")
        self._fail_unsent(now)

    def _fail_unsent(self, now: datetime) -> None:
        error = TaskNotSentError(
            "the cluster has not confirmed this task, because its process ended or failed after the commit; "
            "enqueue it again"
        )
        waiting = _outside_outbox().filter(status=TaskResultStatus.READY, started_at=None)
        for each in waiting.filter(is_sent=False, enqueued_at__lt=now - UNSENT_AFTER).only("task"):
            store.change(each.id, lambda row: row.fail_unsent(error, now))
            self.stderr.write(f"{each} now counts as failed: {error}.")


def _outside_outbox() -> QuerySet:
    """Return the rows that expiry may touch. A task in the outbox will still be sent, however old it is."""
    return store.rows().filter(~Exists(entries().filter(result_id=OuterRef("id"))))
