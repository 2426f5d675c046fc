"""Names the application, since a project may have one called `results` itself."""

from django.apps import AppConfig


class ResultsConfig(AppConfig):
    name = "streamkeep_django.results"
    label = "streamkeep_results"
    verbose_name = "Streamkeep"
