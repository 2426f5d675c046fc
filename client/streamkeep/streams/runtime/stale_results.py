"""Deletes the results from before a reset that the application has not written again once it has caught up.

Each tombstone is written by the task that has its key, which alone knows whether a new result is on its way.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from streamkeep._topics.compacted import Loader
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.datatypes.row_keys import RowIdentity, key_header
from streamkeep.streams.engine.context import Write
from streamkeep.streams.engine.foreign_keys import Results
from streamkeep.streams.engine.operator import Operator, StatefulOperator
from streamkeep.streams.engine.row_sink import RowSink
from streamkeep.streams.engine.step import Role, Step, underlying_table
from streamkeep.streams.engine.tables import TableJoin
from streamkeep.streams.engine.task import Task
from streamkeep.streams.errors import StateError
from streamkeep.streams.runtime.earlier_results import (
    LiveKeys,
    Note,
    keep_results,
    live_keys,
    notes_topic,
    origin_ids,
    read_notes,
    topic_ids,
    why_incomplete,
)
from streamkeep.streams.runtime.join_loading import JoinLoader
from streamkeep.streams.runtime.session import Session
from streamkeep.streams.runtime.state_marks import has_marks
from streamkeep.streams.topology.about import table_sinks
from streamkeep.streams.topology.reset_plan import describe_kept_results
from streamkeep.streams.warning_codes import WarningCode, warn
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError, UnknownTopicError

_logger = get_logger(__name__)

_POLL_S = 0.1
_RETRY_S = 1.0


@dataclass(slots=True)
class _Found:
    sink: Step
    partitions: Mapping[bytes, int]
    """The keys that have not been written again, and where the output has them."""
    rows: Mapping[bytes, RowIdentity]
    """The identities of those keys, if the sink writes rows."""
    is_settled: bool = True
    """False if this process could not decide about one of them."""


class StaleResults:
    """`find` runs on the event loop, and hands the stale keys to `delete` in the processing thread."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._client = session.client
        self._layout = session.deployment.layout
        self._app = self._layout.graph.app
        self._found: _Found | None = None

    async def find(self, progress: JoinLoader) -> None:
        """Return when no stale result is left, or after a warning that says why some are."""
        while True:
            try:
                return await self._find_all(progress)
            except StreamkeepError as error:
                if not error.retriable:
                    raise StateError(
                        f"'{self._app}' cannot delete the results from before its reset: {error.message}",
                        advice="It must be allowed to read its tables' output topics and to delete "
                        f"'{notes_topic(self._app)}'. To keep those results, delete that topic.",
                    ) from error
            await self._client.clock.sleep(_RETRY_S)

    def delete(self, tasks: Iterable[Task], commit: Callable[[], None]) -> None:
        """Write and commit the tombstones that belong to these tasks, if `find` has any."""
        if (found := self._found) is None:
            return
        table, count = underlying_table(found.sink.inputs[0]), self._layout.partitions[found.sink]
        hashes = self._session.deployment.placements.hashes(table.topic)
        owned = {task.context.partition: task for task in tasks if table in task.operators}
        deleted: dict[tuple[Task, int], list[bytes]] = defaultdict(list)
        for key, partition in found.partitions.items():
            table_key = found.rows[key].table_key if key in found.rows else key
            task = owned.get(hashes[table_key] % count)
            if task is None or _is_waiting(task.operators[table], table_key):
                found.is_settled = False
            elif not _has_result(task.operators[table], table_key):
                deleted[task, partition].append(key)
        for (task, partition), keys in deleted.items():
            headers = [[key_header(found.rows[key].columns)] if key in found.rows else [] for key in keys]
            write = Write(found.sink.topic, keys, [None] * len(keys), partition=partition)
            task.context.write(write._replace(headers=headers) if any(headers) else write)
        if deleted:
            commit()
            warn(
                _logger,
                WarningCode.STALE_RESULTS_DELETED,
                "'%s' has deleted %d result(s) from before its reset in topic '%s', because its inputs no "
                "longer produce them. If a source topic has lost rows, write them to it again.",
                self._app,
                sum(map(len, deleted.values())),
                found.sink.topic,
            )
        self._found = None

    async def _find_all(self, progress: JoinLoader) -> None:
        if not await topic_ids(self._client, [notes_topic(self._app)]):
            return
        notes = await read_notes(self._client, self._app)
        for sink in (each for each in table_sinks(self._layout.graph) if each.topic in notes):
            table, note = underlying_table(sink.inputs[0]), notes[sink.topic]
            if (await topic_ids(self._client, [table.topic])).get(table.topic) not in note.dropped_ids:
                await self._wait_for_tasks(table)
                await progress.wait_for(table)
                await self._find_in(sink, note)
        with suppress(UnknownTopicError):  # Another process has been faster.
            await ClusterAdmin(self._client).delete_topic(notes_topic(self._app))

    async def _wait_for_tasks(self, table: Step) -> None:
        """Wait for the first commit of each task that fills a step before this table. Until then, its earlier
        offsets would make it look caught up.
        """
        added = self._session.deployment.added
        filled = {
            each.topic for each in table.upstream() if each.topic in added and each.role is not Role.TABLE
        }
        for spec in self._layout.tasks:
            wanted, first = (
                {it: added[it.topic] for it in spec.changelogs if it.topic in filled},
                spec.inputs[0],
            )
            while wanted and not has_marks((await self._session.member.committed([first]))[first], wanted):
                await self._client.clock.sleep(_POLL_S)

    async def _find_in(self, sink: Step, note: Note) -> None:
        added = {each.topic for each in sink.upstream() if each.role is Role.SOURCE} - {*note.sources}
        origins = await origin_ids(self._client, sorted(added)) | note.origins
        if why := await why_incomplete(self._client, origins):
            await self._keep(sink.topic, note, why)
            return
        stale = LiveKeys(note)
        async with Loader(self._client, stale.apply) as loader:
            await stale.load(loader, sink.topic)
            while stale.partitions:
                rows = stale.rows if sink.operator is RowSink else {}
                found = self._found = _Found(sink, stale.partitions, rows)
                while self._found is found:
                    await self._client.clock.sleep(_POLL_S)
                if found.is_settled:
                    return
                await self._client.clock.sleep(_RETRY_S)
                await loader.catch_up()

    async def _keep(self, topic: str, note: Note, why: str) -> None:
        keys, _ = await live_keys(self._client, topic, LiveKeys(note))
        if keys:
            await keep_results(self._client, self._app, topic, note)
            results = f"{len(keys)} result(s) from before the reset, such as key {min(keys)!r}"
            kept = describe_kept_results(self._app, topic, results, why)
            warn(_logger, WarningCode.STALE_RESULTS_KEPT, "%s", kept.text)


def _is_waiting(table: Operator, key: bytes) -> bool:
    row = table.store.peek(key) if isinstance(table, Results) else None
    return row is not None and row.waiting is not None


def _has_result(table: Operator, key: bytes) -> bool:
    assert isinstance(table, StatefulOperator), "a table has a store"
    if (stored := table.store.peek(key)) is None:
        return False
    if isinstance(table, TableJoin):
        return bool(table.step.config.has_result(table.row(0, key), table.row(1, key)))
    return not isinstance(table, Results) or bool(table.step.config.has_result(stored))
