"""The lifecycle of a server process: start, report readiness, serve, and shut down on a signal.

The same code runs both brokers and coordinators.
"""

from __future__ import annotations

import asyncio
import ctypes
import gc
import json
import logging
import os
import signal
import sys
import traceback
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NoReturn, Protocol, runtime_checkable

import uvloop

from streamkeep_common.errors import StreamkeepError
from streamkeep_common.platforms import raise_open_file_limit
from streamkeep_common.server.metrics import Metrics, MetricsEndpoint
from streamkeep_common.tasks import start_task

STOP_SLACK_S: Final = 1.0
"""How long a shutdown may overrun its timeout before the process exits without finishing it."""
SUPERVISED_VARIABLE: Final = "STREAMKEEP_SUPERVISED"
"""A supervisor sets this environment variable to 1. Its child then also stops when standard input ends."""

_M_ARENA_MAX: Final = -8  # from glibc's malloc.h

_logger = logging.getLogger(__name__)


class Component(Protocol):
    """A broker or a coordinator."""

    @property
    def address(self) -> str:
        """The host:port on which the server listens, once it has started."""
        ...

    async def start(self) -> None:
        """Start serving. Raises StreamkeepError or OSError with a reason for the operator."""
        ...

    async def stop(self) -> None:
        """Stop serving and shut down cleanly. May be called after a cancelled `start`."""
        ...


@runtime_checkable
class SlowToStop(Protocol):
    """A component whose shutdown grows with its data."""

    def extra_stop_s(self) -> float:
        """Return how much more time the shutdown needs now that its time has run out, or 0 to end it."""
        ...


OnFailure = Callable[[Exception], None]
Make = Callable[[OnFailure], Component]


def is_supervised() -> bool:
    return os.environ.get(SUPERVISED_VARIABLE) == "1"


def run(
    make: Make,
    *,
    role: str,
    node_id: int,
    metrics: Metrics,
    metrics_address: str | None,
    stop_timeout_s: float,
    debug: bool = False,
) -> NoReturn:
    """Run a component until SIGTERM or SIGINT, then exit with 0 after a clean shutdown or 1 on failure.

    `make` is called in the running event loop, with a callback through which the component reports a fatal
    error. After startup, one JSON line on stdout reports its address. Shutdown takes at most `stop_timeout_s`
    plus STOP_SLACK_S, unless a `SlowToStop` component asks for more; a second signal exits immediately. An
    expected failure is reported in one sentence on stderr, with a traceback only if `debug`.
    """
    raise_open_file_limit()  # Each connection and open segment needs a descriptor.
    _use_one_heap()
    life = _Lifecycle(role, node_id, stop_timeout_s + STOP_SLACK_S)
    code = 1
    try:
        stopped = uvloop.new_event_loop().run_until_complete(life.run(make, metrics, metrics_address))
        code = 0 if stopped else 1
    except (StreamkeepError, OSError) as error:
        _print_error(f"streamkeep {role} {node_id}: {_describe(error)}", with_traceback=debug)
    except Exception:
        _print_error(f"streamkeep {role} {node_id}: stopped by an unexpected error", with_traceback=True)
    # Not sys.exit: a thread that waits for a dead disk must not keep a stopped process from ending.
    logging.shutdown()
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError):
            stream.flush()
    os._exit(code)


class _Lifecycle:
    def __init__(self, role: str, node_id: int, stop_timeout_s: float) -> None:
        self._role = role
        self._node_id = node_id
        self._stop_timeout_s = stop_timeout_s
        self._signals = 0

    async def run(self, make: Make, metrics: Metrics, metrics_address: str | None) -> bool:
        """Run the server until it is stopped, and return whether its shutdown was clean and finished in time.

        Raises any startup error or fatal error.
        """
        loop = asyncio.get_running_loop()
        self._end: asyncio.Future[None] = loop.create_future()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_signal)
        if is_supervised():
            loop.add_reader(sys.stdin.fileno(), self._on_input_ended)
        endpoint = MetricsEndpoint(metrics)
        bound = await endpoint.start(metrics_address) if metrics_address else None
        component = make(self._on_failure)
        if await self._start(component):
            self._announce(component.address, bound)
            _settle_memory()
            await asyncio.wait((self._end,))
        stopped = await self._stop(component)
        await endpoint.stop()
        self._end.result()  # raises what the component reported
        return stopped

    async def _start(self, component: Component) -> bool:
        """Start the component. Return False if a stop was requested first."""
        starting = start_task(component.start())
        await asyncio.wait((starting, self._end), return_when=asyncio.FIRST_COMPLETED)
        if not starting.done():
            starting.cancel()
        try:
            await starting
        except asyncio.CancelledError:
            return False
        return True

    async def _stop(self, component: Component) -> bool:
        stopping = start_task(component.stop())
        waited_s, wait_s = 0.0, self._stop_timeout_s
        while wait_s and not stopping.done():
            await asyncio.wait((stopping,), timeout=wait_s)
            waited_s += wait_s
            wait_s = component.extra_stop_s() if isinstance(component, SlowToStop) else 0
        if not stopping.done():
            _logger.warning("shutdown timed out after %.1f s; the next start will run recovery", waited_s)
            return False
        stopping.result()
        return True

    def _announce(self, address: str, metrics_address: str | None) -> None:
        ready = {
            "ready": self._role,
            "id": self._node_id,
            "address": address,
            "metrics": metrics_address,
        }
        sys.stdout.write(json.dumps(ready) + "\n")
        sys.stdout.flush()

    def _on_signal(self) -> None:
        self._signals += 1
        if self._signals > 1:
            os._exit(1)
        self._request_stop()

    def _on_input_ended(self) -> None:
        """Stop, because a supervisor never writes: its pipe becomes readable only by being closed."""
        asyncio.get_running_loop().remove_reader(sys.stdin.fileno())
        self._request_stop()

    def _request_stop(self) -> None:
        if not self._end.done():
            self._end.set_result(None)

    def _on_failure(self, error: Exception) -> None:
        if not self._end.done():
            self._end.set_exception(error)


def _use_one_heap() -> None:
    """Make all threads allocate from one heap. By default, glibc gives each thread its own.

    A thread cannot reuse what is free in another's heap, so a cache that several threads fill would take
    twice its size.
    """
    library = ctypes.CDLL(None)
    if hasattr(library, "gnu_get_libc_version"):
        library.mallopt(_M_ARENA_MAX, 1)


def _settle_memory() -> None:
    """Exclude the long-lived objects created at startup from garbage collection, and trim the heap.

    Trimming makes glibc return to the system about 3 MiB of memory that was freed during startup.
    """
    gc.collect()
    gc.freeze()
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)


def _describe(error: Exception) -> str:
    if isinstance(error, OSError) and error.strerror:
        return f"{error.strerror}: {error.filename}" if error.filename else error.strerror
    return str(error)


def _print_error(sentence: str, *, with_traceback: bool) -> None:
    with suppress(OSError):  # the log may be on the full disk too
        if with_traceback:
            traceback.print_exc()
        sys.stderr.write(sentence + "\n")
