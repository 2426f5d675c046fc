"""Keeps timers and deadlines running while a program's test freezes the clock, as freezegun does."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from contextlib import suppress
from importlib.machinery import BuiltinImporter
from importlib.util import module_from_spec
from types import ModuleType
from typing import TypeVar

Loop = TypeVar("Loop", bound=asyncio.AbstractEventLoop)


def _own_time_module() -> ModuleType:
    """Return a second instance of the module `time`, which freezegun does not reach."""
    spec = BuiltinImporter.find_spec("time")
    assert spec is not None, "every interpreter has this module built in"
    BuiltinImporter.exec_module(module := module_from_spec(spec))
    return module


_TIME = _own_time_module()
real_monotonic: Callable[[], float] = _TIME.monotonic


def real_time() -> float:
    """Return the seconds since 1970. time-machine patches the C function itself, so only it can tell them."""
    hatch = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    if hatch is not None and hatch.is_travelling():
        with suppress(ValueError):  # Another thread has just ended the travel.
            return float(hatch.time.time())
    return float(_TIME.time())


def keep_ticking(loop: Loop) -> Loop:
    """Make one of asyncio's own loops follow the real clock from now on. Its timers keep their delays.

    A loop that has been given a clock of its own keeps that.
    """
    is_usual = getattr(loop.time, "__module__", "") in ("asyncio.base_events", "freezegun.api")
    if is_usual and type(loop).__module__.startswith("asyncio."):
        ahead_s = loop.time() - real_monotonic()
        vars(loop)["time"] = real_monotonic if abs(ahead_s) < 1 else lambda: real_monotonic() + ahead_s
    return loop
