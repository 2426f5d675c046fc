"""The Prometheus metrics of the work queues that this broker coordinates, computed at each scrape."""

from __future__ import annotations

import logging
from itertools import islice

from streamkeep_broker.groups.host import GroupHost
from streamkeep_broker.groups.queues.demand import add_pace, count_active, count_later
from streamkeep_broker.groups.queues.describe import describe_queue
from streamkeep_broker.groups.queues.hosted import HostedQueue
from streamkeep_common.server.metrics import Metrics

MAX_QUEUES = 500
"""The maximum number of queues whose metrics are exported, because clients can create any number."""
STATES = ("backlog", "leased", "waiting", "blocked", "dead")

_logger = logging.getLogger(__name__)


class QueueMetrics:
    """Exports the metrics of the work queues that this broker coordinates, refreshing them at each scrape."""

    def __init__(self, metrics: Metrics, host: GroupHost) -> None:
        self._host = host
        self._is_over_limit = False
        self._records = metrics.gauge(
            "queue_records", "Records of the queue in each state", ("queue", "state")
        )
        self._active = metrics.gauge(
            "queue_active_jobs", "Jobs that are running, due, or not read yet", ("queue",)
        )
        self._later = metrics.gauge("queue_later_jobs", "Waiting jobs that are due later", ("queue",))
        self._overdue = metrics.gauge("queue_overdue_jobs", "Waiting jobs whose time has come", ("queue",))
        self._held_back = metrics.gauge(
            "queue_held_back_jobs", "Jobs that wait for the rate, or for a handler's pause", ("queue",)
        )
        self._lateness = metrics.gauge(
            "queue_overdue_seconds", "How late the most overdue job is", ("queue",)
        )
        self._outcomes = metrics.counter(
            "queue_outcomes",
            "Records by outcome, since this broker began hosting the queue",
            ("queue", "outcome"),
        )
        self._oldest = metrics.gauge(
            "queue_oldest_seconds", "Age of the oldest unfinished record", ("queue",)
        )
        self._oldest_lease = metrics.gauge(
            "queue_oldest_lease_seconds", "Age of the oldest lease", ("queue",)
        )
        self._at_limit = metrics.gauge(
            "queue_at_limit",
            "1 while too many unfinished records stop the queue from reading more",
            ("queue",),
        )
        metrics.before_render(self._refresh)

    def _refresh(self) -> None:
        counts = (self._records, self._active, self._later, self._overdue, self._held_back, self._outcomes)
        for each in (*counts, self._lateness, self._oldest, self._oldest_lease, self._at_limit):
            each.clear()
        hosted = ((shard.store, queue) for shard in self._host for queue in shard.queues)
        for store, queue in islice(hosted, MAX_QUEUES):
            self._export(queue, self._host.clock.now_ms(), may_be_replaced=store.may_be_replaced)
        was_over_limit, self._is_over_limit = self._is_over_limit, next(hosted, None) is not None
        if self._is_over_limit and not was_over_limit:
            _logger.warning(
                "this broker hosts over %d queues, and exports no metrics for the rest; delete unused ones, "
                "or add brokers",
                MAX_QUEUES,
            )

    def _export(self, queue: HostedQueue, now_ms: int, *, may_be_replaced: bool) -> None:
        info = describe_queue(queue, now_ms)
        for state in STATES:
            self._records.labels(info.queue, state).set(getattr(info, state))
        self._later.labels(info.queue).set(later := count_later(queue, now_ms))
        add_pace(queue, info, later, now_ms)
        if not may_be_replaced and (active := count_active(queue, info, later)) is not None:
            self._active.labels(info.queue).set(active)
        self._held_back.labels(info.queue).set(info.pace.held_back)
        self._overdue.labels(info.queue).set(info.overdue)
        self._lateness.labels(info.queue).set(info.overdue_ms / 1000)
        for outcome, count in sorted(info.outcomes.items()):
            self._outcomes.labels(info.queue, outcome).inc(count)
        self._oldest.labels(info.queue).set(max(0, now_ms - (info.oldest.timestamp_ms or now_ms)) / 1000)
        self._oldest_lease.labels(info.queue).set(info.oldest_lease_ms / 1000)
        self._at_limit.labels(info.queue).set(info.is_at_limit)
