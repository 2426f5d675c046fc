"""Fills a task's new tables and joins, and updates the rows that its joins have copied.

It runs before the task's first record, and is committed with its first commit. That commit also records each
join's digest, so the work is repeated only if it was interrupted or the program has changed.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import partial
from itertools import islice
from typing import NamedTuple

from streamkeep.serializers import SchemaRegistryError
from streamkeep.streams.codecs import skipping_none
from streamkeep.streams.engine.columns import Columns, map_column
from streamkeep.streams.engine.filling.groups import regroup
from streamkeep.streams.engine.filling.replay import ReadTopic, replay
from streamkeep.streams.engine.filling.rows import Copies, Rows, TableRows, operator_of, warn_of_failure
from streamkeep.streams.engine.foreign_keys import ForeignKeys, Results, Subscriptions
from streamkeep.streams.engine.grouping.rows import GroupRows
from streamkeep.streams.engine.inputs import Source
from streamkeep.streams.engine.joins import TableLookup
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.step import STATEFUL, Role, Step
from streamkeep.streams.engine.tables import SourceTable, TableJoin
from streamkeep.streams.engine.task import Task
from streamkeep.streams.times import NO_TIME
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)


class FillPlan(NamedTuple):
    """What earlier deployments imply for the steps, which are given by their changelog topics."""

    added: Collection[str]
    """The steps that were added or reset after the application's first start."""
    computed: Collection[str]
    """The joins that may have rows which the program has computed, and might now compute differently."""
    new_sinks: Mapping[str, Collection[str]]
    """The output topics that were added together with each step."""
    digests: Mapping[str, str]
    """For each join, a hash that changes with its tables' functions and types, and with each reset."""
    digest_format: str
    """It is committed before the digests. Those of another format say nothing."""


class Filler:
    """Brings the tables and joins of one restored task up to date."""

    def __init__(self, task: Task, plan: FillPlan, read: ReadTopic) -> None:
        self._operators = task.operators
        self._task = task
        self._plan = plan
        self._unfinished: set[Step] = set()
        self._read = read
        self._new = {
            step
            for step, each in task.operators.items()
            if step.topic in plan.added and isinstance(each, StatefulOperator) and each.store.is_empty()
        }
        time = max((each.time for each in task.sources), default=NO_TIME)
        self._time = task.context.environment.now_ms() if time == NO_TIME else time
        """The timestamp of the results, since stored rows have none."""

    def run(self) -> None:
        with self._task.filling():
            self._fill_steps()

    def _fill_steps(self) -> None:
        for step, operator in self._operators.items():
            if not self._needs_filling(step):
                continue
            match operator:
                case SourceTable():
                    self._fill_table(operator)
                case TableLookup():
                    self._fill_lookup(operator)
                case TableJoin():
                    self._fill_table_join(operator)
                case Subscriptions():
                    table = TableRows(step.inputs[0], self._operators)
                    self._send(table, self._differing(table, operator, operator.store.peek), operator)
                case GroupRows():
                    self._fill_groups(operator)
                case Results():
                    self._fill_left_rows(operator)
        if joins := [step for step in self._operators if step.topic in self._plan.digests]:
            digests = [self._plan.digests[step.topic] for step in joins if step not in self._unfinished]
            self._task.set_digests([self._plan.digest_format, *digests])

    def _needs_filling(self, step: Step) -> bool:
        if step.topic not in self._plan.computed and self._new.isdisjoint(step.upstream()):
            return False
        committed = self._committed_digests(step)
        return not committed or any(self._plan.digests.get(step.topic) not in each for each in committed)

    def _committed_digests(self, step: Step) -> list[list[str]]:
        found = (self._task.committed_digests.get(each, []) for each in step.upstream(within_task=True))
        return [each for each in found if self._plan.digest_format in each]

    def _differing(
        self, table: TableRows, join: StatefulOperator, copy_of: Callable[[bytes], bytes | None]
    ) -> Rows:
        if join.step in self._new:
            return table.differing(join, copy_of, Copies.NONE)
        has_changed = self._committed_digests(join.step) or not self._new.isdisjoint(table.step.upstream())
        rows = table.differing(join, copy_of, Copies.OUTDATED if has_changed else Copies.UNKNOWN)
        if table.has_stale_copies:
            self._unfinished.add(join.step)
        return rows

    def _fill_table(self, table: SourceTable) -> None:
        for batch, keys in replay(self._source_of(table), self._read, reports_errors=True):
            for key, data in zip(keys, table.raw_values(batch, 0) or (), strict=True):
                table.store.put(key, data)

    def _fill_groups(self, groups: GroupRows) -> None:
        table = TableRows(groups.step.inputs[0], self._operators)
        remaining = table.keys(groups)
        while keys := list(islice(remaining, 1_000)):
            for index, error in regroup(table, groups, keys, self._time).items():
                key = keys[index]
                if groups.step in self._new or isinstance(error, SchemaRegistryError):
                    record = Columns([groups.step.key.decode(key)], [table.table.store.peek(key)], [0])
                    groups.fail(record, 0, error)
                else:
                    self._unfinished.add(groups.step)
                    warn_of_failure(groups, "keeps the earlier form of rows that now fail", key, error)

    # --- joins of a stream with a table ---

    def _fill_lookup(self, join: TableLookup) -> None:
        table, history = TableRows(join.step.inputs[1], self._operators), join.history
        is_new = join.step in self._new
        rows = self._differing(table, join, history.newest_row)
        join.placement.check_records(rows, 1)
        changed: set[bytes] = set()
        if is_new:
            join.watermark_dated = NO_TIME
        if isinstance(table.table, SourceTable) and not join.step.config.is_latest and (rows or is_new):
            changed, dated = self._replay_versions(join, table, rows)
            # A table need not be sorted by time, so its stored row may be any of the key's versions.
            rows = {
                key: row
                for key, row in rows.items()
                if key not in dated and not any(table.are_equal(row, it) for _, it in history.versions(key))
            }
        for key, row in rows.items():
            history.replace_newest(key, row)
        self._report(join, len(changed | rows.keys()))

    def _replay_versions(
        self, join: TableLookup, table: TableRows, rows: Rows
    ) -> tuple[set[bytes], set[bytes]]:
        """Take the versions of `rows`, or of all in a new join, from the topic, which has their times.
        Return the keys that have changed, and those whose newest version was in the topic.
        """
        history, source = join.history, self._source_of(table.table)
        known = {key: found[-1][0] for key in rows if (found := history.versions(key))}
        changed, dated = set[bytes](), set[bytes]()
        for read, read_keys in replay(source, self._read, reports_errors=False):
            wanted = [index for index, key in enumerate(read_keys) if key in rows or join.step in self._new]
            batch, keys = read.take(wanted), [read_keys[index] for index in wanted]
            records = zip(keys, table.table.raw_values(batch, 0) or (), strict=True)
            values = [table.version(join, key, data, rows) for key, data in records]
            missing = []
            for index, (key, row, time) in enumerate(zip(keys, values, batch.row_times(), strict=True)):
                if key in known:
                    if history.replace(key, time, row):
                        changed.add(key)
                    if time == known[key]:
                        dated.add(key)
                else:
                    missing.append(index)
            if added := [keys[index] for index in missing]:
                join.add_versions(batch.with_values(values).take(missing), added)
                join.finish()
                changed.update(added)
                dated.update(added)
        return changed, dated

    # --- joins of two tables ---

    def _fill_table_join(self, join: TableJoin) -> None:
        sides = [
            self._differing(TableRows(each, self._operators), join, partial(join.row, side))
            for side, each in enumerate(join.step.inputs)
        ]
        if keys := list(sides[0] | sides[1]):
            pairs = [[rows.get(key, join.row(side, key)) for side, rows in enumerate(sides)] for key in keys]
            reach = self._paths_to_sinks(
                self._plan.new_sinks[join.step.topic] if join.step in self._new else ()
            )
            decoded = list(map(join.step.key.decode, keys))
            join.replace_pairs(Columns(decoded, pairs, [self._time] * len(keys), reach=reach))
        self._report(join, len(keys))

    def _paths_to_sinks(self, new_sinks: Collection[str]) -> set[Step]:
        """Return the steps that lead to `new_sinks` or to the topics of tables, where a repeated row does no
        harm. Later joins are filled in their turn.
        """
        reached: set[Step] = set()
        for step in reversed(self._operators):
            is_target = step.role is Role.SINK and (step.is_table or step.topic in new_sinks)
            leads_on = any(each.step in reached for each, _ in self._operators[step].outputs)
            if is_target or (leads_on and step.role not in STATEFUL):
                reached.add(step)
        return reached

    def _fill_left_rows(self, join: Results) -> None:
        references = operator_of(self._operators, join.step.inputs[0], ForeignKeys)
        table, is_new = TableRows(references.step.inputs[0], self._operators), join.step in self._new
        rows = self._differing(table, join, join.left_row)
        if not is_new:  # A row for which `on` fails has no copy, and has been reported.
            absent = [key for key in rows if join.left_row(key) is None]
            _, errors = map_column(references.foreign_key_of, [rows[key] for key in absent])
            for index in errors:
                del rows[absent[index]]
        self._send(table, rows, references)

    def _send(self, table: TableRows, rows: Rows, join: StatefulOperator) -> None:
        if rows:
            batch = table.as_batch(rows, self._time)
            join.receive(join.call_for_rows(skipping_none(table.step.value.decode), batch, batch.values), 0)
        self._report(join, len(rows))

    def _source_of(self, table: StatefulOperator) -> Source:
        return operator_of(self._operators, table.step.inputs[0], Source)

    def _report(self, join: StatefulOperator, rows: int) -> None:
        if rows:
            (_logger.info if join.step in self._new else _logger.warning)(
                "step '%s' has taken %d new or changed rows from its tables in partition %d",
                join.step.name,
                rows,
                join.context.partition,
            )
