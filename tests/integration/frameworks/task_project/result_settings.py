"""The project with stored results and an admin site, on SQLite unless DATABASE names another."""

from task_project import settings

TASKS, TIME_ZONE, USE_TZ = settings.TASKS, settings.TIME_ZONE, settings.USE_TZ
INSTALLED_APPS = [
    *(f"django.contrib.{each}" for each in ("admin", "auth", "contenttypes", "messages", "sessions")),
    *settings.INSTALLED_APPS,
    "streamkeep_django.results",
]
DATABASES = {
    "default": settings.given.get("DATABASE", {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"})
}
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
PROCESSORS = [
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": PROCESSORS},
    }
]
ROOT_URLCONF, SECRET_KEY, STATIC_URL, ALLOWED_HOSTS = (
    "task_project.result_urls",
    "for tests",
    "/static/",
    ["testserver"],
)
