"""The settings. The database is PostgreSQL if libpq's variable PGDATABASE is set, and otherwise SQLite."""

import os

TASKS = {
    "default": {
        "BACKEND": "streamkeep_django.TaskBackend",
        "OPTIONS": {"bootstrap": os.environ.get("STREAMKEEP_BOOTSTRAP", "localhost:7101")},
    }
}

if name := os.environ.get("PGDATABASE"):
    _database: dict[str, object] = {"ENGINE": "django.db.backends.postgresql", "NAME": name}
else:
    _database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}
# A worker keeps its connection between jobs, so it must notice when the database has dropped it.
DATABASES = {"default": _database | {"CONN_MAX_AGE": 600, "CONN_HEALTH_CHECKS": True}}

INSTALLED_APPS = ["examples.django_shop", "streamkeep_django", "streamkeep_django.results"]
ROOT_URLCONF = "examples.django_shop.web"
ALLOWED_HOSTS = ["localhost", "127.0.0.1"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
