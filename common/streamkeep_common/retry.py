"""Exponential backoff with jitter, within a time budget.

`Backoff` is for code that keeps a connection or stream alive; `call_with_retries` is for single calls. Both
take their random source and clock from the caller, so that a simulation is repeatable.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TypeVar

from streamkeep_common.errors import StreamkeepError
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import OUTAGE_AFTER_MS

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class RetryPolicy:
    """The backoff between attempts, and the total time allowed."""

    first_wait_ms: int = 50
    max_wait_ms: int = 1_000
    outage_wait_ms: int = 0
    """If set, the wait of a `Backoff` whose waits have added up to OUTAGE_AFTER_MS, to save CPU time."""
    budget_ms: int = 30_000
    """How long after the first attempt a retry may still begin. After that, the last error is raised."""

    def __post_init__(self) -> None:
        assert 0 < self.first_wait_ms <= self.max_wait_ms, "first_wait_ms must be from 1 to max_wait_ms"
        assert self.budget_ms >= 0, "budget_ms must not be negative"

    def wait_s(self, earlier_failures: int, rng: random.Random) -> float:
        """Return the seconds to wait after a failure, which double with each earlier one up to the maximum.

        The result is a random 50% to 100% of that value, so that clients that failed together do not retry
        together.
        """
        longest_ms = min(self.max_wait_ms, self.first_wait_ms << min(earlier_failures, 30))
        return longest_ms * rng.uniform(0.5, 1.0) / 1_000


class Backoff:
    """Counts consecutive failures, and gives the policy's delay after each."""

    def __init__(self, policy: RetryPolicy, rng: random.Random) -> None:
        self._policy = policy
        self._rng = rng
        self._waited_s = 0.0
        self._failures = 0

    def next_wait_s(self) -> float:
        """Count one more failure, and return the seconds to wait before the next attempt."""
        if self._policy.outage_wait_ms and self._waited_s * 1_000 >= OUTAGE_AFTER_MS:
            return self._policy.outage_wait_ms * self._rng.uniform(0.8, 1.0) / 1_000
        wait_s = self._policy.wait_s(self._failures, self._rng)
        self._failures += 1
        self._waited_s += wait_s
        return wait_s

    def reset(self) -> None:
        """Reset the backoff delay to its initial value, after a success."""
        self._failures, self._waited_s = 0, 0.0


def is_retriable(error: BaseException) -> bool:
    """Return whether the same request, unchanged, may succeed later."""
    return isinstance(error, StreamkeepError) and error.retriable


async def call_with_retries(
    call: Callable[[], Awaitable[T]],
    *,
    clock: Clock,
    rng: random.Random,
    policy: RetryPolicy,
    retriable: Callable[[BaseException], bool] = is_retriable,
) -> T:
    """Return the result of the first successful attempt, or raise the last error when the budget runs out.

    Errors that are not `retriable` are raised immediately. `call` must enforce its own timeout.
    """
    from tenacity import AsyncRetrying, RetryCallState, retry_if_exception  # lazy, to save 0.5 MiB

    backoff = Backoff(policy, rng)
    deadline = clock.monotonic() + policy.budget_ms / 1_000

    def would_pass_deadline(state: RetryCallState) -> bool:
        return clock.monotonic() + state.upcoming_sleep > deadline

    attempts = AsyncRetrying(
        sleep=clock.sleep,
        wait=lambda _: backoff.next_wait_s(),
        stop=would_pass_deadline,
        retry=retry_if_exception(retriable),
        reraise=True,
    )
    return await attempts(call)
