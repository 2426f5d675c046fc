"""Refuses the outputs whose topics would erase, expire or mix up their results. No I/O."""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from typing import NamedTuple

from streamkeep.streams.engine.row_sink import RowSink
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.errors import Refusal
from streamkeep.streams.times import duration_text
from streamkeep.streams.topology.graph import Graph

_KEEPING_KEYS = (Role.SINK, Role.STATELESS, Role.MERGE, Role.LOOKUP, Role.SEND, Role.RECEIVE, Role.ORDER)


class Cleanup(NamedTuple):
    """A topic's settings `cleanup_policy`, `retention_ms` and `retention_bytes`."""

    policy: str
    retention_ms: int
    retention_bytes: int

    @property
    def compacts(self) -> bool:
        return "compact" in self.policy

    @property
    def expiry(self) -> str:
        """Say when the topic deletes records that nothing has replaced, or return "" if it never does."""
        if "delete" in self.policy and self.retention_ms >= 0:
            return f"after {duration_text(self.retention_ms)}"
        return "beyond its retention_bytes" if "delete" in self.policy and self.retention_bytes >= 0 else ""


def check_outputs(graph: Graph, cleanups: Mapping[str, Cleanup]) -> Iterator[Refusal]:
    """Refuse the outputs whose topics do not keep one record for each result. `cleanups` has the topics that
    exist. The others are created to suit their outputs."""
    sinks = [each for each in graph.steps if each.role is Role.SINK and each.topic]
    with_rows = {each.topic for each in sinks if _writes_rows(each)}
    for sink in sinks:
        cleanup = cleanups.get(sink.topic)
        if _writes_rows(sink):
            if cleanup is not None:
                yield from (_check_table if sink.is_table else _check_window_rows)(sink, cleanup)
        elif _has_window_results(sink):
            if sink.topic in with_rows:
                yield _erased_windows(sink, "also gets rows, for which it must be compacted")
            elif cleanup is not None and cleanup.compacts:
                yield _erased_windows(sink, "is compacted", "cleanup_policy=delete --set retention_ms=-1")


def check_forms(graph: Graph, reformed: Container[str]) -> Iterator[Refusal]:
    """Refuse the outputs to `reformed`, the topics whose records have other keys or columns."""
    for sink in graph.steps:
        if sink.role is Role.SINK and sink.topic in reformed:
            yield Refusal(
                f"topic '{sink.topic}' has results in another form, which new ones would not replace, "
                "because to and to_rows were exchanged or the key's columns have changed",
                f"Write to a new topic, or first run `streamctl topic delete {sink.topic}`. "
                + ("Either gets all rows." if sink.is_table else "Either gets only later results."),
                sink.declared_at,
            )


def _writes_rows(sink: Step) -> bool:
    return sink.is_table or sink.operator is RowSink


def _check_table(sink: Step, cleanup: Cleanup) -> Iterator[Refusal]:
    problems = []
    if not cleanup.compacts:
        problems.append("is not compacted, so SQL takes each earlier version of a row for another row")
    # The rows of a table with `expire_after` are meant to go.
    if cleanup.expiry and not any(each.expires for each in sink.upstream()):
        problems.append(f"deletes unchanged rows {cleanup.expiry}, so later readers will lack them")
    if problems:
        yield Refusal(
            f"topic '{sink.topic}' gets a table, but it {', and it '.join(problems)}",
            f"Run {_alter(sink, 'cleanup_policy=compact')}, or write a history with changes().to(...).",
            sink.declared_at,
        )


def _check_window_rows(sink: Step, cleanup: Cleanup) -> Iterator[Refusal]:
    window = sink.inputs[0].config.window
    if not cleanup.compacts and (window.emits_updates or window.lateness_ms or window.kind == "sliding"):
        yield Refusal(
            f"topic '{sink.topic}' is not compacted, so SQL takes each earlier result of a window for "
            "another row",
            f"Run {_alter(sink, 'cleanup_policy=compact,delete')}.",
            sink.declared_at,
        )


def _erased_windows(sink: Step, why: str, settings: str = "") -> Refusal:
    keeping = f"Run {_alter(sink, settings)}" if settings else "Write the windows to a topic of their own"
    return Refusal(
        f"topic '{sink.topic}' {why}, and the keys of window results have no window, so each window would "
        "erase the earlier ones of its key",
        f"{keeping}, or use to_rows. To keep only the latest window, choose the key with key_by before `to`.",
        sink.declared_at,
    )


def _alter(sink: Step, settings: str) -> str:
    return f"`streamctl topic alter {sink.topic} --set {settings}`"


def _has_window_results(step: Step) -> bool:
    """Return whether a step passes on the results of windows, under the keys that those had."""
    if step.role is Role.WINDOW:
        return True
    inputs = step.inputs[:1] if step.role is Role.LOOKUP else step.inputs
    return step.role in _KEEPING_KEYS and any(map(_has_window_results, inputs))
