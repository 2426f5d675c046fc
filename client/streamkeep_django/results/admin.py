"""The admin site's page of task results. Tasks can be read, cancelled and run again there, but not edited."""

from __future__ import annotations

import json

from django.contrib import admin, messages
from django.db.models import QuerySet
from django.http import HttpRequest
from django.tasks import TaskResultStatus, task_backends
from django.utils.html import format_html_join

from streamkeep.errors import StreamkeepError
from streamkeep_django.results import store
from streamkeep_django.results.models import StoredResult


@admin.register(StoredResult)
class StoredResultAdmin(admin.ModelAdmin):
    list_display = ("id", "task", "queue_name", "state", "attempts", "enqueued_at", "finished_at")
    list_filter = ("status", "is_cancelled", "queue_name")
    search_fields = ("id__exact", "task")
    ordering = ("-enqueued_at",)
    show_full_result_count = False
    actions = ("cancel", "run_again")
    fieldsets = (
        ("Call", {"fields": ("id", "task", "arguments", "backend", "queue_name")}),
        ("Outcome", {"fields": ("state", "returned", "attempts", "workers", "tracebacks", "in_outbox")}),
        ("Times", {"fields": ("enqueued_at", "run_after", "started_at", "last_attempted_at", "finished_at")}),
    )

    def has_add_permission(self, *_: object, **__: object) -> bool:
        return False

    has_change_permission = has_delete_permission = has_add_permission

    def has_cancel_permission(self, request: HttpRequest) -> bool:
        return bool(super().has_change_permission(request))

    @admin.action(description="Cancel the selected tasks that have not started", permissions=["cancel"])
    def cancel(self, request: HttpRequest, selected: QuerySet) -> None:
        outcomes = [store.cancel(each) for each in selected.values_list("id", flat=True)]
        text = f"Cancelled {sum(outcomes)} of {len(outcomes)}."
        if all(outcomes):
            self.message_user(request, text, messages.SUCCESS)
        else:
            self.message_user(request, f"{text} The others had already started.", messages.WARNING)

    @admin.action(description="Run the selected failed tasks again", permissions=["cancel"])
    def run_again(self, request: HttpRequest, selected: QuerySet) -> None:
        total, count = selected.count(), 0
        failed = selected.filter(status=TaskResultStatus.FAILED, is_cancelled=False)
        try:
            for result_id, alias in failed.values_list("id", "backend"):
                count += _run_again(alias, result_id)
        except (StreamkeepError, ValueError) as error:  # Each further task could wait for the same timeout.
            self.message_user(
                request, f"Enqueued {count} of {total}, and then failed: {error}", messages.ERROR
            )
            return
        text = f"Enqueued {count} of {total}."
        if count == total:
            self.message_user(request, text, messages.SUCCESS)
        else:
            self.message_user(
                request, f"{text} The others have not failed, or were cancelled.", messages.WARNING
            )

    @admin.display(description="status", ordering="status")
    def state(self, row: StoredResult) -> str:
        return "Cancelled" if row.is_cancelled else str(row.get_status_display())

    def arguments(self, row: StoredResult) -> str:
        return _preformatted(json.dumps({"args": row.args, "kwargs": row.kwargs}, ensure_ascii=False))

    def returned(self, row: StoredResult) -> str:
        return _preformatted(json.dumps(row.return_value, ensure_ascii=False))

    def workers(self, row: StoredResult) -> str:
        return ", ".join(row.worker_ids)

    def tracebacks(self, row: StoredResult) -> str:
        return _preformatted(*(each["traceback"] for each in row.errors))

    def in_outbox(self, row: StoredResult) -> str:
        if (entry := row.outbox_entry()) is None:
            return "No"
        return f"Yes, because it is refused: {entry.refusal}" if entry.refusals else "Yes"


def _run_again(alias: str, result_id: str) -> bool:
    if alias not in task_backends or not hasattr(backend := task_backends[alias], "run_again"):
        raise ValueError(f"TASKS[{alias!r}] is no longer a backend of Streamkeep")
    return bool(backend.run_again(result_id))


def _preformatted(*texts: str) -> str:
    encodable = [(each.encode(errors="backslashreplace").decode(),) for each in texts]
    html: str = format_html_join("", "<pre>{}</pre>", encodable)
    return html
