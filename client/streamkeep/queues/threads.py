"""The threads in which a queue consumer runs plain-function handlers, and waits for blocking futures."""

from __future__ import annotations

import asyncio
import contextvars
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any

Handler = Callable[[Any], object]
_Work = Callable[[], object]
_ThreadOutcome = tuple[object, BaseException | None]


class HandlerThread:
    """A thread that runs one blocking function at a time, such as a job's handler. It is a daemon thread, so
    a stuck handler cannot keep the process alive.
    """

    def __init__(self) -> None:
        self.call: asyncio.Future[_ThreadOutcome] | None = None
        self._loop = asyncio.get_running_loop()
        self._calls: SimpleQueue[tuple[_Work, asyncio.Future[_ThreadOutcome]] | None] = SimpleQueue()
        run = partial(contextvars.copy_context().run, self._serve)
        threading.Thread(target=run, name="streamkeep-handler", daemon=True).start()

    async def run(self, function: _Work) -> object:
        """Run `function` in this thread and return its result. Cancellation does not stop the function; to
        wait until it has really finished, await the future `self.call`.
        """
        self.call = self._loop.create_future()
        self._calls.put((function, self.call))
        result, error = await asyncio.shield(self.call)
        if isinstance(error, Exception):
            raise error
        if error is not None:  # SystemExit would stop the event loop.
            raise RuntimeError(f"the handler raised {error!r}") from error
        return result

    def close(self) -> None:
        self._calls.put(None)

    def _serve(self) -> None:
        while (call := self._calls.get()) is not None:
            outcome: _ThreadOutcome
            try:
                outcome = call[0](), None
            except BaseException as error:
                outcome = None, error
            with suppress(RuntimeError):  # The loop has been closed, and the job released.
                self._loop.call_soon_threadsafe(call[1].set_result, outcome)
