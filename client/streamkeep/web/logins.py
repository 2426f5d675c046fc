"""Verifies a visitor's credentials by logging in to the cluster with them, and limits failed logins."""

from __future__ import annotations

from collections import Counter
from contextlib import AsyncExitStack
from dataclasses import replace

from streamkeep.admin.admin import ClusterAdmin
from streamkeep.client import Client
from streamkeep.security import Credentials, Tls
from streamkeep_common.errors import UnsupportedFeatureError
from streamkeep_common.seams import Clock

UNAUTHENTICATED = ("", "none", "anonymous")
"""The mechanisms that WhoAmI reports when the cluster has not checked the caller."""
MAX_USER_LENGTH = 128
ATTEMPT_WINDOW_S = 60
MAX_ATTEMPTS_PER_USER = 5
MAX_ATTEMPTS_PER_ADDRESS = 30
MAX_ATTEMPTS = 600


def without_identity(tls: Tls) -> Tls:
    """Return TLS settings that trust the same CA, but never present the server's own client certificate."""
    return replace(tls, certificate_file=None, key_file=None)


async def logged_in(
    bootstrap: str, tls: Tls, credentials: Credentials, timeout_s: float
) -> tuple[Client, str]:
    """Return a client with a visitor's credentials, which the caller must close, and its principal.

    Raises AuthenticationFailedError if the cluster refuses them.
    """
    timeout_ms = round(timeout_s * 1_000)
    async with AsyncExitStack() as on_failure:
        client = Client(
            bootstrap, request_timeout_ms=timeout_ms, tls=without_identity(tls), credentials=credentials
        )
        await on_failure.enter_async_context(client)
        caller = await ClusterAdmin(client, request_timeout_ms=timeout_ms).who_am_i()
        if caller.mechanism not in ("scram", "oidc"):
            raise UnsupportedFeatureError(
                "cannot log in, because the cluster does not check passwords or tokens",
                advice="Enable the mechanism scram or oidc on the coordinators.",
            )
        on_failure.pop_all()
    return client, caller.principal


class LoginAttempts:
    """Limits the number of failed logins per minute: for each user, for each client address, and in total."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._window_s = clock.monotonic()
        self._counts: Counter[tuple[str, str]] = Counter()

    def admit(self, user: str, address: str) -> bool:
        """Return whether a login attempt is within the limits. `user` is empty for a login with a token.

        An admitted attempt counts as failed until `succeeded` is called for it.
        """
        if self._clock.monotonic() - self._window_s >= ATTEMPT_WINDOW_S:
            self._window_s = self._clock.monotonic()
            self._counts.clear()
        limits = self._limits(user, address)
        if any(self._counts[key] >= limit for key, limit in limits.items()):
            return False
        self._counts.update(limits.keys())
        return True

    def succeeded(self, user: str, address: str) -> None:
        self._counts -= Counter(self._limits(user, address).keys())

    def _limits(self, user: str, address: str) -> dict[tuple[str, str], int]:
        limits = {("all", ""): MAX_ATTEMPTS, ("address", address): MAX_ATTEMPTS_PER_ADDRESS}
        return limits | ({("user", user): MAX_ATTEMPTS_PER_USER} if user else {})
