"""Decides whether a client whose login was refused waits for its password file. This module performs no I/O.

A refused login does not say why, since that would reveal which users exist. The client therefore presents
its earlier sessions, and the servers that issued them tell it what has become of its user.
"""

from __future__ import annotations

from collections.abc import Collection
from enum import Enum
from typing import Final

LATE_PASSWORD_S: Final = 120.0
"""How long a password file may differ from the cluster. Kubernetes updates a mounted secret in that time."""
LONGEST_PAUSE_S: Final = 5.0
"""The longest time for which a refused password is not tried again. Each try is audited as a failed login."""


class SessionFate(Enum):
    """What has become of a session. The value is the reason with which a server refuses it."""

    VALID = ""
    PASSWORD_CHANGED = "the password has changed since this session began: log in again"  # noqa: S105
    USER_REMOVED = "the user of this session was removed: log in again"
    UNKNOWN = "the session is invalid or has expired: log in again"

    @classmethod
    def of(cls, reason: str) -> SessionFate:
        return next((each for each in cls if reason and each.value == reason), cls.UNKNOWN)


class PasswordWait:
    """One client's wait for its password file and the cluster to agree, whichever of them changed first."""

    def __init__(self) -> None:
        self._since_s: float | None = None
        self._refused = ""
        self._next_try_s = 0.0

    def is_worth_trying(self, password: str, now_s: float) -> bool:
        return password != self._refused or now_s >= self._next_try_s

    def accepted(self) -> None:
        self._since_s, self._refused = None, ""

    def refused(self, password: str, fates: Collection[SessionFate], now_s: float) -> bool:
        """Note a refused login, and return whether to keep waiting. `fates` are those of earlier sessions.

        A session is still valid if the file has changed first, or if its server has yet to learn of the
        change. A wait that has begun outlasts restarts, after which no server knows the sessions.
        """
        self._refused = ""
        if SessionFate.USER_REMOVED in fates:
            self._since_s = None
        elif self._since_s is None and any(each is not SessionFate.UNKNOWN for each in fates):
            self._since_s = now_s
        if self._since_s is None or (waited_s := now_s - self._since_s) >= LATE_PASSWORD_S:
            return False
        self._refused = password
        self._next_try_s = now_s + min(waited_s / 2, LONGEST_PAUSE_S, LATE_PASSWORD_S - waited_s)
        return True
