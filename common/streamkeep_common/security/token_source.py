"""Gets a client's bearer tokens from the user's function or file, which may be slow, fail or hang."""

from __future__ import annotations

import asyncio
import base64
import json
import math
import random
from typing import Final

from streamkeep_common.client_log import get_logger
from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_common.seams import Clock, RpcError, Status
from streamkeep_common.security.credentials import Token, UnusableSecretError
from streamkeep_common.security.renewal import renewal_wait_s
from streamkeep_common.tasks import start_task

MIN_HEDGE_DELAY_S: Final = 1.0
MAX_HEDGE_DELAY_S: Final = 10.0
"""The longest that a token request may take before a second request is started alongside it."""
REQUEST_TIMEOUT_S: Final = 60.0
RETRY: Final = RetryPolicy(first_wait_ms=100, max_wait_ms=2_000)

_PROGRAMMING_ERRORS: Final = (
    UnusableSecretError,
    AttributeError,
    ImportError,
    KeyError,
    NameError,
    TypeError,
)
"""The errors that indicate a programming mistake, and are not retried if no token was ever obtained."""

_logger = get_logger(__name__)


class TokenSource:
    """Obtains and caches the token that all channels of a client share. Its methods raise RpcError."""

    def __init__(self, token: Token, clock: Clock) -> None:
        self.latest = ""
        self._token = token
        self._clock = clock
        self._is_fixed = isinstance(token.token, str) and not token.file
        self._clock_error_s = 0.0
        """The estimated seconds by which this machine's clock is ahead of the token provider's clock."""
        self._confirmed_error_s = 0.0
        """The clock skew from the token provider, as estimated from the last token that a server accepted."""
        self._due_s = -math.inf
        self._asking = asyncio.Lock()
        self._requests: set[asyncio.Task[str | Exception]] = set()
        self._failure: RpcError | None = None
        self._backoff = Backoff(RETRY, random.SystemRandom())
        self._retry_s = -math.inf

    def remaining_s(self, token: str) -> float:
        """Return the seconds until the token expires, or infinity if it has no expiry.

        A token configured as a fixed string also gives infinity, because there is no renewal to schedule.
        """
        if self._is_fixed:
            return math.inf
        return _lifetime_s(token)[1] - (self._clock.now_ms() / 1_000 - self._clock_error_s)

    def accepted(self, token: str) -> None:
        if token == self.latest:
            self._confirmed_error_s = self._clock_error_s

    def refused(self, token: str) -> None:
        """Record that a server rejected the token, so that the next renewal requests a new one."""
        if token == self.latest:
            # Also discard the clock skew that was estimated from this token's timestamps.
            self._due_s, self._clock_error_s = -math.inf, self._confirmed_error_s

    async def refreshed(self) -> str:
        """Return the latest bearer token, first requesting a new one if it is time to renew it."""
        async with self._asking:
            try:
                if self._clock.monotonic() >= self._due_s:
                    await self._ask()
            except asyncio.CancelledError:  # The channel is being closed.
                self._cancel_requests()
                raise
            return self.latest

    async def successor_of(self, token: str) -> str:
        """Return a replacement for `token`, requesting one unless another caller has already obtained it."""
        async with self._asking:
            if self.latest == token:
                await self._ask()
            return self.latest

    async def _ask(self) -> None:
        if self._failure is not None and self._clock.monotonic() < self._retry_s:
            raise RpcError(self._failure.status, self._failure.detail)
        outcome = await self._first_answer()
        if isinstance(outcome, Exception):
            raise self._failed(outcome) from outcome
        self._failure = None
        self._backoff.reset()
        if outcome != self.latest:
            self._note_clock_error(outcome)
        self.latest = outcome
        # Make the renewal due just before the channels' renewal timers fire, so that they get a new token.
        self._due_s = self._clock.monotonic() + 0.9 * renewal_wait_s(self.remaining_s(outcome))

    async def _first_answer(self) -> str | Exception:
        """Wait for the first pending token request to finish, and return its token or error.

        A request is started if none is pending. If none finishes in time, another is started alongside and a
        TimeoutError is returned. A caller that gives up leaves its request running for the next caller.
        Otherwise a token function that is slower than the callers' timeout could never deliver a token.
        """
        self._requests = {each for each in self._requests if not each.done() or self._is_current(each)}
        if not self._requests:
            self._start_request()
        done, _ = await asyncio.wait(
            self._requests, timeout=self._hedge_delay_s(), return_when=asyncio.FIRST_COMPLETED
        )
        outcomes = [each.result() for each in done if not each.cancelled()]
        self._requests -= done
        if token := next((each for each in outcomes if isinstance(each, str)), None):
            self._cancel_requests()
            return token
        if not done:
            self._start_request()
        return (
            outcomes[0]
            if outcomes
            else TimeoutError("the application's token function did not return in time")
        )

    def _start_request(self) -> None:
        self._requests.add(start_task(self._request(), name="streamkeep-token"))

    async def _request(self) -> str | Exception:
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                return await self._token.read()
        except Exception as error:  # The user's function may raise anything; `_ask` reports it.
            return error

    def _is_current(self, finished: asyncio.Task[str | Exception]) -> bool:
        outcome = None if finished.cancelled() else finished.result()
        return isinstance(outcome, str) and self.remaining_s(outcome) > 0

    def _cancel_requests(self) -> None:
        while self._requests:
            self._requests.pop().cancel()

    def _hedge_delay_s(self) -> float:
        remaining_s = self.remaining_s(self.latest)
        if remaining_s <= 0:
            return MAX_HEDGE_DELAY_S
        return min(max(remaining_s / 2, MIN_HEDGE_DELAY_S), MAX_HEDGE_DELAY_S)

    def _failed(self, error: Exception) -> RpcError:
        is_programming_error = not self.latest and isinstance(error, _PROGRAMMING_ERRORS)
        reason = str(error) if isinstance(error, UnusableSecretError) else f"{type(error).__name__}: {error}"
        if self._failure is None and not is_programming_error:
            _logger.warning("cannot get a token, will retry: %s", reason)
        self._failure = RpcError(
            Status.UNAUTHENTICATED if is_programming_error else Status.UNAVAILABLE, f"no token: {reason}"
        )
        self._retry_s = self._clock.monotonic() + self._backoff.next_wait_s()
        return self._failure

    def _note_clock_error(self, token: str) -> None:
        """Estimate the offset between the local clock and the provider's from a newly received token.

        If the token appears to be expired or from the future, it is assumed to have been issued just now.
        """
        issued_s, expires_s = _lifetime_s(token)
        now_s = self._clock.now_ms() / 1_000
        is_plausible = issued_s <= now_s < expires_s or math.isinf(issued_s)
        self._clock_error_s = 0.0 if is_plausible else now_s - issued_s


def _lifetime_s(token: str) -> tuple[float, float]:
    """Return the start and end of the token's lifetime, in seconds since 1970.

    These are its `iat` and `exp` claims, unverified. They default to -inf and inf.
    """
    try:
        claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
        return float(claims.get("iat", -math.inf)), float(claims.get("exp", math.inf))
    except (ArithmeticError, AttributeError, IndexError, RecursionError, TypeError, ValueError):
        return -math.inf, math.inf
