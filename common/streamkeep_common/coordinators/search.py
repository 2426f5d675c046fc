"""Hedged requests: a request is sent to one coordinator after another until one answers it.

The next coordinator is tried as soon as the previous one fails or has not responded for HEDGE_DELAY_S. A late
response still counts, because that coordinator may only be slow. A redirect to the active coordinator is
followed immediately. When all have failed, they are tried again after a backoff. A dead, hung or wrong
address therefore costs little, and no coordinator has two copies of the request in flight.

The caller supplies the request and classifies errors. The request must be idempotent, because several
coordinators may receive it.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, Generic, TypeVar

from streamkeep_common.coordinators.addresses import CoordinatorAddresses, Round
from streamkeep_common.errors import (
    NotActiveError,
    ShuttingDownError,
    StreamkeepError,
    TimedOutError,
    UnavailableError,
)
from streamkeep_common.minimum_level import UPGRADE_STEP
from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.failures import NO_LOOKUP
from streamkeep_common.tasks import cancel_and_wait, start_task

T = TypeVar("T")

HEDGE_DELAY_S = 0.3
"""After this long without a response, the next coordinator is tried too. It is far longer than a normal
response and far shorter than an election (0.6 to 1.2 s), so no client is still waiting for a hung
coordinator when an election ends.
"""


_GONE = (UnavailableError, TimedOutError, ShuttingDownError)
_NOTHING = TimedOutError()

_MIN_WAIT_S = 0.001
"""The shortest time to wait. A shorter one may be lost to rounding when it is added to the clock's time."""


class Verdict(Enum):
    """How to proceed with a request after one coordinator has returned an error for it."""

    LATER = auto()
    """Try other coordinators, and try this one again later, because its error may be temporary."""
    ELSEWHERE = auto()
    """Try other coordinators, but not this one again, because it will never serve the request."""
    FINAL = auto()
    """Try no other coordinator, and raise the error to the caller."""


@dataclass(slots=True)
class _Attempt(Generic[T]):
    address: str
    task: asyncio.Future[T]
    late_at_s: float
    is_late: bool = False


class Search(Generic[T]):
    """Sends one request to one coordinator after another, until one of them handles it.

    If a coordinator is slow, the next one is tried while the first attempt continues. `failures` holds the
    latest error of each address that failed.
    """

    def __init__(
        self,
        addresses: CoordinatorAddresses,
        ask: Callable[[str], Coroutine[Any, Any, T]],
        *,
        judge: Callable[[StreamkeepError], Verdict],
        active_first: bool,
        clock: Clock,
        rng: random.Random,
        pace: RetryPolicy,
        is_fallback: Callable[[T], bool] = lambda _: False,
        discard: Callable[[T], Awaitable[None]] | None = None,
    ) -> None:
        """Prepare the request. `ask` sends it to one address, and `judge` classifies the errors.

        `pace` sets the backoff after all coordinators have failed. A response for which `is_fallback` is true
        is a last resort: it is used only if no other coordinator gives a better one. Responses that are still
        unprocessed when the search ends are passed to `discard`.
        """
        self.failures: dict[str, StreamkeepError] = {}
        self._addresses = addresses
        self._ask = ask
        self._judge = judge
        self._active_first = active_first
        self._clock = clock
        self._is_fallback = is_fallback
        self._discard = discard
        self._backoff = Backoff(pace, rng)
        self._attempts: list[_Attempt[T]] = []
        self._round = Round(addresses.in_order(active_first=active_first), being_asked=())
        self._next_round_s: float | None = None
        self._fallback: list[T] = []

    async def run(self, *, timeout_s: float = float("inf")) -> T:
        """Try the coordinators until one handles the request, and return its response.

        An error that `judge` classifies as final is raised immediately. If no coordinator can ever handle the
        request, the latest error is raised. Raises TimeoutError after `timeout_s`.
        """
        deadline_s = self._clock.monotonic() + timeout_s
        try:
            while True:
                now_s = self._clock.monotonic()
                if found := self._collect() or self._ask_next(now_s):
                    return found[0]
                if now_s >= deadline_s:
                    return self._fallback_or_timeout()
                wait_s = min(self._next_action_s(), deadline_s) - now_s
                await self._wait_for_answer(max(wait_s, _MIN_WAIT_S))
        finally:
            await self._cancel_attempts()

    def _fallback_or_timeout(self) -> T:
        if not self._fallback:
            raise TimeoutError
        return self._fallback[0]

    # --- handling responses ---

    def _collect(self) -> list[T]:
        """Process the coordinators' responses and errors that have arrived.

        Return the first successful response as a one-item list, or an empty list if there is none yet.
        """
        for attempt in [attempt for attempt in self._attempts if attempt.task.done()]:
            error = attempt.task.exception()
            if isinstance(error, StreamkeepError):
                self._attempts.remove(attempt)
                self._refused(attempt.address, error)
                continue
            answer = attempt.task.result()
            self._attempts.remove(attempt)
            self.failures.pop(attempt.address, None)
            if self._is_fallback(answer):
                self._addresses.answered(attempt.address)
                self._fallback = [answer]
                continue
            self._addresses.served(attempt.address, as_active=self._active_first)
            return [answer]
        return []

    def _refused(self, address: str, error: StreamkeepError) -> None:
        if self._judge(error) is Verdict.FINAL:
            self._addresses.answered(address)
            raise error
        self._note(address, error)
        if isinstance(error, NotActiveError):
            self._addresses.redirected(address, error.active_address)
            if self._round.redirect(error.active_address):
                self._begin(error.active_address)
        elif isinstance(error, _GONE) or self._judge(error) is Verdict.ELSEWHERE:
            self._addresses.failed(address)
        else:
            self._addresses.answered(address)

    def _note(self, address: str, error: StreamkeepError) -> None:
        self.failures.pop(address, None)
        self.failures[address] = error

    # --- sending requests ---

    def _ask_next(self, now_s: float) -> list[T]:
        """Send the request to the next coordinator, unless an earlier attempt may still be answered soon.

        If all coordinators have been tried and one gave a last-resort response, return that response as a
        one-item list. Otherwise return an empty list.
        """
        while not self._is_waiting(now_s):
            address = self._round.next()
            if address is None:
                # All coordinators were tried, so use a last-resort response if there was one.
                return self._fallback or self._end_round(now_s)
            self._begin(address)
        return []

    def _is_waiting(self, now_s: float) -> bool:
        """Return whether a coordinator still has time to respond before the next one is tried.

        A coordinator that has not responded within HEDGE_DELAY_S is marked as failed.
        """
        for attempt in self._attempts:
            if now_s >= attempt.late_at_s and not attempt.is_late:
                attempt.is_late = True
                self._addresses.failed(attempt.address)
                # Do not overwrite an earlier error that says more than a timeout does.
                earlier = self.failures.get(attempt.address, _NOTHING)
                is_telling = NO_LOOKUP in earlier.message or UPGRADE_STEP in earlier.message
                if isinstance(earlier, _GONE) and not is_telling:
                    silence = TimedOutError(f"the coordinator at {attempt.address} is not responding")
                    self._note(attempt.address, silence)
        return any(not attempt.is_late for attempt in self._attempts)

    def _end_round(self, now_s: float) -> list[T]:
        hopeless = all(self._judge(error) is Verdict.ELSEWHERE for error in self.failures.values())
        if hopeless and not self._attempts:
            raise next(reversed(self.failures.values()))
        if self._next_round_s is None:
            self._next_round_s = now_s + self._backoff.next_wait_s()
        elif now_s >= self._next_round_s:
            self._next_round_s = None
            order = self._addresses.in_order(active_first=self._active_first)
            self._round = Round(order, being_asked=[attempt.address for attempt in self._attempts])
        return []

    def _begin(self, address: str) -> None:
        """Send the request to the coordinator at this address, in a background task.

        The attempt normally gets a head start of HEDGE_DELAY_S before another coordinator is asked too. It
        gets none if the previous request to this address failed.
        """
        delay_s = 0.0 if self._addresses.has_failed(address) else HEDGE_DELAY_S
        task = start_task(self._ask(address))
        self._attempts.append(_Attempt(address, task, self._clock.monotonic() + delay_s))

    # --- waiting ---

    def _next_action_s(self) -> float:
        """Return the time at which to try another coordinator if no response arrives first."""
        delay_s = [attempt.late_at_s for attempt in self._attempts if not attempt.is_late]
        if delay_s:
            return min(delay_s)
        return self._clock.monotonic() if self._next_round_s is None else self._next_round_s

    async def _wait_for_answer(self, wait_s: float) -> None:
        if self._attempts:
            tasks = [attempt.task for attempt in self._attempts]
            await asyncio.wait(tasks, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
        else:
            await self._clock.sleep(wait_s)

    async def _cancel_attempts(self) -> None:
        tasks = [attempt.task for attempt in self._attempts]
        self._attempts.clear()
        for outcome in await cancel_and_wait(*tasks):
            if self._discard is not None and not isinstance(outcome, BaseException):
                await self._discard(outcome)
