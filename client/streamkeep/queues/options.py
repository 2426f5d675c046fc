"""The retry policy and other options of a queue consumer, checked when it is created."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from streamkeep.user_values import whole_number
from streamkeep_common.queues import MAX_DELAY_MS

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
    close_timeout_ms: int
    session_timeout_ms: int | None
    client_id: str

    def __post_init__(self) -> None:
        for name in ("max_failures", "max_losses", "max_processing_ms", "session_timeout_ms"):
            if getattr(self, name) is not None:
                check_number(name, getattr(self, name), 1, 2**31 - 1)
        for name in ("backoff_ms", "max_backoff_ms", "close_timeout_ms"):
            check_number(name, getattr(self, name), 0, MAX_DELAY_MS)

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
    until: Literal["empty"] | None

    def __post_init__(self) -> None:
        check_number("concurrency", self.concurrency, 1, MAX_CONCURRENCY)
        if self.until not in (None, "empty"):
            raise ValueError(f"until must be 'empty' or None, not {self.until!r}")
        if self.processes is not None:
            check_number("processes", self.processes, 1, MAX_PROCESSES)
            if self.concurrency != 1:
                raise ValueError("each process runs one job at a time, so give `processes` or `concurrency`")
        if self.max_jobs_per_process is not None:
            check_number("max_jobs_per_process", self.max_jobs_per_process, 1, 2**31 - 1)
            if self.processes is None:
                raise ValueError("max_jobs_per_process needs `processes`")


def check_number(name: str, given: object, lowest: int, highest: int) -> None:
    number = whole_number(given)
    if number is None or not lowest <= number <= highest:
        raise ValueError(f"{name} must be a whole number from {lowest} to {highest}, not {given!r}")
