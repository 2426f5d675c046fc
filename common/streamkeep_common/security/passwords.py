"""The server side of a password login, and the session tokens that it issues.

A session token has the form `expiry.user.signature`, so the server stores nothing per session. The first half
of the signature proves that the token was issued. The second depends on the user's stored password hash, so
removing the user or changing the password ends all of that user's sessions. The signing key is random, so a
token is valid only on the listener that issued it, and only until the server restarts.
"""

from __future__ import annotations

import hmac
import math
import re
import secrets
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, NoReturn
from urllib.parse import quote, unquote

from streamkeep_common.image import ScramVerifier
from streamkeep_common.seams import Clock, RpcError, ServerStream, Status
from streamkeep_common.security import scram
from streamkeep_common.security.accounts import Accounts
from streamkeep_common.security.identity import Identity, RefusedError, principal_of
from streamkeep_common.security.rotation import SessionFate
from streamkeep_common.security.scram import MAX_MESSAGE_CHARACTERS, ServerExchange
from streamkeep_proto.v1.authentication_pb2 import LoginRequest, LoginResponse

SESSION_MS: Final = 12 * 3_600_000
FAILURE_DELAY_S: Final = 0.2
"""The delay before a failed login is answered.

It slows down password guessing, and gives a newly created user time to propagate to this server.
"""

_SHA_512_HINT: Final = (
    ". A password that was stored without a verifier for SCRAM-SHA-512 must be set again before that works"
)
"""The hint added to every failed SCRAM-SHA-512 login.

Adding it to only some would reveal which users exist.
"""
_SESSION: Final = re.compile(r"(([0-9]{1,15})\.([!-~]+))\.([0-9a-f]{32})([0-9a-f]{32})")

LoginStream = ServerStream[LoginRequest, LoginResponse]


class Passwords:
    """Password authentication for one listener."""

    def __init__(self, accounts: Accounts, clock: Clock, cluster_id: Callable[[], str]) -> None:
        self._cluster_id = cluster_id
        self._accounts = accounts
        self._clock = clock
        self._key = secrets.token_bytes(32)

    async def log_in(self, stream: LoginStream) -> tuple[LoginResponse, Identity]:
        """Run the server side of a SCRAM login. Return the final response, still unsent, and the identity.

        Raises RefusedError or RpcError.
        """
        first = await _next_request(stream)
        exchange = self.begin(scram.MECHANISM, first.scram)
        tried, signature = exchange.verifier, await _challenge(stream, exchange)
        # Everyone who fails is challenged again, or the second challenge would reveal that a user exists.
        if signature is None and first.offers_sha_512:
            exchange = self.begin(scram.SHA_512, first.scram)
            signature = await _challenge(stream, exchange)
            if self._stored(scram.MECHANISM, exchange.user):
                signature = None
        if signature is None:
            await self._refuse(scram.MECHANISM, exchange.user, tried)
        expires_ms = self._clock.now_ms() + SESSION_MS
        session = self._session(exchange.user, exchange.verifier, expires_ms)
        identity = self._identity(exchange.mechanism, exchange.user, exchange.verifier, expires_ms)
        return LoginResponse(scram=signature, session=session), identity

    def begin(self, mechanism: str, client_first: str) -> ServerExchange:
        """Start a SCRAM exchange. Raises RefusedError or RpcError."""
        self._check_loaded()
        return ServerExchange(mechanism, client_first, partial(self._verifier, mechanism))

    async def finish(self, exchange: ServerExchange, client_final: str) -> tuple[str, Identity]:
        """Check the client's final SCRAM message, and return the server's reply and the user's identity.

        Raises RefusedError for a wrong password or unknown user, and RpcError if the user was changed during
        the login.
        """
        signature = exchange.verify(client_final)
        if signature is None:
            hint = _SHA_512_HINT if exchange.mechanism == scram.SHA_512 else ""
            await self._refuse(exchange.mechanism, exchange.user, exchange.verifier, hint)
        return signature, self._identity(exchange.mechanism, exchange.user, exchange.verifier)

    async def check(
        self, user: str, password: str, run_in_thread: Callable[[Callable[[], bool]], Awaitable[bool]]
    ) -> Identity:
        """Check a plain password, as in SASL/PLAIN, and return the user's identity.

        Raises RefusedError or RpcError.
        """
        self._check_loaded()
        mechanism, _ = self._credential(user)
        verifier = self._verifier(mechanism, user)
        if not await run_in_thread(partial(scram.is_password_of, verifier, password, mechanism)):
            await self._refuse(mechanism, user, verifier)
        return self._identity(mechanism, user, verifier)

    def identify(self, session: str) -> Identity:
        """Return the identity in a session token from an earlier login.

        Raises RefusedError if the token is invalid. Only the holder of a token that this listener has issued,
        and that has not expired, learns what has become of the user.
        """
        match = _SESSION.fullmatch(session)
        if match is None:
            raise RefusedError("the session token is malformed: log in again")
        claims, expires_ms, user = match[1], int(match[2]), unquote(match[3])
        if not hmac.compare_digest(match[4], self._proof_of_issue(claims)):
            raise RefusedError(SessionFate.UNKNOWN.value, user)
        mechanism, verifier = self._credential(user)
        if verifier is not None and hmac.compare_digest(match[5], self._proof_of_password(claims, verifier)):
            return self._identity(mechanism, user, verifier, expires_ms)
        fate = SessionFate.USER_REMOVED if verifier is None else SessionFate.PASSWORD_CHANGED
        raise RefusedError((fate if self._clock.now_ms() < expires_ms else SessionFate.UNKNOWN).value, user)

    def _check_loaded(self) -> None:
        if not self._accounts.is_loaded:
            raise RpcError(Status.UNAVAILABLE, "the server is starting and has not loaded its users yet")

    def _identity(
        self, mechanism: str, user: str, verifier: ScramVerifier, expires_ms: float = math.inf
    ) -> Identity:
        def revocation() -> str:
            is_current = self._stored(mechanism, user) == verifier
            return "" if is_current else f"user {user!r} was removed or has a new password"

        return Identity(principal_of(user), "scram", expires_ms, revocation)

    async def _refuse(self, mechanism: str, user: str, verifier: ScramVerifier, hint: str = "") -> NoReturn:
        await self._clock.sleep(FAILURE_DELAY_S)
        if self._verifier(mechanism, user) != verifier:
            raise RpcError(Status.UNAVAILABLE, "the user was changed during the login: try again")
        raise RefusedError(f"wrong password, or no user {user[:80]!r}{hint}", user)

    def _credential(self, user: str) -> tuple[str, ScramVerifier | None]:
        """Return the credential that counts as the user's password. Kafka's API can make the two differ."""
        verifier = self._accounts.verifier(user)
        stored = {} if verifier is None else verifier.by_mechanism()
        mechanism = next((each for each in scram.HASHES if each in stored), scram.MECHANISM)
        return mechanism, stored.get(mechanism)

    def _stored(self, mechanism: str, user: str) -> ScramVerifier | None:
        verifier = self._accounts.verifier(user)
        return None if verifier is None else verifier.by_mechanism().get(mechanism)

    def _verifier(self, mechanism: str, user: str) -> ScramVerifier:
        """Return the user's stored SCRAM credentials, or fake ones if there is no such user.

        The fake credentials make an unknown user look the same as a wrong password.
        """
        label = "salt" if mechanism == scram.MECHANISM else mechanism
        # Like a real salt, the fake one must be the same on every server and after a restart. It is derived
        # from the cluster id, which is 128 random bits that a server reveals only to accepted callers.
        salt = hmac.digest(self._cluster_id().encode(), f"{label} {user}".encode(), "sha256")
        key = self._sign(f"key {user}")
        return self._stored(mechanism, user) or ScramVerifier(salt, scram.ITERATIONS, key, key)

    def _session(self, user: str, verifier: ScramVerifier, expires_ms: int) -> str:
        claims = f"{expires_ms}.{quote(user)}"
        return f"{claims}.{self._proof_of_issue(claims)}{self._proof_of_password(claims, verifier)}"

    def _proof_of_issue(self, claims: str) -> str:
        return self._sign(f"issued {claims}")[:16].hex()

    def _proof_of_password(self, claims: str, verifier: ScramVerifier) -> str:
        return self._sign(f"session {claims} {verifier.stored_key.hex()}")[:16].hex()

    def _sign(self, text: str) -> bytes:
        return hmac.digest(self._key, text.encode(), "sha256")


async def _challenge(stream: LoginStream, exchange: ServerExchange) -> str | None:
    await stream.send(LoginResponse(scram=exchange.challenge))
    return exchange.verify((await _next_request(stream)).scram)


async def _next_request(stream: LoginStream) -> LoginRequest:
    request = await stream.receive()
    if request is None or len(request.scram) > MAX_MESSAGE_CHARACTERS:
        raise RefusedError(
            f"a login requires two SCRAM messages of at most {MAX_MESSAGE_CHARACTERS} characters"
        )
    return request
