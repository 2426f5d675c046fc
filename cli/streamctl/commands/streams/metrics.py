"""The port on which `streams run` answers Prometheus and Kubernetes' probes."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager

from streamctl.errors import CommandError
from streamctl.ui.output import note
from streamkeep import streams
from streamkeep_common.server.metrics import Metrics, MetricsEndpoint

_COUNTERS = {
    "read": ("read_records", "Records from source topics"),
    "written": ("written_records", "Records to output and dead-letter topics"),
    "late": ("late_records", "Records that came too late for a window or a join"),
    "failed": ("failed_records", "Records that were skipped or became dead letters"),
    "future": ("future_records", "Records that were dated too far ahead of the clock"),
    "restored": ("restored_records", "Changelog records that were read to rebuild state"),
    "retried": ("retried_calls", "Calls of map_async that failed and were repeated"),
    "commits": ("commits", "Commits that succeeded"),
}
_GAUGES = {
    "lag": ("lag_records", "Records that the running tasks have yet to process in their source topics"),
    "tasks": ("running_tasks", "Tasks that are running"),
    "restoring": ("restoring_tasks", "Tasks that are restoring their state"),
}


class Monitor:
    """Turns an application's `Metrics` into Prometheus series and the answers to probes."""

    def __init__(
        self,
        app: str,
        read: Callable[[], streams.Metrics],
        is_ready: Callable[[], bool],
        stall_timeout_ms: int,
        now_ms: Callable[[], int],
    ) -> None:
        self.metrics = Metrics()
        self._read = read
        self._is_ready = is_ready
        self._stall_timeout_s = stall_timeout_ms / 1_000
        self._now_ms = now_ms
        self._started_ms = now_ms()
        self._exported = streams.Metrics()
        self._counters = {
            field: self.metrics.counter(f"streams_{name}", text, ["application"]).labels(app)
            for field, (name, text) in _COUNTERS.items()
        }
        self._gauges = {
            field: self.metrics.gauge(f"streams_{name}", text, ["application"]).labels(app)
            for field, (name, text) in _GAUGES.items()
        }
        self._age = self.metrics.gauge(
            "streams_last_commit_age_seconds",
            "Time since the slowest task committed, or had nothing to commit",
            ["application"],
        ).labels(app)
        self.metrics.before_render(self._update)

    def why_stalled(self) -> str | None:
        """A restart does not help a process that is restoring, or has no tasks for lack of a cluster."""
        now = self._read()
        if now.tasks and not now.restoring and (age_s := self._age_s(now)) > self._stall_timeout_s:
            return f"a task has not committed for {age_s:.0f} s"
        return None

    def why_not_ready(self) -> str | None:
        return None if self._is_ready() else "the application is joining its group or loading its state"

    def _age_s(self, now: streams.Metrics) -> float:
        return max(0, self._now_ms() - (now.committed_ms or self._started_ms)) / 1_000

    def _update(self) -> None:
        before, self._exported = self._exported, self._read()
        for field, counter in self._counters.items():
            counter.inc(max(0, getattr(self._exported, field) - getattr(before, field)))
        for field, gauge in self._gauges.items():
            gauge.set(getattr(self._exported, field))
        self._age.set(self._age_s(self._exported))


@contextmanager
def serving(monitor: Monitor, address: str) -> Iterator[None]:
    """Answer at HOST:PORT during the block, from a thread that a hung function does not block."""
    probes = {b"/healthz": monitor.why_stalled, b"/readyz": monitor.why_not_ready}
    endpoint = MetricsEndpoint(monitor.metrics, probes)
    with closing(asyncio.new_event_loop()) as loop, ExitStack() as stack:
        try:
            bound = loop.run_until_complete(endpoint.start(address))
        except OSError as error:
            raise CommandError(f"--metrics-listen: {error.strerror or error}") from None
        stack.callback(lambda: loop.run_until_complete(endpoint.stop()))
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        stack.callback(thread.join)
        stack.callback(loop.call_soon_threadsafe, loop.stop)
        note(f"Metrics are at http://{bound}/metrics, and probes at /healthz and /readyz.")
        yield
