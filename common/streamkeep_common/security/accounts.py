"""The interface through which authentication reaches a server's users and audit log."""

from __future__ import annotations

from typing import Protocol

from streamkeep_common.image import ScramVerifier
from streamkeep_common.seams import CallInfo


class Accounts(Protocol):
    """What authentication needs from its server: looking up users, and writing to the audit log."""

    @property
    def is_loaded(self) -> bool:
        """Whether the server has loaded all users. It is False while the server is starting."""
        ...

    def verifier(self, user: str) -> ScramVerifier | None:
        """Return the user's SCRAM password verifier, or None if there is no such user."""
        ...

    def refused(self, info: CallInfo, path: str, user: str, reason: str) -> None:
        """Record a failed authentication in the audit log.

        `path` names the RPC, and is empty for a TLS handshake. `user` is the name that the caller claimed, if
        any.
        """
        ...

    def logged_in(self, info: CallInfo, path: str) -> None:
        """Record a successful authentication in the audit log."""
        ...
