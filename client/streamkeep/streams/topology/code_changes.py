"""Describes what changed functions and types do to the stored rows and the results of an application."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from streamkeep.streams.engine.fill_work import Committed, Copies, FillPlan, Work, short_name
from streamkeep.streams.engine.offset_metadata import OffsetMetadata
from streamkeep.streams.engine.reach import feeding_topics, has_foreign_key_join, left_out, reach_of
from streamkeep.streams.engine.stateless import TableChanges
from streamkeep.streams.engine.step import ACCUMULATING, STATEFUL, Role, Step, underlying_table
from streamkeep.streams.topology.about import About
from streamkeep.streams.topology.changes import Change
from streamkeep.streams.topology.consent import token_for
from streamkeep.streams.topology.layout import Layout
from streamkeep.streams.warning_codes import WarningCode
from streamkeep.topic_partition import TopicPartition


def describe_code_changes(
    layout: Layout, stored: About, code: str, plan: FillPlan, offsets: Mapping[TopicPartition, OffsetMetadata]
) -> list[Change]:
    """`code` is as in `About`, and `offsets` has the metadata of the application's committed offsets."""
    stateful = [each for each in layout.graph.steps if each.role in STATEFUL]
    new = {each for each in stateful if each.topic not in stored.internal}
    changes: list[Change] = []
    for step in stateful:
        # A new step has no rows to correct, and neither has one whose task has never committed.
        if step not in new and (committed := _committed_with(step, offsets)):
            is_comparable = stored.code.startswith(f"{plan.digest_format} ")
            changes += _of_step(step, layout, plan, committed, new, is_comparable=is_comparable)
            changes += _skipped_updates(layout.graph.app, step, plan, offsets)
    if stored.code != code and stored.code.rpartition(" ")[0] == code.rpartition(" ")[0] != "":
        changes = [_of_constant(layout.graph.app, each) for each in changes]
    # Several changed steps may have the same effect on a step after them, which is said once. Tasks that have
    # yet to commit the recorded program show its changes again.
    return list({each.text: each._replace(is_expected=stored.code == code) for each in changes}.values())


def _of_constant(app: str, change: Change) -> Change:
    """Nothing tells a new rate from a start time, for which neither a reset nor one consent would last."""
    token = token_for(app, change.text)
    return change._replace(
        text=f"{change.text} (a constant that the program obtains as it starts has another value)",
        remedy=f"If it differs at every start, as a time does, always pass `--accept {token}`. Otherwise, to "
        f"compute the results again from the inputs, run `streamctl streams reset {app}`",
        lasting_token=token,
    )


def _skipped_updates(
    app: str, table: Step, plan: FillPlan, offsets: Mapping[TopicPartition, OffsetMetadata]
) -> Iterator[Change]:
    """A table never stores an update that it cannot decode, so new types alone do not bring that back."""
    if table.role is not Role.TABLE:
        return
    topic = table.inputs[0].topic
    skipped_by = {each.skipped_by for name, each in offsets.items() if name.topic == topic}
    if skipped_by - {None, "", plan.table_types[topic]}:
        yield Change(
            f"the table of '{topic}' lacks the updates that its earlier types could not decode",
            inexact=table,
            remedy=f"To read them again, run `streamctl streams reset {app} --step {table.name}`",
        )


def _committed_with(step: Step, offsets: Mapping[TopicPartition, Committed]) -> list[Committed]:
    """Return the metadata of the offsets of the step's inputs, which says what code has made its rows."""
    topics = {each.topic for each in step.upstream(within_task=True)}
    return [each for name, each in offsets.items() if name.topic in topics]


def _of_step(
    step: Step,
    layout: Layout,
    plan: FillPlan,
    committed: Sequence[Committed],
    new: Collection[Step],
    *,
    is_comparable: bool,
) -> Iterator[Change]:
    steps = layout.graph.steps
    work = plan.work(step, committed, new) if step.topic in plan.digests else Work()
    earlier = plan.earlier_code(step, committed)
    if work.copies is Copies.OUTDATED or work.rewrite:
        yield from _recomputed(step, work, steps)
        yield from _ordinary_updates(step, layout)
    elif work.copies is Copies.UNKNOWN or (step.joins_tables and not earlier):
        yield _unknown(step, is_comparable=is_comparable)
    if not step.joins_tables and (code := plan.results.get(step.topic)):
        yield from _rewritten(steps, {name for each in earlier for name in code.changed_sinks(each)})


def _recomputed(step: Step, work: Work, steps: Collection[Step]) -> Iterator[Change]:
    name = f"step '{step.name}'"
    if step.role is Role.LOOKUP:
        text = f"{name} recomputes the rows of its table; the records that it has joined keep their results"
        yield Change(text, inexact=step)
    elif step.joins_tables:
        yield Change(f"{name} has changed, so it recomputes its results and corrects the tables after it")
        for each in steps:
            if each.operator is TableChanges and underlying_table(each) is step:
                yield from _streams(each, work, steps)
    elif step.role is not Role.FOREIGN_KEY:
        yield Change(f"{name} has changed, so it recomputes its rows")


def _ordinary_updates(changed: Step, layout: Layout) -> Iterator[Change]:
    """Name who gets corrections through a group or a table's topic, after which they look like any update."""
    steps = layout.graph.steps
    for step in steps:
        if step.operator is TableChanges:
            if any(it.role is Role.GROUP and _corrects(changed, it) for it in step.upstream()):
                for reader in left_out(step, steps, ()):
                    text = (
                        f"{reader} gets an update for each group of '{step.name}' that this changes, so "
                        "adding the updates up counts it again; aggregate groups as a table, with group_by"
                    )
                    yield Change(text, inexact=step)
        elif step.role is Role.SINK and step.is_table and _corrects(changed, step):
            yield _new_records(
                step, steps, f"topic '{step.topic}' gets the recomputed results as new records"
            )


def _new_records(sink: Step, steps: Collection[Step], text: str) -> Change:
    """A table's topic is meant to get a row again. Only a step that takes it for an event is misled."""
    if not (counting := [f"'{it.name}'" for it in steps if _counts_records(it, sink.topic)]):
        return Change(text)
    return Change(
        f"{text}, so a reader that adds its records up counts those rows again, as these steps do: "
        f"{', '.join(counting)}; aggregate it as a table, with group_by",
        inexact=sink,
    )


def _corrects(changed: Step, step: Step) -> bool:
    """Return whether the rows of `changed` reach `step` without becoming a stream."""
    is_stream = step.operator is TableChanges or step.role in ACCUMULATING
    return step is changed or (not is_stream and any(_corrects(changed, each) for each in step.inputs))


def _counts_records(step: Step, topic: str) -> bool:
    """A group emits only results that have changed, so it repeats no record."""
    return step.role in ACCUMULATING and topic in feeding_topics(step, unless_through=("group_by",))


def _streams(changes: Step, work: Work, steps: Collection[Step]) -> Iterator[Change]:
    passes_altered = has_foreign_key_join(changes) and work.copies is Copies.OUTDATED
    unreached = left_out(changes, steps, reach_of(changes, steps) if passes_altered else ())
    for name in left_out(changes, steps, ()):
        if name in unreached:
            text = f"{name} does not get the recomputed results of '{changes.name}', apart from deleted "
            text += "and new rows" if passes_altered else "rows"
        else:
            text = f"{name} gets an update for each result of '{changes.name}' that a recomputed row changes"
            text += ", but not for those that only the join's own code changes" if work.rewrite else ""
            text += "; unless it replaces the key's earlier value, that row counts twice"
        yield Change(text, inexact=changes)


def _unknown(step: Step, *, is_comparable: bool) -> Change:
    """`is_comparable` says whether the recorded program's digest tells if the program has changed at all."""
    text = (
        f"step '{step.name}' keeps its rows and results, because its offsets do not say which functions have "
        "computed them; if those have changed, give it or its table a new version= in the next deployment"
    )
    return Change(text, inexact=step) if is_comparable else Change(text, WarningCode.EARLIER_RELEASE)


def _rewritten(steps: Collection[Step], sinks: Collection[str]) -> Iterator[Change]:
    for step in steps:
        if step.role is Role.SINK and short_name(step.topic) in sinks:
            text = f"the steps that write topic '{step.topic}' have changed, so it gets all rows again"
            yield _new_records(step, steps, text)
