"""A module that only a record names."""

from pathlib import Path

from django.tasks import task

Path("imported").touch()


@task
def hidden():
    pass
