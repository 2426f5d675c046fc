"""The event loop on which `map_async` calls the user's coroutines, in the thread that processes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any


class AsyncCalls:
    """The loop is made at the first call, and runs only during calls."""

    def __init__(self) -> None:
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)

    def map(
        self, function: Callable[[Any], Awaitable[Any]], values: Sequence[Any], concurrency: int
    ) -> tuple[list[Any], dict[int, Exception]]:
        """The results in the order of the values, and the errors by index."""
        results: list[Any] = [None] * len(values)
        errors: dict[int, Exception] = {}
        remaining = enumerate(values)

        async def work() -> None:
            for index, value in remaining:
                try:
                    results[index] = await function(value)
                except Exception as error:
                    errors[index] = error
                except asyncio.CancelledError:
                    if (task := asyncio.current_task()) is not None and task.cancelling():
                        raise
                    errors[index] = RuntimeError("the function awaited something that was cancelled")

        async def work_together() -> None:
            await asyncio.gather(*(work() for _ in range(min(concurrency, len(values)))))

        self._runner.run(work_together())
        return results, errors

    def close(self) -> None:
        self._runner.close()
