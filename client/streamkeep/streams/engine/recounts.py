"""Finds the aggregates that receive several versions of one window or row, and those that count it once."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from streamkeep.streams.engine.columns import Headers
from streamkeep.streams.engine.map_async import MapAsync
from streamkeep.streams.engine.reach import feeding_topics
from streamkeep.streams.engine.reducers import FoldReducer
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.errors import Refusal

Header = tuple[str, bytes]

_AGGREGATING = (Role.WINDOW, Role.AGGREGATE)
_REPLACING = (Role.TABLE, Role.PROCESS)
"""A table keeps only the latest result, and a process may well do the same."""
_CHOOSING = ("group_by", "records", "process")
"""After these steps, the program has decided what a repeated row means."""
_TAKING_CHANGES = (*_CHOOSING, "changes")
NO_DELETIONS = ("streamkeep.deletions", b"omitted")
"""Marks a captured row that a stream has passed on, so that its deletion will not follow it."""
_UPDATE = (
    "an update",
    "would count the row again",
    "If every change is an event, begin with .records().map(lambda it: it.value, value=...), with the "
    "stream's own value=. An update has the header op=u.",
)
_DELETION = (
    "the deletion",
    "would keep counting the row",
    "If deleted rows still count, as in an outbox, add `| None` to the stream's value=, and filter None out. "
    "With a serializer or bytes, begin with .records().map(lambda it: it.value) instead.",
)
_PASSED_ON = (
    "a copy",
    "would miss its deletion, because it was passed on as a stream",
    "The application that writes the topic must read a table too, and write it to a new topic, because this "
    "one keeps the deleted rows. If no row is ever deleted, add `| None` to the value= with which you read "
    "this topic, and in a stream filter None out.",
)


def repeats_windows(step: Step) -> bool:
    """Return whether a step can emit several results for one window."""
    window = step.config.window if step.role is Role.WINDOW else None
    return window is not None and bool(window.emits_updates or window.lateness_ms)


def counted_topics(steps: Iterable[Step]) -> set[str]:
    """Return the topics each of whose records one of these steps adds to a total."""
    return {topic for it in steps if it.role in _AGGREGATING for topic in feeding_topics(it, _CHOOSING)}


def refusals_of_replaceable_rows(topic: str, steps: Collection[Step]) -> Iterator[Refusal]:
    """Refuse the aggregates of a topic in which another application replaces its earlier results."""
    if any(each.role is Role.SINK and each.topic == topic for each in steps):
        return  # The application's own graph has been checked.
    for step in steps:
        if topic in counted_topics([step]):
            yield Refusal(
                f"a correction, or a total of a key or window, replaces an earlier one in topic '{topic}', "
                f"and step '{step.name}' would count both",
                "Write the topic with to_rows, read it as app.table(topic, key=dict, value=dict), and "
                "aggregate it with group_by. Then reset the application. To choose yourself, begin with "
                ".records(), where a correction has the header streamkeep.replaceable.",
                step.declared_at,
            )


def omits_deletions(sink: Step) -> bool:
    """Return whether a sink writes the records of a stream whose program never sees a tombstone."""
    topics = () if sink.is_table else feeding_topics(sink, _TAKING_CHANGES)
    sources = (it for it in sink.upstream() if it.role is Role.SOURCE and it.topic in topics)
    return any(not (it.is_table or it.value.allows_none) for it in sources)


def _aggregates_behind(source: Step, sinks: Iterable[Step], steps: Iterable[Step]) -> list[Step]:
    """Return the steps that add up a source's records, also by way of the topics that `sinks` write."""
    topics = {source.topic}
    for sink in sinks:  # A deletion or a filtered update never gets to their topics.
        if topics & feeding_topics(sink, _TAKING_CHANGES):
            topics.add(sink.topic)
    return [it for it in steps if it.role in _AGGREGATING and topics & feeding_topics(it, _TAKING_CHANGES)]


def _groups_of(table: Step, steps: Iterable[Step]) -> list[Step]:
    """Return the steps that aggregate the rows of a source table."""
    groups = (it for it in steps if it.action == "group_by")
    return [it for it in groups if table.topic in feeding_topics(it.inputs[0], _CHOOSING)]


def _harmful_changes(source: Step, sinks: Iterable[Step]) -> dict[Header, tuple[str, str, str]]:
    """A table follows updates and deletions itself, but only those that reach its topic."""
    changes = {} if source.is_table else {("op", b"u"): _UPDATE}
    if source.value.allows_none:
        return changes
    if not source.is_table:
        changes["op", b"d"] = _DELETION
    if not source.is_inherited and all(it.topic != source.topic for it in sinks):
        changes[NO_DELETIONS] = _PASSED_ON
    return changes


def refusals_of_changed_rows(source: Step, steps: Collection[Step]) -> dict[Header, list[Refusal]]:
    """Return, by their header, the records of a captured row that would make totals wrong."""
    sinks = [it for it in steps if it.role is Role.SINK and not it.is_table]
    counting = _groups_of(source, steps) if source.is_table else _aggregates_behind(source, sinks, steps)
    if not counting:
        return {}
    return {
        header: [
            Refusal(
                f"topic '{source.topic}' has {change} of a database's row, and step '{step.name}' {harm}",
                "To count each present row once, use app.table(...).group_by(...).agg(...), and group by the "
                f"hour or day instead of a window. {otherwise}",
                step.declared_at,
            )
            for step in counting
        ]
        for header, (change, harm, otherwise) in _harmful_changes(source, sinks).items()
    }


def is_captured_change(header: Header, headers: Headers) -> bool:
    """Return whether a record has this header, and stems from the `postgres` source."""
    return header in headers and "lsn" in dict(headers)


def rolled_up_window(step: Step) -> Step | None:
    """Return the window step whose corrections `step` can put in the place of the earlier results. That needs
    them at once, and under their own keys.
    """
    if step.role is not Role.WINDOW or step.config.window.kind != "fixed":
        return None
    source = step.inputs[0]
    while source.role is Role.STATELESS and source.operator is not MapAsync:
        source = source.inputs[0]
    is_final = source.role is Role.WINDOW and not source.config.window.emits_updates
    return source if is_final and not isinstance(step.config.reducer, FoldReducer) else None


def recounted_windows(step: Step, steps: Sequence[Step]) -> Iterator[Step]:
    """Yield the window steps whose corrections or running results `step` would add to the earlier ones."""
    if step.role not in _AGGREGATING or rolled_up_window(step) is not None:
        return
    seen, waiting = {step}, list(step.inputs)
    while waiting:
        if (each := waiting.pop()) in seen:
            continue
        seen.add(each)
        if each.role is Role.WINDOW:
            yield each
        elif each.role is Role.LATE:
            waiting += each.inputs[0].inputs
        elif each.role is Role.SOURCE:
            waiting += (it for it in steps if it.role is Role.SINK and it.topic == each.topic)
        elif each.role not in (*_AGGREGATING, *_REPLACING):
            waiting += each.inputs
