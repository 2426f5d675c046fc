"""Keeps a server from starting with more access than its operator has stated. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.loopback import is_on_loopback
from streamkeep_common.settings.listeners import ListenerSettings
from streamkeep_common.settings.table import SettingsTable


def check_access_is_stated(
    table: SettingsTable, listeners: Iterable[ListenerSettings], stated: Collection[str]
) -> None:
    """Raise InvalidSettingError if a default would give strangers, or everyone with a login, full access.

    `stated` names the settings that the operator has given. A record port needs no check of its own, because
    it has the host and the authentication of its listener.
    """
    for each in listeners:
        if fault := _fault(table, each, stated):
            raise InvalidSettingError(f"listener {each.name} of the {table.scope}: {fault}")


def _fault(table: SettingsTable, listener: ListenerSettings, stated: Collection[str]) -> str | None:
    requires_logins = "anonymous" not in listener.mechanisms
    if requires_logins and "authorizer" not in stated:
        return (
            "it requires logins, so authorizer must be stated. Set authorizer=acl to enforce ACLs, or "
            f"authorizer=off to let everyone who logs in do everything. {_ways_to_set(table, 'authorizer')}"
        )
    is_stated = "authentication" in stated or f"listeners.{listener.name}.authentication" in stated
    if not (is_stated or is_on_loopback(listener.listen)):
        return (
            f"{listener.listen} is not a loopback address, and anyone who reaches it could read and delete "
            "every topic. Require logins, with TLS and authentication=certificate,scram (see "
            "docs/operations/security.md), or set authentication=anonymous to admit anyone. "
            f"{_ways_to_set(table, 'authentication')}"
        )
    return None


def _ways_to_set(table: SettingsTable, name: str) -> str:
    return f"Use {table[name].flag}, {table[name].environment}, or [{table.scope}] in the settings file"
