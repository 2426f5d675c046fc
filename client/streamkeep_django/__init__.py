"""A backend for `django.tasks`, and the command `manage.py streamkeep_worker`. See the Django guide.

Each of Django's queue names has a topic and a work queue, and each enqueued task is a job.
"""

from importlib.util import find_spec

if find_spec("django") is None or find_spec("django.tasks") is None:
    raise ImportError(
        "streamkeep_django needs Django 6, and therefore Python 3.12 or later; install the extra `django`"
    )

from streamkeep_django.backend import TaskBackend
from streamkeep_django.schedules import current_tick

__all__ = ["TaskBackend", "current_tick"]
