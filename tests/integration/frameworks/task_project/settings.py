"""A project without stored results, and by default without a database. PROJECT changes it, as JSON."""

import json
import os

given = json.loads(os.environ["PROJECT"])
INSTALLED_APPS = given.get("INSTALLED_APPS", ["streamkeep_django", "task_project"])
DATABASES, DATABASE_ROUTERS = given.get("DATABASES", {}), given.get("DATABASE_ROUTERS", [])
TIME_ZONE, USE_TZ = "Asia/Tokyo", given.get("USE_TZ", True)
TASKS = {
    "default": {
        "BACKEND": given.get("BACKEND", "streamkeep_django.TaskBackend"),
        "QUEUES": ["default", "mail"],
        "OPTIONS": given["OPTIONS"],
    }
}

if login := given.get("LOGIN"):
    from streamkeep import Password, Tls

    given["OPTIONS"] |= {
        "tls": Tls(ca_file=login["ca"]),
        "credentials": Password(login["name"], login["password"]),
    }

if given.get("SENTRY"):
    import sentry_worker

    sentry_worker.set_up_sentry(given.get("SENTRY_EVENT_LEVEL"))

if given.get("IMPORTS_TASKS"):  # Importing it registers Django's check of the backends.
    import django.tasks  # noqa: F401
