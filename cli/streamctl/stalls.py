"""Detects reads that have stopped making progress."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from streamctl.errors import CommandError, ExitCode
from streamkeep import ConsumedBatch, Consumer


class StalledError(CommandError):
    """No record arrives although more are available."""


async def next_batch(
    consumer: Consumer,
    batches: AsyncIterator[ConsumedBatch],
    timeout_s: float,
    *,
    option: str | None = "--timeout",
) -> ConsumedBatch | None:
    """Return the consumer's next batch, or None if `batches` has ended.

    Raises CommandError if no batch arrives for `timeout_s`. The timeout is extended while a quota throttles
    the consumer. `option` names the setting that raises it, if there is one.
    """
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def expire_unless_throttled(known_ms: int) -> None:
        nonlocal timer
        if (throttled_ms := consumer.metrics().throttled_ms) > known_ms:
            timer = loop.call_later(timeout_s, expire_unless_throttled, throttled_ms)
        else:
            scope.reschedule(loop.time())

    timer = loop.call_later(timeout_s, expire_unless_throttled, 0)
    try:
        async with asyncio.timeout(None) as scope:
            return await anext(batches, None)
    except TimeoutError:
        raise stalled(f"for {timeout_s:g} s", option) from None
    finally:
        timer.cancel()


def stalled(how_long: str, option: str | None) -> StalledError:
    """Return the error to raise when no record arrives although more are available.

    Without an error, the user could mistake the incomplete output for all of the data.
    """
    return StalledError(
        f"no record arrived {how_long} although more are available; check with `streamctl topic "
        f"describe` that every partition has a leader{f', or raise {option}' if option else ''}",
        ExitCode.UNAVAILABLE,
    )
