"""Sends Django's signals about what has already happened to a task."""

from __future__ import annotations

from django.dispatch import Signal
from django.tasks import TaskResult

from streamkeep_common.client_log import get_logger

_logger = get_logger("streamkeep.django")


def announce(signal: Signal, sender: type, result: TaskResult) -> None:
    """Send the signal, and log its receivers' errors. Raising one would make a task run again."""
    try:
        outcomes = [outcome for _, outcome in signal.send_robust(sender, task_result=result)]
    except Exception as error:  # Django's own report fails for a receiver without a name, such as a partial.
        outcomes = [error]
    for each in outcomes:
        if isinstance(each, Exception):  # Django prints its report only with DEBUG.
            message = "a signal's receiver failed for the task %s with the id %r, which stays %s"
            _logger.error(message, result.task.module_path, result.id[:100], result.status, exc_info=each)
