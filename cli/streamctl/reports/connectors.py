"""Reports the status and offsets of connectors. Definitions and statuses come from the topic `__connect`."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import msgspec

from streamctl.cluster import Cluster
from streamctl.errors import CommandError, ExitCode, did_you_mean
from streamctl.reports.table import Table
from streamctl.text import seconds_text
from streamkeep import Admin, TopicPartition
from streamkeep.connect.control.log import ControlLog, open_control
from streamkeep.connect.control.offsets import OffsetStore
from streamkeep.connect.control.operations import TaskView, live_workers, task_views
from streamkeep.connect.control.state import Entry, Notice
from streamkeep.connect.control.topics import WORKERS_GROUP, members_of
from streamkeep.connect.errors import Refused
from streamkeep.connect.tasks.checkpoints import Checkpoints
from streamkeep.connect.tasks.sink_consumer import metadata_of
from streamkeep_common.errors import UnknownGroupError

_UNHEALTHY = ("refused", "retrying", "stalled", "unassigned")


@dataclass(frozen=True, slots=True)
class ConnectorStatus:
    """A connector's stored definition and requested state (`entry`), and the status of its tasks."""

    entry: Entry
    tasks: Sequence[TaskView]
    notices: Mapping[str, Notice] = field(default_factory=dict)
    is_unused: bool = False
    """Whether it has only had one-off runs, which have ended without copying anything."""

    @classmethod
    def of(cls, log: ControlLog, entry: Entry, live: set[str]) -> ConnectorStatus:
        return cls(
            entry, task_views(log, entry, live), log.state.open_notices(entry.id), log.state.is_unused(entry)
        )

    @property
    def name(self) -> str:
        return self.entry.definition.name

    @property
    def state(self) -> str:
        """The worst state of any task."""
        return min((each.status for each in self.tasks), key=lambda status: status.rank).state

    @property
    def is_healthy(self) -> bool:
        return self.state not in _UNHEALTHY

    @property
    def target_state(self) -> str | None:
        """The state that the user requested, or None if the connector's standalone process has exited."""
        has_ended = self.state == "stopped" and self.entry.wanted == "running"
        return None if has_ended else self.entry.wanted

    @property
    def records(self) -> int:
        return sum(each.status.records for each in self.tasks)

    @property
    def rejected(self) -> int:
        return sum(each.status.rejected for each in self.tasks)

    @property
    def lag(self) -> int | None:
        """The total lag, or None if no task reports one."""
        lags = [each.status.lag for each in self.tasks if each.status.lag is not None]
        return sum(lags) if lags else None

    def fields(self) -> dict[str, object]:
        """Return the JSON fields for `connect list` and `connect status`."""
        return {
            "name": self.name,
            "connector": self.entry.definition.connector,
            "id": self.entry.id,
            "wanted": self.entry.wanted,
            "state": self.state,
            "records": self.records,
            "rejected": self.rejected,
            "lag": self.lag,
            "definition": json.loads(msgspec.json.encode(self.entry.definition)),
            "tasks": [
                {"task": number, "worker": worker, "pid": pid} | msgspec.structs.asdict(status)
                for number, worker, pid, status in self.tasks
            ],
            "notices": [
                {"subject": subject, "text": each.text, "since_ms": each.since_ms}
                for subject, each in self.notices.items()
            ],
        }


async def list_connectors(cluster: Cluster) -> list[ConnectorStatus]:
    async with open_control(cluster.client) as log:
        live = await live_workers(log)
        return [ConnectorStatus.of(log, entry, live) for entry in log.state.entries()]


async def connector_status(cluster: Cluster, name: str) -> ConnectorStatus:
    """Return a connector's status. Raises CommandError if it does not exist."""
    async with open_control(cluster.client) as log:
        entry = _find_of_any_release(log, name)
        return ConnectorStatus.of(log, entry, await live_workers(log))


async def connector_offsets(cluster: Cluster, name: str) -> dict[str, object]:
    """Return a connector's offsets: by topic partition for a sink, and by source partition for a source."""
    async with open_control(cluster.client) as log:
        entry = find_connector(log, name)
        if entry.definition.reads_topics:
            return await _sink_offsets(log, entry)
        stored = await OffsetStore(log.client, entry.id).read(wait=False)
        return {"/".join(filter(None, key)): stored[key] for key in sorted(stored)}


async def _sink_offsets(log: ControlLog, entry: Entry) -> dict[str, object]:
    group = entry.definition.group
    try:
        committed = (await Admin(log.client).list_group_offsets([group])).values_or_raise()[group]
    except UnknownGroupError:
        committed = {}
    copies = {} if committed else await Checkpoints(OffsetStore(log.client, entry.id)).read()
    return {str(TopicPartition(at.topic, at.number)): each.offset for at, each in copies.items()} or {
        str(partition): each.offset
        for partition, each in sorted(committed.items())
        if (metadata := metadata_of(each)) is None or metadata.id == entry.id
    }


def find_connector(log: ControlLog, name: str) -> Entry:
    """Return a connector's stored definition and requested state.

    Raises CommandError, suggesting a similar name, if the connector does not exist. Also raises it if the
    connector needs a later release, so that no command reads or changes its state.
    """
    entry = _find_of_any_release(log, name)
    try:
        entry.check_release()
    except Refused as error:
        raise CommandError(str(error)) from error
    return entry


def _find_of_any_release(log: ControlLog, name: str) -> Entry:
    entry = log.state.entry(name)
    if entry is None:
        known = [each.definition.name for each in log.state.entries()]
        raise CommandError(f"there is no connector '{name}'{did_you_mean(name, known)}", ExitCode.NOT_FOUND)
    return entry


def connectors_table(connectors: Sequence[ConnectorStatus]) -> Table:
    rows = [
        (
            each.name,
            each.entry.definition.connector,
            each.target_state,
            each.state,
            each.records,
            each.rejected,
            each.lag,
        )
        for each in connectors
    ]
    return Table(("NAME", "CONNECTOR", "WANTED", "STATE", "RECORDS THIS RUN", "REJECTED", "LAG"), rows)


def connector_table(connector: ConnectorStatus) -> Table:
    """Return a one-row summary of the connector."""
    row = (connector.name, connector.entry.definition.connector, connector.entry.id, connector.target_state)
    return Table(("NAME", "CONNECTOR", "ID", "WANTED"), [row])


def tasks_table(connector: ConnectorStatus, now_ms: int) -> Table:
    columns = ("TASK", "PART", "STATE", "FOR", "RECORDS THIS RUN", "REJECTED", "LAG", "WORKER", "PID")
    rows = [
        (
            number,
            status.part or None,
            status.state,
            _between(status.since_ms, now_ms),
            status.records,
            status.rejected,
            status.lag,
            worker or None,
            pid,
        )
        for number, worker, pid, status in connector.tasks
    ]
    return Table(columns, rows, optional=["PID", "WORKER"])


def task_details(task: TaskView, now_ms: int, *, with_traceback: bool) -> dict[str, str]:
    """Return the task's last error, retries, offset and connector-specific details, where it has them."""
    status = task.status
    details = {
        "error": status.error,
        "attempts": status.attempts or None,
        "next try in": _between(now_ms, status.next_try_ms),
        "offset": status.offset,
        **status.details,
        "traceback": status.traceback if with_traceback else None,
    }
    return {
        name: value if isinstance(value, str) else json.dumps(value)
        for name, value in details.items()
        if value not in (None, "")
    }


def _between(from_ms: int, to_ms: int) -> str | None:
    return seconds_text(max(0, to_ms - from_ms) / 1_000) if from_ms and to_ms else None


async def why_unserved(log: ControlLog, entry: Entry) -> str:
    """Say why no process would apply a change to this connector, or return "" if one would."""
    if entry.runner and entry.runner not in await live_workers(log):
        return "The connector's `connect run` has ended. Run it again, or `apply` it for the workers."
    if not entry.runner and not await members_of(log.client, WORKERS_GROUP):
        return "No worker is running. The change takes effect when one starts: streamctl connect worker"
    return ""
