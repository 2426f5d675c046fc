"""The results of a running benchmark, which remain available if it is interrupted."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from streamctl.commands.bench.figures import Measured, Setup
from streamctl.commands.bench.live import Progress
from streamkeep_common.seams.clock import Clock


class Measurement:
    """Collects the progress and the timing samples of a running benchmark. `setup` describes its topic."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.setup: Setup | None = None
        self.progress = Progress()
        self.times_ms: dict[str, list[float]] = {}
        self._begin_s: float | None = None
        self._seconds = 0.0

    @property
    def has_begun(self) -> bool:
        return self._begin_s is not None

    @property
    def seconds(self) -> float:
        """The seconds for which the benchmark has been running, counted from the start of `timed`."""
        return 0.0 if self._begin_s is None else self.clock.monotonic() - self._begin_s

    @contextmanager
    def timed(self, *names: str) -> Iterator[None]:
        """Time the block as the benchmark's duration, even if the block raises.

        `names` are the kinds of timing that the block will collect. Each gets an empty list in `times_ms`.
        """
        self.times_ms = {name: [] for name in names}
        self._begin_s = self.clock.monotonic()
        try:
            yield
        finally:
            self._seconds = self.seconds

    def measured(self) -> Measured:
        """Return the results. Call this after the timed block has ended."""
        assert self.setup is not None
        progress = self.progress
        return Measured(self.setup, progress.records, progress.size_bytes, self._seconds, self.times_ms)
