"""Routers for a project with the databases `default` and `other`."""

import threading

current = threading.local()


class Tenants:
    def db_for_write(self, _model, **_):
        return getattr(current, "tenant", "default")


class ResultsApart:
    """It knows only the label of the results."""

    def db_for_write(self, model, **_):
        return "other" if model._meta.app_label == "streamkeep_results" else "default"

    def allow_migrate(self, alias, app_label, **_):
        return alias == ("other" if app_label == "streamkeep_results" else "default")
