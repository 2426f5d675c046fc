"""Prepares the project's database for the outbox when Django starts."""

from django.apps import AppConfig
from django.tasks import task_backends

from streamkeep_django.backend import TaskBackend
from streamkeep_django.database import make_writers_wait, task_database


class StreamkeepConfig(AppConfig):
    name = "streamkeep_django"
    verbose_name = "Streamkeep"

    def ready(self) -> None:
        if any(isinstance(each, TaskBackend) and each.has_outbox for each in task_backends.all()):
            make_writers_wait(task_database())  # So the routers are asked before a request can sway them.
