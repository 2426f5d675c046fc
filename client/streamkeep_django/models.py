"""The table of the outbox. `outbox.py` reads and saves it."""

from __future__ import annotations

from django.db import models

from streamkeep_django.database import task_database


class OutboxEntry(models.Model):
    """A committed task whose job the cluster has not confirmed yet."""

    id = models.BigAutoField(primary_key=True)
    result_id = models.CharField(max_length=64, db_index=True)
    backend = models.CharField(max_length=255)
    queue_name = models.CharField(max_length=255)
    call = models.TextField()
    """The job's value, which is ASCII."""
    run_after = models.DateTimeField(null=True)
    available_at = models.DateTimeField()
    """When a sender may claim it, by the database's clock. A claim and a refusal both put this off."""
    claim = models.CharField(max_length=32, default="")
    refusals = models.PositiveIntegerField(default=0)
    refusal = models.TextField(default="")
    """The last reason why the job could not be stored."""

    class Meta:
        db_table = "streamkeep_results_outboxentry"  # Processes of 0.8.0 share it during a deployment.
        default_permissions = ()
        indexes = (
            # The order of sending, so that finding the next entries reads no others.
            models.Index(fields=["backend", "queue_name", "refusals", "id"], name="streamkeep_outbox_next"),
        )

    def __str__(self) -> str:
        return f"the job of {self.result_id}"


def entries() -> models.QuerySet:
    return OutboxEntry.objects.using(task_database())
