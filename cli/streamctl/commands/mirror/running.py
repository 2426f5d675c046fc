"""`streamctl mirror run`: runs one process of a mirror link, with its logging and its Prometheus endpoint."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING

from streamctl.commands.mirror.links import connected_to
from streamctl.connection import NO_LISTENER_TIMEOUT_S
from streamctl.errors import CommandError
from streamctl.invocation import Invocation, usage_errors
from streamctl.ui import interrupts
from streamkeep import Admin
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.link import Link, open_source
from streamkeep.mirror.planning import State
from streamkeep_common.log_text import log_to_stderr
from streamkeep_local.extras import install_command

if TYPE_CHECKING:
    from streamkeep_common.server.metrics import Metrics

_logger = logging.getLogger("streamkeep.mirror.metrics")


def run_until_interrupted(invocation: Invocation, config: LinkConfig, metrics_address: str | None) -> None:
    """Run a mirror link in this process until it fails or a signal such as Ctrl-C arrives."""
    log_to_stderr(logging.DEBUG if invocation.debug else logging.WARNING, "%(asctime)s %(message)s")
    if not invocation.debug:
        logging.getLogger("streamkeep.mirror").setLevel(logging.INFO)
    interrupts.run(_run(invocation, config, metrics_address))


async def _run(invocation: Invocation, config: LinkConfig, metrics_address: str | None) -> None:
    async with AsyncExitStack() as stack:
        with usage_errors():
            source = await stack.enter_async_context(open_source(config))
        async with connected_to(invocation, config.destination) as probe:  # Fail fast on a wrong address.
            probe.coordinators.no_listener_timeout_s = NO_LISTENER_TIMEOUT_S
            await Admin(probe, request_timeout_ms=round(probe.request_timeout_s * 1_000)).describe_cluster()
        link = Link(
            config, source, await stack.enter_async_context(connected_to(invocation, config.destination))
        )
        if metrics_address:
            await stack.enter_async_context(_serving_metrics(link, metrics_address))
        await link.run()


@asynccontextmanager
async def _serving_metrics(link: Link, address: str) -> AsyncIterator[None]:
    try:
        from streamkeep_common.server.metrics import Metrics, MetricsEndpoint
    except ModuleNotFoundError as error:
        raise CommandError(f"--metrics-listen needs an extra: {install_command('server')}") from error
    metrics = Metrics()
    metrics.before_render(LinkMetrics(metrics, link).update)
    endpoint = MetricsEndpoint(metrics)
    try:
        _logger.info("metrics are at http://%s/metrics", await endpoint.start(address))
    except (OSError, ValueError) as error:
        raise CommandError(f"--metrics-listen: {getattr(error, 'strerror', None) or error}") from None
    try:
        yield
    finally:
        await endpoint.stop()


class LinkMetrics:
    """The Prometheus metrics of a mirror link.

    Every process exports the status of the whole link, but counts only the bytes that it has copied itself.
    """

    def __init__(self, metrics: Metrics, link: Link) -> None:
        self._link = link
        self._exported_bytes: Counter[str] = Counter()
        gauge, by_topic = metrics.gauge, ("link", "topic")
        self._bytes = metrics.counter(
            "mirror_link_copied_bytes", "Bytes that this process has copied", by_topic
        )
        self._lag = gauge("mirror_link_lag_seconds", "Age of the topic's stored restore point", by_topic)
        self._lag_records = gauge("mirror_link_lag_records", "Offsets that are not copied yet", by_topic)
        self._holes = gauge(
            "mirror_link_holes", "Times that records were deleted before being copied", by_topic
        )
        self._cuts = gauge("mirror_link_cuts", "Times that a partition was truncated or recopied", by_topic)
        self._topics = gauge("mirror_link_topics", "Topics in each state", ("link", "state"))
        self._partitions = gauge(
            "mirror_link_partitions", "Partitions by their topic's state", ("link", "state")
        )
        self._errors = gauge("mirror_link_errors", "Background tasks of the link that are failing", ("link",))

    def update(self) -> None:
        """Set the metrics from the link's current status."""
        status = self._link.status()
        for topic, size_bytes in (self._link.copied_bytes - self._exported_bytes).items():
            self._bytes.labels(status.name, topic).inc(size_bytes)
        self._exported_bytes = self._link.copied_bytes.copy()
        for gauge in (self._lag, self._lag_records, self._holes, self._cuts):
            gauge.clear()
        for each in status.topics:
            values = (each.lag_s, each.lag_records, each.holes, each.cuts)
            for gauge, value in zip(
                (self._lag, self._lag_records, self._holes, self._cuts), values, strict=True
            ):
                if value is not None:
                    gauge.labels(status.name, each.topic).set(value)
        for state in State:
            topics = [each for each in status.topics if each.state == state]
            self._topics.labels(status.name, state).set(len(topics))
            self._partitions.labels(status.name, state).set(sum(each.partitions for each in topics))
        self._errors.labels(status.name).set(len(status.errors))
