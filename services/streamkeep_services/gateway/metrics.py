"""The gateway's Prometheus metrics. No label has a value that a caller can choose."""

from __future__ import annotations

from functools import partial

from streamkeep_common.server.metrics import Metrics
from streamkeep_services.gateway.relay import MemoryBudget

_BUCKETS_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1, 5, 30)


class GatewayMetrics(Metrics):
    """The metrics of one gateway."""

    def __init__(self, budget: MemoryBudget) -> None:
        super().__init__()
        self.calls = self.counter("gateway_calls", "Calls that have ended", ["route", "code"])
        self.published = self.counter("gateway_published_records", "Records that were stored")
        self.delivered = self.counter("gateway_delivered_records", "Records that were read for callers")
        self.streams = self.gauge("gateway_streams", "Open streams and requests for pages")
        self.callers = self.gauge("gateway_callers", "Passwords and tokens with a connection to the cluster")
        self.publish_seconds = self.histogram(
            "gateway_publish_seconds", "The time to store a request", buckets=_BUCKETS_S
        )
        self.gauge("gateway_memory_limit_bytes", "The memory budget").set(budget.limit_bytes)
        used = self.gauge("gateway_memory_bytes", "The bytes that count against the memory budget", ["use"])
        for use in budget.used_bytes:
            used.labels(use).set_function(partial(budget.used_bytes.__getitem__, use))
        used.labels("cache").set_function(lambda: budget.cache.size_bytes)
