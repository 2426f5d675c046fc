"""Names the application, since a project may have one called `results` itself."""

from django.apps import AppConfig
from django.core.exceptions import ImproperlyConfigured

from streamkeep_django.database import APP, task_database


class ResultsConfig(AppConfig):
    name = "streamkeep_django.results"
    label = "streamkeep_results"
    verbose_name = "Streamkeep"

    def import_models(self) -> None:
        if not self.apps.is_installed(APP):
            raise ImproperlyConfigured(f"{self.name!r} needs {APP!r} in INSTALLED_APPS")
        super().import_models()

    def ready(self) -> None:
        task_database()  # So the routers are asked before a request can sway them.
