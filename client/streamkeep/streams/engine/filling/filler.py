"""Fills a task's new tables and joins, and corrects the rows and results of those whose code has changed.

It runs before the task's first record. Each commit records the digests of the steps that are done and the
work that is left, so whichever version of the program gets the task next finishes or undoes it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Generator, Iterable, Iterator
from contextlib import AbstractContextManager
from functools import partial
from itertools import filterfalse

from msgspec.structs import replace

from streamkeep.streams.codecs import skipping_none
from streamkeep.streams.engine.columns import Columns, Correction, map_column
from streamkeep.streams.engine.compared_text import Comparisons
from streamkeep.streams.engine.corrections import Rewrite
from streamkeep.streams.engine.fill_work import Committed, Copies, FillPlan, Work, short_name
from streamkeep.streams.engine.filling.lookups import VersionFiller
from streamkeep.streams.engine.filling.outputs import OutputWriter
from streamkeep.streams.engine.filling.replay import ReadTopic, replay
from streamkeep.streams.engine.filling.rows import Rows, TableRows, chunks, keys_of, operator_of, size_of
from streamkeep.streams.engine.foreign_keys import ForeignKeys, Results, Subscriptions
from streamkeep.streams.engine.grouping.rows import GroupRows
from streamkeep.streams.engine.inputs import Source
from streamkeep.streams.engine.joins import TableLookup
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.state.store import Backend
from streamkeep.streams.engine.step import STATEFUL, Role, Step
from streamkeep.streams.engine.tables import SourceTable, TableJoin
from streamkeep.streams.engine.task import Task
from streamkeep.streams.times import NO_TIME
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

OpenScratch = Callable[[TopicPartition], AbstractContextManager[Backend]]
"""Opens an empty, temporary store for the step that has a changelog partition."""


class Filler:
    """Brings the tables and joins of one restored task up to date."""

    def __init__(self, task: Task, plan: FillPlan, read: ReadTopic, open_scratch: OpenScratch) -> None:
        self._operators = task.operators
        self._task = task
        task.table_types = plan.table_types
        self._plan = plan
        self._read = read
        self._open_scratch = open_scratch
        self._work = dict(_work_of(task, plan))
        """What is left to do, in the order of the steps."""
        self._outputs = self._outdated_outputs()
        """For each table, the short names of the outputs to which it has yet to write its rows."""
        self._stale: set[Step] = set()
        """The steps that keep the earlier form of some rows. The next start compares their rows again."""
        self._taken = Counter[Step]()
        time = max((each.time for each in task.sources), default=NO_TIME)
        self._time = task.context.environment.now_ms() if time == NO_TIME else time
        """The timestamp of the results, since stored rows have none."""

    def run(self) -> Generator[int]:
        """Do the work in small parts. After each, yield about how many bytes it holds in memory until the
        next commit, which the caller may make then.
        """
        with self._task.filling():
            for step in self._operators:
                if step.operator is GroupRows and step.config.drops_none and step not in self._work:
                    yield from self._find_rows_left_out(operator_of(self._operators, step, GroupRows))
            self._record()
            for step, work in list(self._work.items()):
                self._task.context.retries.discard(step.topic)
                yield from self._fill(step, work)
                self._report(step)
                del self._work[step]
                self._record()
            for step, outputs in list(self._outputs.items()):
                writer = OutputWriter(
                    operator_of(self._operators, step, StatefulOperator), outputs, self._time
                )
                yield from writer.write()
                if not writer.has_failed:
                    del self._outputs[step]
                    self._record()
        is_decided = self._task.context.environment.are_groups_settled
        has_groups = any(it.role is Role.GROUP for it in self._task.context.environment.partitions)
        self._task.awaits_groups = has_groups and not is_decided and bool(self._stale or self._outputs)

    def _find_rows_left_out(self, groups: GroupRows) -> Iterator[int]:
        """Let a step of 0.8.0 refuse the stored rows whose group is None, which may never be updated."""
        table = TableRows(groups.step.inputs[0], groups, Copies.OUTDATED)
        for keys in chunks(filterfalse(groups.store.has, keys_of(table))):
            rows, _ = map_column(table.value, keys, list(map(table.table.store.peek, keys)))
            groups.contributions(keys, rows)
            yield 0

    def _outdated_outputs(self) -> dict[Step, set[str]]:
        found = {}
        for step in (each for each in self._operators if each.topic in self._plan.results and each.is_table):
            work = self._work.get(step, Work())
            if step.joins_tables and (work.copies is Copies.NONE or work.rewrite):
                continue  # Its own work writes all its results.
            found[step] = self._plan.outdated_outputs(step, _committed(self._task, step))
            is_read_again = step.role is Role.TABLE and step in self._work
            if is_read_again and operator_of(self._operators, step.inputs[0], Source).has_skipped:
                found[step] = set(self._plan.results[step.topic].sinks)
        return {step: outputs for step, outputs in found.items() if outputs}

    def _fill(self, step: Step, work: Work) -> Iterator[int]:
        match operator := self._operators[step]:
            case SourceTable():
                yield from self._fill_table(operator)
            case GroupRows():
                yield from self._fill_groups(operator, work)
            case TableLookup():
                yield from self._fill_lookup(operator, work)
            case TableJoin():
                yield from self._fill_table_join(operator, work)
            case Subscriptions():
                yield from self._fill_right_rows(operator, work)
            case Results():
                yield from self._fill_left_rows(operator, work)

    def _record(self) -> None:
        plan, steps = self._plan, self._operators
        unfinished = self._stale | {step for step, work in self._work.items() if work.copies}
        digests = [
            plan.digests[it.topic] for it in steps if it.topic in plan.digests and it not in unfinished
        ]
        code = {short_name(step.topic): found for step in steps if (found := plan.code(step))}
        for step, outputs in self._outputs.items():
            code[short_name(step.topic)] = plan.results[step.topic].without_rows_in(outputs)
        work = {short_name(step.topic): each for step, each in self._work.items()}
        self._task.set_digests(
            [plan.digest_format, *digests] if digests or unfinished or code else [], code, work
        )
        context, left = self._task.context, self._work.items()
        context.unfilled = {step for step, each in left if each.copies >= Copies.OUTDATED}
        context.unwritten = {step for step, each in left if each.rewrite is Rewrite.DELETIONS}

    def _differing(
        self, table: TableRows, keys: Iterable[bytes], copy_of: Callable[[bytes], bytes | None]
    ) -> Rows:
        rows = table.differing(keys, copy_of)
        self._taken[table.join.step] += len(rows)
        if table.has_postponed:
            self._stale.add(table.join.step)
        return rows

    def _fill_table(self, table: SourceTable) -> Iterator[int]:
        source = self._source_of(table)
        source.has_skipped = False
        for batch, keys in replay(source, self._read, reports_errors=True):
            values = table.raw_values(batch, 0) or ()
            table.store.put_all(keys, values)
            yield size_of(values)

    def _fill_groups(self, groups: GroupRows, work: Work) -> Iterator[int]:
        table = TableRows(groups.step.inputs[0], groups, max(work.copies, Copies.OUTDATED))
        for chunk in chunks(keys_of(table)):
            stored = dict(table.known(chunk))
            keys = list(stored)
            rows, errors = map_column(table.value, keys, list(stored.values()))
            Comparisons(groups.step, groups.context).check(rows)
            contributions, failures = groups.contributions(keys, rows)
            for index, error in (failures | errors).items():
                if not table.fail(keys[index], error):
                    contributions[index] = groups.store.peek(keys[index])
            groups.replace(keys, contributions, [self._time] * len(keys))
            yield size_of(map(groups.store.peek, keys))
        if table.has_postponed:
            self._stale.add(groups.step)

    # --- joins of a stream with a table ---

    def _fill_lookup(self, join: TableLookup, work: Work) -> Iterator[int]:
        table, is_new = TableRows(join.step.inputs[1], join, work.copies), work.copies is Copies.NONE
        if is_new:
            join.watermark_dated, join.has_missed = NO_TIME, False

        def differing() -> Iterator[Rows]:
            for keys in chunks(keys_of(table)):
                # A new join that was interrupted may have only some versions of a row.
                rows = self._differing(
                    table, keys, (lambda _key: None) if is_new else join.history.newest_row
                )
                join.placement.check_records(rows, 1)
                yield rows

        if isinstance(table.table, SourceTable) and not join.step.config.is_latest:
            records = replay(self._source_of(table.table), self._read, reports_errors=False)
            with self._open_scratch(TopicPartition(join.step.topic, join.context.partition)) as notes:
                yield from VersionFiller(join, table, notes, is_new=is_new).fill(differing(), records)
            return
        for rows in differing():
            for key, row in rows.items():
                join.history.replace_newest(key, row)
            yield size_of(rows.values())

    # --- joins of two tables by key ---

    def _fill_table_join(self, join: TableJoin, work: Work) -> Iterator[int]:
        tables = [TableRows(each, join, work.copies) for each in join.step.inputs]
        reach = self._paths_to_sinks(self._plan.new_sinks[join.step.topic])
        for keys in chunks(keys_of(*tables, with_copies=bool(work.rewrite or work.retries))):
            sides = [
                self._differing(table, keys, partial(join.row, side)) for side, table in enumerate(tables)
            ]
            pairs = {
                key: [rows[key] if key in rows else join.row(side, key) for side, rows in enumerate(sides)]
                for key in keys
                if work.rewrite
                or key in sides[0]
                or key in sides[1]
                or (work.retries and join.is_pending(key))
            }
            decoded = list(map(join.step.key.decode, pairs))
            batch = Columns(decoded, list(pairs.values()), [self._time] * len(pairs))
            if work.copies is Copies.NONE:
                join.replace_pairs(replace(batch, reach=reach))
            else:
                join.correct(batch, work.rewrite)
            yield size_of(row for pair in pairs.values() for row in pair)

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

    # --- foreign-key joins ---

    def _fill_right_rows(self, join: Subscriptions, work: Work) -> Iterator[int]:
        table = TableRows(join.step.inputs[0], join, work.copies)
        for keys in chunks(keys_of(table)):
            rows = self._differing(table, keys, join.store.peek)
            join.replace_rows(rows, outdated=table.skipped)
            if rows and not work.resends:
                work = self._work[join.step] = replace(work, resends=True)
                self._record()
            yield size_of(rows.values())
        # Even an unchanged row is sent, so that its subscribers learn which version has computed it.
        for subscriptions in chunks(join.subscriptions() if work.resends else ()):
            yield size_of(each.right for each in join.resend(subscriptions, self._time))

    def _fill_left_rows(self, join: Results, work: Work) -> Iterator[int]:
        references = operator_of(self._operators, join.step.inputs[0], ForeignKeys)
        table, is_new = TableRows(references.step.inputs[0], join, work.copies), work.copies is Copies.NONE
        reviews = bool(work.rewrite or work.retries or work.copies is Copies.OUTDATED)
        checks_keys = work.rewrite is Rewrite.DELETIONS  # `on` may have changed.
        whole = TableRows(table.step, join, Copies.OUTDATED) if checks_keys else table
        if work.copies is Copies.OUTDATED:
            join.expect_versions()
        for keys in chunks(keys_of(whole, with_copies=reviews)):
            copies = {key: join.left_row(key) for key in keys}
            rows = self._differing(table, keys, copies.get)
            if checks_keys and work.copies is Copies.CURRENT:
                rows = self._differing(whole, [key for key in keys if copies[key] is None], copies.get)
            if not is_new:
                _drop_reported(rows, copies, references)
            if checks_keys:
                rows = {key: row for key, row in copies.items() if references.has_moved(key, row)} | rows
            if rows:
                correction = Correction(table.may_be_mixed(rows))
                batch = replace(table.as_batch(rows, self._time), correction=None if is_new else correction)
                decode = skipping_none(table.step.value.decode)
                references.receive(references.call_for_rows(decode, batch, batch.values), 0)
                if correction.failed:
                    self._stale.add(join.step)
            reviewed = join.review(keys, work.rewrite, self._time) if reviews else []
            yield size_of(rows.values()) + size_of(it for row in reviewed for it in (row.left, row.right))

    def _source_of(self, table: StatefulOperator) -> Source:
        return operator_of(self._operators, table.step.inputs[0], Source)

    def _report(self, step: Step) -> None:
        if self._taken[step]:
            _logger.info(
                "step '%s' has taken %d new or changed rows from its tables in partition %d",
                step.name,
                self._taken[step],
                self._task.context.partition,
            )


def _committed(task: Task, step: Step) -> list[Committed]:
    return [task.resumed[each] for each in step.upstream(within_task=True) if each in task.resumed]


def _work_of(task: Task, plan: FillPlan) -> Iterator[tuple[Step, Work]]:
    stateful = [each for each in task.operators.values() if isinstance(each, StatefulOperator)]
    new = {each.step for each in stateful if each.step.topic in plan.added and each.store.is_empty()}
    for step in (each.step for each in stateful):
        is_filled = step.role is Role.TABLE or step.topic in plan.digests
        if is_filled and (work := plan.work(step, _committed(task, step), new)) != Work():
            yield step, work


def _drop_reported(rows: Rows, copies: Rows, references: ForeignKeys) -> None:
    """Drop the rows that have no copy because `on` fails for them. They have met the error policy."""
    absent = [key for key in rows if copies[key] is None]
    _, errors = map_column(references.foreign_key_of, [rows[key] for key in absent])
    for index in errors:
        del rows[absent[index]]
