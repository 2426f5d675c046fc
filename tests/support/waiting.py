"""Waiting for a condition, in the time of the running event loop: virtual or real."""

import asyncio

from streamkeep_common.errors import StreamkeepError

DEADLINE_S = 150.0
"""Ends a wait, or a whole test with real processes, that hangs. A heavily loaded machine stays within it."""


async def until(condition, within_s=30.0):
    """Returns the seconds that it took. TimeoutError if it does not come true."""
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    async with asyncio.timeout(within_s):
        while not condition():
            await asyncio.sleep(0.01)
    return loop.time() - began_s


def growing_timeouts(first_s, last_s=30.0):
    """Yield doubling timeouts, for a call that must time out but has to make some progress first.

    No fixed timeout is both short and long enough on a busy machine. The caller leaves the loop as soon as
    one attempt got far enough; AssertionError if none did.
    """
    timeout_s = first_s
    while timeout_s <= last_s:
        yield timeout_s
        timeout_s *= 2
    raise AssertionError(f"no timeout up to {last_s:g} s gave the expected result")


async def eventually(check, within_s=DEADLINE_S):
    """Await `check()` until it neither fails an assertion nor misses something that does not exist yet.

    Returns its result, or raises its last error after `within_s`.
    """
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + within_s
    while True:
        try:
            return await check()
        except (AssertionError, LookupError, StreamkeepError):
            if loop.time() > deadline_s:
                raise
        await asyncio.sleep(0.2)
