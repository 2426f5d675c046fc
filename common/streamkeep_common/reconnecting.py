"""Support for long-lived streams that reconnect: backoff, deduplicated logging and an idle timeout."""

from __future__ import annotations

import logging
import random
from typing import Protocol, TypeVar

from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import RpcError, Status
from streamkeep_common.seams.running_time import RunningTimeout

R_co = TypeVar("R_co", covariant=True)


class Reconnecting:
    """Backs off between attempts to reconnect one stream, and logs why it ended, without repetition.

    `name` identifies the stream in the log. Use it like this:

        while True:
            why = ...  # open and use the stream; call `proven` once it works
            reconnecting.ended(why)
            await reconnecting.wait()
    """

    def __init__(
        self, name: str, policy: RetryPolicy, *, clock: Clock, rng: random.Random, logger: logging.Logger
    ) -> None:
        self.name = name
        self._clock = clock
        self._backoff = Backoff(policy, rng)
        self._logger = logger
        self._logged_reason: str | Status = ""

    def proven(self) -> None:
        """Record that the stream works, so that the backoff starts over and the next failure is logged."""
        self._backoff.reset()
        self._logged_reason = ""

    def ended(self, why: object) -> None:
        """Log why the stream ended or could not be opened, unless the last failure had the same reason."""
        if (reason := reason_of(why)) != self._logged_reason:
            self._logged_reason = reason
            self._logger.info("%s ended: %s", self.name, why)

    async def wait(self) -> None:
        """Wait until it is time to reconnect."""
        await self._clock.sleep(self._backoff.next_wait_s())


def reason_of(why: object) -> str | Status:
    """Return a key for recognizing repeated failures. All unreachable-server errors share one key."""
    is_unreachable = isinstance(why, RpcError) and why.status in (
        Status.UNAVAILABLE,
        Status.DEADLINE_EXCEEDED,
    )
    return Status.UNAVAILABLE if is_unreachable else str(why)


class Readable(Protocol[R_co]):
    """The receiving half of a stream."""

    async def receive(self) -> R_co | None: ...


async def receive_within(stream: Readable[R_co], silence_s: float, peer: str) -> R_co | None:
    """Return the next message, or None at the end of the stream.

    Raises RpcError if `peer` sends nothing for `silence_s`; this detects a hung peer, whose connections stay
    open. Time during which this process is itself stalled does not count.
    """
    try:
        async with RunningTimeout(silence_s):
            return await stream.receive()
    except TimeoutError:
        raise RpcError(Status.UNAVAILABLE, f"{peer} sent nothing for {silence_s} s") from None
