"""Describes what changed functions and types do to the stored rows and the results of an application."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from streamkeep.streams.engine.fill_work import Code, Committed, Copies, FillPlan, Work, short_name
from streamkeep.streams.engine.reach import has_foreign_key_join, left_out, reach_of, repeating_topics
from streamkeep.streams.engine.stateless import TableChanges
from streamkeep.streams.engine.step import ACCUMULATING, STATEFUL, Role, Step, underlying_table
from streamkeep.streams.topology.about import About
from streamkeep.streams.topology.changes import Change
from streamkeep.streams.topology.layout import Layout
from streamkeep.streams.warning_codes import WarningCode
from streamkeep.topic_partition import TopicPartition


def describe_code_changes(
    layout: Layout, stored: About, plan: FillPlan, offsets: Mapping[TopicPartition, Committed]
) -> list[Change]:
    """`offsets` has the metadata of the application's committed offsets."""
    stateful = [each for each in layout.graph.steps if each.role in STATEFUL]
    new = {each for each in stateful if each.topic not in stored.internal}
    changes: list[Change] = []
    for step in stateful:
        # A new step has no rows to correct, and neither has one whose task has never committed.
        if step not in new and (committed := _committed_with(step, offsets)):
            changes += _of_step(step, layout, plan, committed, new)
    # Several changed steps may have the same effect on a step after them, which is said once.
    return list({each.text: each for each in changes}.values())


def _committed_with(step: Step, offsets: Mapping[TopicPartition, Committed]) -> list[Committed]:
    """Return the metadata of the offsets of the step's inputs, which says what code has made its rows."""
    topics = {each.topic for each in step.upstream(within_task=True)}
    return [each for name, each in offsets.items() if name.topic in topics]


def _of_step(
    step: Step, layout: Layout, plan: FillPlan, committed: Sequence[Committed], new: Collection[Step]
) -> Iterator[Change]:
    steps = layout.graph.steps
    work = plan.work(step, committed, new) if step.topic in plan.digests else Work()
    earlier = plan.earlier_code(step, committed)
    if work.copies is Copies.OUTDATED or work.rewrite:
        for each in (*_recomputed(step, work, steps), *_ordinary_updates(step, layout)):
            yield each._replace(step=each.step or step)
    elif step.joins_tables and not earlier:
        yield _unknown(step)
    if not step.joins_tables and (code := plan.results.get(step.topic)):
        yield from _rewritten(steps, _changed_outputs(code, earlier))


def _changed_outputs(code: Code, earlier: Sequence[Code]) -> set[str]:
    return {name for each in earlier for name in code.changed_sinks(each)}


def _recomputed(step: Step, work: Work, steps: Collection[Step]) -> Iterator[Change]:
    name = f"step '{step.name}'"
    if step.role is Role.LOOKUP:
        text = f"{name} recomputes the rows of its table; the records that it has joined keep their results"
        yield Change(text, WarningCode.NOT_RECOMPUTED)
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
                    yield Change(text, WarningCode.ROWS_RECOUNTED)
        elif step.role is Role.SINK and step.is_table and _corrects(changed, step):
            yield _new_records(
                step, steps, f"topic '{step.topic}' gets the recomputed results as new records"
            )


def _new_records(sink: Step, steps: Collection[Step], text: str) -> Change:
    """A table's topic is meant to get a row again. Only a step that takes it for an event is misled."""
    if not (counting := [f"'{it.name}'" for it in steps if _counts_records(it, sink.topic)]):
        return Change(text, step=sink)
    return Change(
        f"{text}, so a reader that adds its records up counts those rows again, as these steps do: "
        f"{', '.join(counting)}; aggregate it as a table, with group_by",
        WarningCode.ROWS_RECOUNTED,
        sink,
    )


def _corrects(changed: Step, step: Step) -> bool:
    """Return whether the rows of `changed` reach `step` without becoming a stream."""
    is_stream = step.operator is TableChanges or step.role in ACCUMULATING
    return step is changed or (not is_stream and any(_corrects(changed, each) for each in step.inputs))


def _counts_records(step: Step, topic: str) -> bool:
    return step.role in ACCUMULATING and topic in repeating_topics(step)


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
        yield Change(text, WarningCode.NOT_RECOMPUTED if name in unreached else WarningCode.ROWS_RECOUNTED)


def _unknown(join: Step) -> Change:
    return Change(
        f"step '{join.name}' keeps its results, because its offsets do not record its function yet; if that "
        "has changed, give the join a new version= in the next deployment",
        WarningCode.NOT_RECOMPUTED,
    )


def _rewritten(steps: Collection[Step], sinks: Collection[str]) -> Iterator[Change]:
    for step in steps:
        if step.role is Role.SINK and short_name(step.topic) in sinks:
            text = f"the steps that write topic '{step.topic}' have changed, so it gets all rows again"
            yield _new_records(step, steps, text)
