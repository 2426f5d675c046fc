"""Helpers for the calls that a broker retries until the active coordinator (controller) accepts them."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Protocol, TypeVar

from google.protobuf.message import Message

from streamkeep_common.errors import UnavailableError
from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_common.seams import Clock, UnaryMethod
from streamkeep_common.tasks import AutoResetEvent, cancel_and_wait, run_watched

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)

CALL_TIMEOUT_S = 1.5
"""The timeout of one call. A coordinator that takes longer to respond is assumed to be no longer active."""

RETRY = RetryPolicy(first_wait_ms=50, max_wait_ms=500)
"""The backoff between failed calls to the coordinator. The calls are retried without a time limit."""

MAX_PARTITIONS_PER_CALL = 1_000
"""The most partitions in one call to the coordinator. The remaining ones are sent in the next call."""


class ActiveCoordinator(Protocol):
    """A broker's connection to the active coordinator, which corresponds to Kafka's active controller."""

    @property
    def is_open(self) -> bool:
        """Whether the broker has a session with the active coordinator."""
        ...

    @property
    def broker_epoch(self) -> int:
        """The epoch of this broker's registration."""
        ...

    async def call(self, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float) -> R:
        """Call the coordinator. If this raises StreamkeepError, the call may still have taken effect."""
        ...


class OfPartition(Protocol):
    """A per-partition item of a request or response."""

    @property
    def topic_id(self) -> bytes: ...

    @property
    def partition(self) -> int: ...


def check_answers(asked: Sequence[OfPartition], answered: Sequence[OfPartition]) -> None:
    """Raise UnavailableError unless the response lists the same partitions as the request, in order."""
    if [_key(each) for each in asked] != [_key(each) for each in answered]:
        raise UnavailableError("the coordinator's response does not match the request")


class CallLoop:
    """A background task that sends one kind of request, such as ISR changes, to the active coordinator.

    The task sleeps until it is woken, and backs off after a failed request.
    """

    def __init__(self, clock: Clock, rng: random.Random) -> None:
        self._clock = clock
        self._backoff = Backoff(RETRY, rng)
        self._wake_event = AutoResetEvent()
        self._task: asyncio.Task[None] | None = None

    def start(self, work: Coroutine[Any, Any, None], on_failure: Callable[[Exception], None]) -> None:
        """Run the coroutine `work` as the background task. `on_failure` is called if it fails."""
        self._task = run_watched(work, on_failure)

    async def stop(self) -> None:
        """Cancel the task. The outcome of a call in flight remains unknown."""
        await cancel_and_wait(self._task)

    def wake(self) -> None:
        """Wake the task, because it has a request to send or a new coordinator session has opened."""
        self._wake_event.set()

    async def wait(self, timeout_s: float | None = None) -> None:
        """Wait until woken, or for `timeout_s`."""
        await self._wake_event.wait(timeout_s)

    def succeeded(self) -> None:
        """Reset the backoff, because a call to the coordinator has succeeded."""
        self._backoff.reset()

    async def pause(self) -> None:
        """Back off after a failed call."""
        await self._clock.sleep(self._backoff.next_wait_s())


def _key(item: OfPartition) -> tuple[bytes, int]:
    return item.topic_id, item.partition
