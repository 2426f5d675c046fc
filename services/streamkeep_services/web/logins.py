"""Reads a caller's credentials from a header, and limits failed logins."""

from __future__ import annotations

import base64
from collections import Counter
from http import HTTPStatus

from streamkeep.security import Credentials, Password, Token
from streamkeep_common.seams import Clock
from streamkeep_services.web.refusals import RefusalError

UNAUTHENTICATED = ("", "none", "anonymous")
"""The mechanisms that WhoAmI reports when the cluster has not checked the caller."""
MAX_USER_LENGTH = 128
ATTEMPT_WINDOW_S = 60
MAX_ATTEMPTS_PER_SECRET = 5
MAX_ATTEMPTS_PER_USER = 5
MAX_ATTEMPTS_PER_ADDRESS = 30
MAX_ATTEMPTS = 600


def credentials_in(authorization: str) -> Credentials:
    """Parse an Authorization header. Raises RefusalError."""
    scheme, _, value = authorization.partition(" ")
    try:
        if scheme.lower() == "bearer" and value.strip() and value.isascii() and value.isprintable():
            return Token(value.strip())
        if scheme.lower() == "basic":
            user, _, password = base64.b64decode(value.strip(), validate=True).decode().partition(":")
            if password and 0 < len(user) <= MAX_USER_LENGTH:
                return Password(user, password)
    except ValueError:
        raise RefusalError(HTTPStatus.UNAUTHORIZED, "The Authorization header is malformed.") from None
    raise RefusalError(
        HTTPStatus.UNAUTHORIZED, "Give a user and password of the cluster (Basic), or a token (Bearer)."
    )


class LoginAttempts:
    """Limits the number of failed logins per minute: for each user, for each client address, and in total.

    Repeating a wrong secret is no new guess, so it counts only against that secret. A client with a stale
    password thus locks out nobody else.

    Without `expects_guesses`, every failure counts only against its secret. That is for a service behind an
    authenticating proxy, where one user's refused tokens must not keep out the new tokens of all others.
    """

    def __init__(self, clock: Clock, *, expects_guesses: bool = True) -> None:
        self._clock = clock
        self._expects_guesses = expects_guesses
        self._window_s = clock.monotonic()
        self._counts: Counter[tuple[str, str]] = Counter()

    def admit(self, user: str, address: str, digest: str = "") -> bool:
        """Return whether a login attempt is within the limits.

        `user` is empty for a login with a token, and `digest` identifies the credentials. An admitted attempt
        counts as failed until `succeeded` is called for it.
        """
        if self._clock.monotonic() - self._window_s >= ATTEMPT_WINDOW_S:
            self._window_s = self._clock.monotonic()
            self._counts.clear()
        limits = self._limits(user, address, digest, is_repeated=self._counts["secret", digest] > 0)
        if any(self._counts[key] >= limit for key, limit in limits.items()):
            return False
        self._counts.update(limits.keys())
        return True

    def succeeded(self, user: str, address: str, digest: str = "") -> None:
        limits = self._limits(user, address, digest, is_repeated=self._counts["secret", digest] > 1)
        self._counts -= Counter(limits.keys())

    def _limits(
        self, user: str, address: str, digest: str, *, is_repeated: bool
    ) -> dict[tuple[str, str], int]:
        limits = {("secret", digest): MAX_ATTEMPTS_PER_SECRET} if digest else {}
        if self._expects_guesses and not is_repeated:
            limits |= {("all", ""): MAX_ATTEMPTS, ("address", address): MAX_ATTEMPTS_PER_ADDRESS}
            limits |= {("user", user): MAX_ATTEMPTS_PER_USER} if user else {}
        return limits
