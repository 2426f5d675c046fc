"""The Prometheus endpoint of `connect worker` and `connect run`.

Each process exports the status of every connector in the cluster, as `connect status` shows it. The tasks of
a worker that has died are therefore still reported by the other workers.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from typing import TypeVar

from streamctl.errors import CommandError
from streamkeep.connect.control.log import ControlLog, open_control
from streamkeep.connect.control.operations import TaskView, live_workers, task_views
from streamkeep.connect.control.state import STATES, Status
from streamkeep.connect.tasks.runtime import stop_tasks
from streamkeep.connect.workers.connection import Connection
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.server.metrics import Metrics, MetricsEndpoint
from streamkeep_common.tasks import start_task

T = TypeVar("T")

INTERVAL_S = 2.0

_logger = logging.getLogger("streamkeep.connect.metrics")


async def serve_during(work: Callable[[], Awaitable[T]], connection: Connection, address: str) -> T:
    """Serve the connector metrics at `address` (HOST:PORT) while `work` runs, and return its result."""
    metrics = Metrics()
    endpoint = MetricsEndpoint(metrics)
    async with connection.client() as client, open_control(client) as log:
        try:
            _logger.info("metrics are at http://%s/metrics", await endpoint.start(address))
        except OSError as error:
            raise CommandError(f"--metrics-listen: {error.strerror or error}") from None
        updating = start_task(ConnectorMetrics(metrics).follow(log))
        # If the updates have crashed, scrapes fail instead of showing old values.
        metrics.before_render(lambda: updating.result() if updating.done() else None)
        try:
            return await work()
        finally:
            await stop_tasks(updating)
            await endpoint.stop()


class ConnectorMetrics:
    """The Prometheus metrics of all connectors.

    The record counts are gauges, not counters, because they restart at zero whenever a task restarts.
    """

    def __init__(self, metrics: Metrics) -> None:
        gauge = metrics.gauge
        self._connected = gauge("connect_cluster_reachable", "1 if this process can read connector statuses")
        self._tasks = gauge("connect_tasks", "Tasks in each state", ("connector", "state"))
        self._records = gauge("connect_records", "Records copied since the tasks started", ("connector",))
        self._rejected = gauge(
            "connect_rejected_records", "Records rejected since the tasks started", ("connector",)
        )

    async def follow(self, log: ControlLog) -> None:
        """Update the metrics until cancelled. They keep their values while the cluster is unreachable."""
        while True:
            try:
                live = await live_workers(log)
                await log.catch_up()
            except StreamkeepError as error:
                _logger.warning("cannot update the connector metrics: %s", error.message)
                self._connected.set(0)
            else:
                self._connected.set(1)
                self.show({each.definition.name: task_views(log, each, live) for each in log.state.entries()})
            await log.client.clock.sleep(INTERVAL_S)

    def show(self, connectors: dict[str, list[TaskView]]) -> None:
        """Set the gauges from the connectors' task statuses.

        A source task may report several statuses, one for each source partition that it reads. It is counted
        once, in the worst of those states.
        """
        for gauge in (self._tasks, self._records, self._rejected):
            gauge.clear()
        for name, views in connectors.items():
            worst_first = sorted(views, key=lambda view: view.status.rank)
            worst: dict[int, Status] = {view.number: view.status for view in reversed(worst_first)}
            for state in STATES:
                self._tasks.labels(name, state).set(sum(each.state == state for each in worst.values()))
            self._records.labels(name).set(sum(view.status.records for view in views))
            self._rejected.labels(name).set(sum(view.status.rejected for view in views))
