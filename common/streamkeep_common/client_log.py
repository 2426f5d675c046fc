"""The SDK's loggers, which keep the event loop thread of `streamkeep.blocking` from running log handlers.

That thread's log messages are handled on a background thread instead, to prevent a deadlock. An application's
log handler may produce its messages to a topic, and hold its lock while it waits for space in the producer's
buffer. Only the SDK's thread can free that space, so that thread must never wait for the handler's lock.
"""

from __future__ import annotations

import logging
import threading
import traceback
from queue import SimpleQueue

from streamkeep_common.platforms import queue_between_threads

THREAD_NAME = "streamkeep-logging"
_FLUSH_S = 1.0


class _Relay:
    """Hands one thread's log messages to a background thread, which runs the log handlers."""

    def __init__(self, from_thread: threading.Thread) -> None:
        self.from_thread = from_thread
        self._queue: SimpleQueue[tuple[ClientLogger, logging.LogRecord] | threading.Event] = (
            queue_between_threads()
        )
        threading.Thread(target=self._work, name=THREAD_NAME, daemon=True).start()

    def take(self, logger: ClientLogger, record: logging.LogRecord) -> None:
        self._queue.put((logger, record))

    def flush(self) -> None:
        """Wait briefly for the queued messages to be handled."""
        handed_on = threading.Event()
        self._queue.put(handed_on)
        handed_on.wait(_FLUSH_S)

    def _work(self) -> None:
        while True:
            item = self._queue.get()
            if isinstance(item, threading.Event):
                item.set()
                continue
            logger, record = item
            try:
                logger.handle_here(record)
            except Exception:  # a handler failed; the next message may still succeed
                traceback.print_exc()


_relay: _Relay | None = None


class ClientLogger(logging.Logger):
    """A logger that hands messages from the thread registered with `relay_from` to a background thread."""

    __slots__ = ()

    def handle(self, record: logging.LogRecord) -> None:
        if _relay is not None and threading.current_thread() is _relay.from_thread:
            _relay.take(self, record)
        else:
            self.handle_here(record)

    def handle_here(self, record: logging.LogRecord) -> None:
        """Run the log handlers for this log record on the calling thread, not on the background thread."""
        super().handle(record)


def get_logger(name: str) -> logging.Logger:
    """Return the logger for an SDK module: the result of `logging.getLogger`, made into a `ClientLogger`."""
    logger = logging.getLogger(name)
    made_as = type(logger)  # the application may have called `setLoggerClass`
    if not issubclass(made_as, ClientLogger):
        logger.__class__ = type("ClientLogger", (ClientLogger, made_as), {"__slots__": ()})
    return logger


def relay_from(thread: threading.Thread) -> None:
    """From now on, run the log handlers for this thread's messages on a background thread."""
    global _relay  # noqa: PLW0603 (process-wide state, like logging's own)
    _relay = _Relay(thread)
    get_logger("asyncio")  # asyncio logs on that thread too, such as lost connections


def relay_library(package: str) -> None:
    """Treat the loggers of an imported library, which logs on the SDK's thread, like the SDK's own."""
    for name in list(logging.root.manager.loggerDict):
        if name.partition(".")[0] == package:
            get_logger(name)


def flush() -> None:
    """Wait briefly for queued messages to reach the handlers, for example at interpreter exit."""
    if _relay is not None:
        _relay.flush()
