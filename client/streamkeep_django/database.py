"""Chooses the one database for the outbox and the results, and the transaction that a task belongs to."""

from __future__ import annotations

from functools import cache

from django.apps import apps
from django.core.signals import setting_changed
from django.db import DEFAULT_DB_ALIAS, connections, router
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import TransactionManagementError

APP = "streamkeep_django"
RESULTS_APP = "streamkeep_django.results"
"""Their models are imported only where they are installed, because Django refuses them otherwise."""


def stores_results() -> bool:
    return bool(apps.apps_ready and apps.is_installed(RESULTS_APP))


def is_configured(alias: str) -> bool:
    return bool(connections.settings[alias]["ENGINE"] != "django.db.backends.dummy")


def has_database() -> bool:
    return any(map(is_configured, connections))


@cache
def task_database() -> str:
    """Return the alias of the database for tasks. The outbox follows the results, to be committed with them.

    The routers are asked only once. If they chose for each tenant, no sender would find a tenant's entries.
    """
    if stores_results():
        return str(router.db_for_write(apps.get_model("streamkeep_results.StoredResult")))
    if apps.is_installed(APP):
        return str(router.db_for_write(apps.get_model("streamkeep_django.OutboxEntry")))
    return str(DEFAULT_DB_ALIAS)


def make_writers_wait(alias: str) -> None:
    """Have SQLite's transactions take their lock at the start, unless the project has chosen a mode.

    Otherwise one that reads before it writes fails at once with "database is locked" while a sender writes.
    """
    if connections[alias].vendor == "sqlite":
        connections.settings[alias]["OPTIONS"].setdefault("transaction_mode", "IMMEDIATE")


def is_in_transaction(alias: str) -> bool:
    return _depth(connections[alias]) > 0


def refuse_other_transactions() -> None:
    """Raise if this thread has a transaction whose rollback would not take a task back."""
    own = connections[task_database()]
    for other in connections.all(initialized_only=True):
        if other is not own and _depth(other) > _shared_depth(own, other):
            raise TransactionManagementError(
                f"cannot enqueue a task in a transaction of the database {other.alias!r}, because tasks are "
                f"committed in {own.alias!r}, and would run after a rollback. Route the labels "
                f"'streamkeep_django' and 'streamkeep_results' to {other.alias!r}, or enqueue after the "
                f"commit, with transaction.on_commit(..., using={other.alias!r})"
            )


def _depth(connection: BaseDatabaseWrapper) -> int:
    """Count the nested transactions, except a TestCase's, as Django does for `atomic(durable=True)`."""
    if connection.in_atomic_block:
        return sum(not each._from_testcase for each in connection.atomic_blocks)
    return int(connection.connection is not None and not connection.autocommit)


def _shared_depth(own: BaseDatabaseWrapper, other: BaseDatabaseWrapper) -> int:
    """ATOMIC_REQUESTS opens a transaction in each database, and a view's error rolls back all of them."""
    return int(_depth(own) > 0 and all(each.settings_dict["ATOMIC_REQUESTS"] for each in (own, other)))


def _on_setting_changed(*, setting: str, **_: object) -> None:
    if setting in ("DATABASE_ROUTERS", "INSTALLED_APPS"):
        task_database.cache_clear()


setting_changed.connect(_on_setting_changed)
