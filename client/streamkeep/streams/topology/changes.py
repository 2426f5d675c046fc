"""Describes what a deployment changes, for the application's log and for `streamctl streams check`."""

from __future__ import annotations

from collections.abc import Container, Iterator
from datetime import UTC, datetime
from typing import NamedTuple

from streamkeep.streams.engine.reach import feeding_topics
from streamkeep.streams.engine.step import STATEFUL, Role, Step, underlying_table
from streamkeep.streams.topology.about import (
    About,
    InternalTopic,
    Reprocessing,
    ResetStage,
    kept_aggregates,
    misfit,
    table_sinks,
    without_topics,
)
from streamkeep.streams.topology.layout import Layout
from streamkeep.streams.topology.reprocessing import (
    after_sessions,
    cuts_window,
    earliest_windows,
    first_intact_windows,
    first_open_windows,
    plan_lead_in,
)
from streamkeep.streams.warning_codes import WarningCode


class Change(NamedTuple):
    """One effect of a deployment. It has a `code` if it is a warning of an outside event."""

    text: str
    code: WarningCode | None = None
    inexact: Step | None = None
    """The step whose results will differ from those of a fresh run. That needs consent (`consent.py`)."""
    is_expected: bool = False
    """Whether consent was given already, by a reset or by an earlier start of the same program."""
    remedy: str = ""
    """What makes the results exact, unless that is a reset of the whole application."""
    lasting_token: str = ""
    """What accepts the change at every start, if it can recur although the program stays the same."""

    @property
    def is_exact(self) -> bool:
        return self.code is None and self.inexact is None

    def __str__(self) -> str:
        return self.text if self.code is None else f"{self.text} [{self.code}]"


def describe_changes(
    layout: Layout,
    stored: About | None,
    current: About,
    existing: Container[str],
    renewed: Container[str],
    *,
    read: Container[str],
) -> list[Change]:
    """`existing` are the topics that exist before the deployment. `renewed` and `read` are as in `Plan`."""
    if stored is None:
        return [Change("it starts for the first time, and reads its inputs from the beginning")]
    changes = list(_topic_changes(layout, stored, current, read))
    kept = without_topics(stored, renewed)
    changes += _undone(kept, current)
    is_reset = stored.reset_stage is ResetStage.AWAITING_START
    if is_reset:
        changes += _reprocessing(layout, current)
    for step in (each for each in layout.graph.steps if each.role in STATEFUL):
        new = current.internal[step.topic]
        if step.topic in kept.internal:
            changes += _additions(step, kept.internal[step.topic], new, read)
        elif not is_reset or new.kind == "other":
            was_reset = _was_reset(new.step, stored, current)
            changes += (each._replace(is_expected=was_reset) for each in _new_step(step, read))
    if not is_reset:
        changes += _unfilled_readers(layout, kept)
    return [*changes, *_stale_outputs(layout, stored, existing)]


def _was_reset(step: str, stored: About, current: About) -> bool:
    """Return whether a reset has dropped this step, or one that it may replace under a new name."""
    present = {each.step for each in current.internal.values()}
    return step in stored.reset_steps or not present.issuperset(stored.reset_steps)


def _has_missed_records(step: Step, read: Container[str]) -> bool:
    return any(each in read for each in feeding_topics(step))


def _unfilled_readers(layout: Layout, stored: About) -> Iterator[Change]:
    """The rows with which a join of tables is filled do not reach the streams that might count them twice."""
    for step in layout.graph.steps:
        if step.role is Role.SINK and step.topic in stored.sinks:
            name = f"topic '{step.topic}'"
        elif step.role in STATEFUL and step.topic in stored.internal:
            name = f"step '{step.name}'"
        else:
            continue
        streams = (each for each in step.inputs if not each.is_table)
        for join in dict.fromkeys(it for each in streams for it in _feeding_table_joins(each)):
            if join.topic not in stored.internal:
                text = f"{name} gets only the later changes of '{join.name}'"
                yield Change(text, inexact=join, is_expected=join.name in stored.reset_steps)


def _feeding_table_joins(step: Step) -> Iterator[Step]:
    if step.role is Role.TABLE_JOIN:
        yield step
    if step.role is Role.TABLE_JOIN or step.role not in STATEFUL:
        for each in step.inputs:
            yield from _feeding_table_joins(each)


def _stale_outputs(layout: Layout, stored: About, existing: Container[str]) -> Iterator[Change]:
    """A new join or group does not know its output's earlier rows, unless a reset has noted them."""
    for sink in (each for each in layout.graph.steps if each.role is Role.SINK and each.is_table):
        if sink.topic not in existing or sink.topic not in stored.sinks:
            continue
        tables = (each for each in sink.upstream() if each.joins_tables or each.role is Role.GROUP)
        if (new := next((each for each in tables if each.topic not in stored.internal), None)) is None:
            continue
        yield _stale_output(layout, stored, sink, is_grouped=new.role is Role.GROUP)


def _stale_output(layout: Layout, stored: About, sink: Step, *, is_grouped: bool) -> Change:
    lacking = "group that now has no rows" if is_grouped else "row for which its join now has no result"
    text = f"topic '{sink.topic}' keeps any earlier {lacking}"
    if not stored.reset_steps and stored.reset_stage is not ResetStage.AWAITING_START:
        return Change(text, inexact=sink, remedy=_deleting(sink))
    remedy = "to drop those, delete the topic when you reset the step"
    if sink in table_sinks(layout.graph):
        remedy = "those that `streams reset` has announced are deleted once the application has caught up"
    return Change(f"{text}; {remedy}", WarningCode.STALE_RESULTS_KEPT)


def _deleting(sink: Step) -> str:
    return f"To drop those, run `streamctl topic delete {sink.topic}`; it then gets all rows again"


def filled_outputs(layout: Layout, stored: About) -> list[Step]:
    """Return the new outputs of tables, which get all stored rows."""
    sinks = (each for each in layout.graph.steps if each.role is Role.SINK and each.is_table)
    return [each for each in sinks if each.topic and each.topic not in stored.sinks]


def describe_deleted_output(topic: str) -> Change:
    return Change(f"the output '{topic}' was deleted, so it gets all rows of its table again")


def describe_used_output(sink: Step) -> Change:
    text = f"the new output '{sink.topic}' already has records, and keeps those whose keys its table lacks"
    return Change(text, inexact=sink, remedy=_deleting(sink))


def _topic_changes(layout: Layout, stored: About, current: About, read: Container[str]) -> Iterator[Change]:
    for topic in sorted(set(current.sources) - set(stored.sources)):
        yield Change(f"the new input '{topic}' is read from its beginning, or from where it was last left")
    for topic in sorted(set(stored.sources) - set(current.sources)):
        yield Change(f"topic '{topic}' is no longer read")
    for sink in (each for each in layout.graph.steps if each.role is Role.SINK):
        if sink.topic and sink.topic not in stored.sinks:
            name, table = f"the new output '{sink.topic}'", underlying_table(sink.inputs[0])
            is_filled = (
                table.joins_tables or table.role is Role.GROUP
            ) and table.topic not in stored.internal
            if sink.is_table or is_filled:
                yield Change(f"{name} gets all rows of its table")
            elif _has_missed_records(sink, read):
                yield Change(f"{name} lacks the results of the earlier records", inexact=sink)
            else:
                yield Change(f"{name} gets the results from now on")
    for topic in sorted(set(stored.sinks) - set(current.sinks)):
        yield Change(f"topic '{topic}' is no longer written")


def _undone(stored: About, current: About) -> Iterator[Change]:
    for topic, old in stored.internal.items():
        new = current.internal.get(topic)
        if new is None:
            yield Change(f"topic '{topic}' is deleted; step '{old.step}' has nothing in it")
        elif misfit(old, new):
            yield Change(f"the last change of step '{old.step}' is undone; it has stored nothing since")


def _new_step(step: Step, read: Container[str]) -> Iterator[Change]:
    name = f"step '{step.name}'"
    if step.role is Role.TABLE:
        yield Change(f"{name} is filled from topic '{step.inputs[0].topic}'")
    elif step.role is Role.LOOKUP:
        text = f"{name} is filled from the rows of '{step.inputs[1].name}'"
        has_versions = underlying_table(step.inputs[1]).role is Role.TABLE
        if step.config.is_latest or has_versions or not _has_missed_records(step.inputs[1], read):
            yield Change(text)
        else:
            yield Change(f"{text}, so older records see their present values", inexact=step)
    elif step.role in (Role.TABLE_JOIN, Role.FOREIGN_KEY, Role.GROUP):
        if step.is_table:
            yield Change(f"{name} is filled from the rows of its tables, and writes their results")
    elif step.role is not Role.ORDER and _has_missed_records(step, read):
        yield Change(f"{name} starts empty, so its results lack the earlier records", inexact=step)


def _additions(step: Step, old: InternalTopic, new: InternalTopic, read: Container[str]) -> Iterator[Change]:
    inexact = step if _has_missed_records(step, read) else None
    for name in sorted(new.aggregates.keys() - set(kept_aggregates(old, new))):
        aggregate = f"aggregate '{name}' of step '{new.step}'"
        if new.copies:
            yield Change(f"{aggregate} is filled from the rows of its table")
        else:
            yield Change(f"{aggregate} starts from now; the others keep their values", inexact=inexact)
    for name in sorted(set(new.fields or ()) - set(old.fields or ())):
        yield Change(f"state field '{name}' of step '{new.step}' starts from its default", inexact=inexact)


def _reprocessing(layout: Layout, current: About) -> Iterator[Change]:
    assert current.reprocessing is not None
    yield Change(f"it reprocesses from {time_text(current.reprocessing.since_ms)}, and reads tables whole")
    for step in layout.graph.steps:
        if step.role is Role.SOURCE and step.config is not None and not step.is_table:
            text = f"'{step.topic}' is read from that timestamp, whatever time= gives earlier records"
            yield Change(text, inexact=step)
    yield from _reprocessed_windows(layout, current.reprocessing)


def _reprocessed_windows(layout: Layout, reprocessing: Reprocessing) -> Iterator[Change]:
    were_open, rebuilt = first_open_windows(layout, reprocessing), plan_lead_in(layout, reprocessing).windows
    intact = first_intact_windows(layout, reprocessing)
    for step, time in earliest_windows(layout, reprocessing).items():
        text = f"step '{step.name}' emits only windows that begin at or after {time_text(time)}"
        is_exact = time == reprocessing.since_ms and (
            step.name in reprocessing.open_windows or not cuts_window(step, time)
        )
        if after_sessions(step):
            text += ", and they lack the sessions that began before the time of the reset"
        if step in were_open and step in intact and were_open[step] < intact[step]:
            is_exact = False
            if step in rebuilt:
                text += f", and those that were still open and began at or after {time_text(intact[step])}"
            text += (
                ". Earlier ones that were still open are lost, because their first records may have been "
                f"deleted or compacted; to get what remains of them, reset to "
                f"{time_text(max(0, were_open[step]))} or earlier"
            )
        elif step in were_open and step in rebuilt:
            text += ", and those that were still open"
        elif step in were_open:
            is_exact = False
            text += (
                ". Earlier ones that were still open are lost, because their input cannot be rebuilt; to get "
                f"them, reset to {time_text(max(0, were_open[step]))} or earlier"
            )
        # The reset has said that open windows are lost if it has kept none.
        is_expected = time == reprocessing.since_ms and not reprocessing.open_windows
        yield Change(text, inexact=None if is_exact else step, is_expected=is_expected)
        if step.config.window.lateness_ms:
            text = f"step '{step.name}' no longer corrects closed windows from before {time_text(time)}"
            yield Change(text, inexact=step, is_expected=True)


def time_text(time_ms: int) -> str:
    moment = datetime.fromtimestamp(time_ms / 1_000, UTC)
    return moment.isoformat(timespec="milliseconds" if time_ms % 1_000 else "seconds").replace("+00:00", "Z")
