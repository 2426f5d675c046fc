"""An optional application that keeps the status and the result of each task in the project's database."""

from streamkeep_django.results.errors import TaskCancelledError, TaskNotSentError

__all__ = ["TaskCancelledError", "TaskNotSentError"]
