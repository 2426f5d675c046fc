"""A project without a database. BACKEND, OPTIONS and USE_TZ come from the environment, as JSON."""

import json
import os

given = json.loads(os.environ["PROJECT"])
INSTALLED_APPS = ["streamkeep_django", "task_project"]
TIME_ZONE, USE_TZ = "Asia/Tokyo", given.get("USE_TZ", True)
TASKS = {
    "default": {
        "BACKEND": given.get("BACKEND", "streamkeep_django.TaskBackend"),
        "QUEUES": ["default", "mail"],
        "OPTIONS": given["OPTIONS"],
    }
}

if given.get("SENTRY"):
    import sentry_worker

    sentry_worker.set_up_sentry(given.get("SENTRY_EVENT_LEVEL"))
