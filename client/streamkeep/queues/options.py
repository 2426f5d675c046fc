"""The retry policy and other options of a queue consumer, checked when it is created."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from decimal import Decimal
from math import ceil, isfinite
from numbers import Real
from typing import Any, Literal

from streamkeep._program.user_functions import ASYNC, check_function
from streamkeep._program.user_values import whole_number
from streamkeep_common.queues import MAX_DELAY_MS, SUSPECT_LOSSES

MAX_CONCURRENCY = 10_000
MAX_PROCESSES = 1_024
JITTER = 0.2
"""The largest fraction by which a retry delay is randomly shortened, to spread the retries of jobs that
failed together.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueOptions:
    """The worker options that `QueueConsumer` documents. Raises ValueError if one is out of range."""

    max_failures: int | None
    max_losses: int | None
    backoff_ms: int
    max_backoff_ms: int
    max_processing_ms: int | None
    close_timeout_ms: int | None
    session_timeout_ms: int | None
    client_id: str
    tracebacks: bool = True
    isolate_after_losses: int = SUSPECT_LOSSES

    def __post_init__(self) -> None:
        for name in ("max_failures", "max_losses"):
            if getattr(self, name) is not None:
                check_number(name, getattr(self, name), 1, 2**31 - 1)
        check_number("isolate_after_losses", self.isolate_after_losses, SUSPECT_LOSSES, 2**31 - 1)
        for name in ("max_processing_ms", "session_timeout_ms"):
            if getattr(self, name) is not None:
                object.__setattr__(self, name, whole_ms(name, getattr(self, name), 1, 2**31 - 1))
        for name in ("backoff_ms", "max_backoff_ms"):
            object.__setattr__(self, name, whole_ms(name, getattr(self, name)))
        if self.close_timeout_ms is not None:
            object.__setattr__(self, "close_timeout_ms", whole_ms("close_timeout_ms", self.close_timeout_ms))

    def backoff_after_ms(self, failures: int, chance: float) -> int:
        """Return the retry delay for a job with `failures` earlier failures. `chance` is a random number from
        0 to 1 that sets the jitter.
        """
        nominal_ms = min(self.backoff_ms << min(failures, 40), max(self.backoff_ms, self.max_backoff_ms))
        return round(nominal_ms * (1 - JITTER * chance))


@dataclass(frozen=True, slots=True)
class RunOptions:
    """The options that `QueueConsumer.run` documents. Raises ValueError if they are invalid."""

    concurrency: int
    processes: int | None
    max_jobs_per_process: int | None
    until: Literal["empty", "idle"] | None
    initializer: Callable[[], object] | None
    around: Callable[[Any], Any] | None

    def __post_init__(self) -> None:
        if self.initializer is not None:
            check_function(self.initializer, "initializer", ASYNC)
        if self.around is not None:
            check_function(self.around, "around", advice="pass a function that returns a context manager")
            _check_takes_job(self.around)
        check_number("concurrency", self.concurrency, 1, MAX_CONCURRENCY)
        if self.until not in (None, "empty", "idle"):
            raise ValueError(f"until must be 'empty', 'idle' or None, not {self.until!r}")
        if self.processes is not None:
            check_number("processes", self.processes, 1, MAX_PROCESSES)
            if self.concurrency != 1:
                raise ValueError("each process runs one job at a time, so give `processes` or `concurrency`")
        if self.max_jobs_per_process is not None:
            check_number("max_jobs_per_process", self.max_jobs_per_process, 1, 2**31 - 1)
            if self.processes is None:
                raise ValueError("max_jobs_per_process needs `processes`")


def _check_takes_job(around: Callable[..., object]) -> None:
    """Raise TypeError for a hook whose call would fail every job, and so turn all into dead letters."""
    try:
        inspect.signature(around).bind(None)
    except ValueError:  # Some built-in functions have no signature.
        return
    except TypeError as error:
        raise TypeError(
            f"around must take the job as its one argument, as in `lambda job: app.app_context()`: {error}"
        ) from None


def whole_ms(name: str, given: object, lowest: int = 0, highest: int = MAX_DELAY_MS) -> int:
    """Return a duration, rounded up to whole milliseconds. Raises ValueError if it is out of range."""
    is_number = isinstance(given, Real | Decimal) and not isinstance(given, bool)
    number: Any = given
    if not (is_number and isfinite(number) and lowest <= number <= highest):
        raise ValueError(f"{name} must be a number from {lowest} to {highest}, not {given!r}")
    rounded: int = ceil(number)
    return rounded


def check_number(name: str, given: object, lowest: int, highest: int) -> None:
    number = whole_number(given)
    if number is None or not lowest <= number <= highest:
        raise ValueError(f"{name} must be a whole number from {lowest} to {highest}, not {given!r}")
