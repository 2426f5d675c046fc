"""Completes a declared topology with repartition topics, pre-aggregation, and buffers that order records by
time."""

from __future__ import annotations

from collections.abc import Container, Mapping
from dataclasses import replace

from streamkeep.streams.codecs import Codec, encode_by_type
from streamkeep.streams.engine.inputs import Receiver
from streamkeep.streams.engine.joins import GlobalLookup
from streamkeep.streams.engine.ordering import InOrder, WaitForTable
from streamkeep.streams.engine.recounts import rolled_up_window
from streamkeep.streams.engine.reducers import Aggregation
from streamkeep.streams.engine.repartition import CombiningSender, Repartition, Sender
from streamkeep.streams.engine.step import STATEFUL, TIMED, Role, Step, underlying_table
from streamkeep.streams.engine.windows.rollup import Rollup
from streamkeep.streams.errors import Refusal, TopologyError
from streamkeep.streams.null_keys import with_null_key
from streamkeep.streams.options import internal_topic
from streamkeep.streams.topology.graph import Graph
from streamkeep.streams.topology.late_results import with_default_lateness

ORDERED = ".ordered"
"""What follows a step's name in that of its ordering buffer."""

_KEEPS_ORDER = frozenset({Role.STATELESS, Role.REKEY, Role.TABLE, Role.LOOKUP})
_UNORDERED_TABLES = {
    Role.FOREIGN_KEY: (
        "the result of a foreign-key join",
        "Join the stream with one table, then key_by the foreign key and join the other.",
    ),
    Role.GROUP: (
        "the aggregate of a table",
        'Write it with to("totals"), and join app.table("totals") with latest=True.',
    ),
    Role.TABLE_JOIN: (
        "a table that is itself a join of aggregated tables",
        "Join the stream with one of the tables, and the result with the other.",
    ),
}


def plan(
    declared: Graph,
    inherited: Container[str] = (),
    partitions: Mapping[str, int] | None = None,
    recorded: Container[str] = (),
) -> Graph:
    """Return the graph to run: the declared steps plus the repartition topics and ordering buffers that they
    need. Its `refusals` say why it cannot be run, if so.

    `inherited` is `About.inherited_topics`, `partitions` has the partition counts of the sources, and
    `recorded` the internal topics that the application has already.
    """
    if not declared.steps:
        raise TopologyError(
            f"application '{declared.app}' reads no topic", advice="Begin with app.stream(...)."
        )
    steps = _marked(declared.steps, inherited)
    spread = {topic for topic, count in (partitions or {}).items() if count > 1} - declared.output_topics
    planner = _Planner(declared, steps, spread, recorded)
    for step in steps:
        planner.add(step)
    return planner.graph


def _ignores_time_unasked(step: Step) -> bool:
    return step.operator is GlobalLookup and not (step.config[0].is_latest or step.is_inherited)


def _marked(steps: list[Step], inherited: Container[str]) -> list[Step]:
    """Return copies of the declared steps, with `is_inherited` and the defaults that depend on it."""
    marked: dict[Step, Step] = {}
    for step in steps:
        inputs = tuple(marked[each] for each in step.inputs)
        is_recorded = step.role is Role.SOURCE or step.role in STATEFUL
        is_inherited = step.topic in inherited if is_recorded else all(each.is_inherited for each in inputs)
        config = step.config if is_inherited else with_default_lateness(step, steps)
        marked[step] = replace(step, inputs=inputs, is_inherited=is_inherited, config=config)
    return list(marked.values())


def _taking_none(step: Step, key: Codec) -> Codec:
    """Return the codec with which a step stores the key None. For an inherited one, such records fail."""
    reads_stream = step.role in TIMED or step.role is Role.AGGREGATE
    return with_null_key(key) if reads_stream and not step.is_inherited else key


class _Planner:
    def __init__(
        self, declared: Graph, steps: list[Step], spread: Container[str], recorded: Container[str]
    ) -> None:
        self._spread = spread
        """The sources in which other producers choose among several partitions."""
        self._recorded = recorded
        stored = (step for step in steps if step.role in STATEFUL and step.topic in recorded)
        self._feeds_state = {each for step in stored for each in step.upstream()}
        self.graph = Graph(declared.app)
        self.graph.global_topics = declared.global_topics
        self.graph.global_fields = declared.global_fields
        self.graph.source_lines = declared.source_lines
        self.graph.refusals = list(declared.refusals)
        self._planned: dict[Step, Step] = {}
        self._needs_time = {each for step in steps if step.uses_time for each in step.upstream()}
        self._has_late_output = {step.inputs[0] for step in steps if step.role is Role.LATE}
        self._looked_up = {underlying_table(step.inputs[1]) for step in steps if step.role is Role.LOOKUP}

    def add(self, step: Step) -> None:
        inputs = tuple(self._planned[each] for each in step.inputs)
        config = step.config
        if step.role is Role.AGGREGATE and step in self._looked_up:
            inputs, config = (self._ordered(step, inputs[0]),), replace(config, emits_every_update=True)
        elif step.expires:
            # Whether a key has expired depends on the order of its records, so they are sorted first. The
            # repartition topic is named as without sorting, so that `expire_after` can be added later.
            inputs = (self._ordered(step, self._keyed(step, inputs[0], step.name)),)
        elif step.role is Role.WINDOW and config.window.kind == "session":
            inputs = (self._ordered(step, inputs[0]),)
        elif step.role is Role.LOOKUP:
            inputs = (self._waiting_for_table(step, *inputs), inputs[1])
        elif step.role in STATEFUL:
            names = [step.name] if len(inputs) == 1 else [f"{step.name}.left", f"{step.name}.right"]
            inputs = tuple(self._keyed(step, each, name) for each, name in zip(inputs, names, strict=True))
        elif _ignores_time_unasked(step):
            problem = f"table '{step.topic}' has everywhere=True, so it lacks the rows of a record's own time"
            advice = "Pass latest=True to join with the current rows, or remove everywhere=True."
            self.graph.refusals.append(Refusal(problem, advice, step.declared_at))
        # Later steps keep the declared codec, so None is a missing key again unless it is a group's.
        key = _taking_none(step, step.key)
        source = rolled_up_window(step)
        operator = Rollup if source is not None and source.config.window.lateness_ms else step.operator
        self._planned[step] = self.graph.add(
            replace(step, inputs=inputs, key=key, config=config, operator=operator)
        )

    def _keyed(self, step: Step, source: Step, name: str) -> Step:
        """Return the step from which the stateful `step` should read `source`. That is `source` itself, or a
        new repartitioning step if equal keys may be in different partitions.
        """
        topic = internal_topic(self.graph.app, name, "keyed")
        is_rekeyed = any(each.role is Role.REKEY for each in source.upstream(within_task=True))
        if not (is_rekeyed or self._gathers_keys(step, source, topic)):
            return source
        aggregation = step.config if isinstance(step.config, Aggregation) else None
        sender = self.graph.stateless(
            source,
            "combine" if self._combines(step) else "repartition",
            CombiningSender if self._combines(step) else Sender,
            Repartition(step in self._needs_time, aggregation),
            role=Role.SEND,
            key=_taking_none(step, source.key),
            name=name,
            topic=topic,
            declared_at=step.declared_at,
        )
        receiver = replace(sender, role=Role.RECEIVE, action="read", inputs=(sender,), operator=Receiver)
        return self.graph.add(receiver)

    def _gathers_keys(self, step: Step, source: Step, topic: str) -> bool:
        """Return whether an aggregation repartitions the keys that it reads, so that it is right whichever
        partitioners their producers use. `engine/key_checks.py` guards the steps that do not.
        """
        # Without `merge`, a fold may depend on an order that two partitions do not have.
        if not (isinstance(step.config, Aggregation) and step.config.reducer.can_merge):
            return False
        if step in self._feeds_state:  # Stored keys stay where they are, however the program has changed.
            return topic in self._recorded
        if step in self._looked_up:  # Its keys must stay beside those of the stream that joins it.
            return False
        has_format = source.value.encode is not encode_by_type and source.value.serializer is None
        can_send = self._combines(step) or has_format or source.role is Role.SOURCE
        return can_send and self._is_placed_by_others(source)

    def _is_placed_by_others(self, step: Step) -> bool:
        if step.role is Role.SOURCE:
            return step.topic in self._spread
        passes_keys = step.role in (Role.STATELESS, Role.MERGE, Role.ORDER)
        return passes_keys and any(map(self._is_placed_by_others, step.inputs))

    def _combines(self, step: Step) -> bool:
        """Return whether an aggregation's input can be pre-aggregated before it is repartitioned.

        That is impossible if the step needs individual records, for example to output late records or because
        its result is joined with a stream.
        """
        config = step.config
        return (
            isinstance(config, Aggregation)
            and config.reducer.can_merge
            and not step.expires
            and (config.window is None or config.window.kind == "fixed")
            and step not in self._has_late_output | self._looked_up
        )

    def _ordered(self, step: Step, source: Step) -> Step:
        name = step.name + ORDERED
        source = earlier = self._keyed(step, source, name)
        while earlier.role in _KEEPS_ORDER:
            earlier = earlier.inputs[0]
        if earlier.role in (Role.SOURCE, Role.ORDER):
            return source
        return self._buffer(InOrder, name, source, takes_none=not step.is_inherited)

    def _waiting_for_table(self, step: Step, stream: Step, table: Step) -> Step:
        """Return the stream input for a stream-table join, adding a buffer if the stream must wait for the
        table.
        """
        # A table read straight from a topic normally needs no buffer, because it is read before the stream.
        stream = self._keyed(step, stream, step.name)
        feeding = set(table.upstream())
        is_read = all(each.is_table for each in feeding)
        if is_read and feeding.isdisjoint(stream.upstream(within_task=True)):
            return stream
        role = underlying_table(table).role
        if role in _UNORDERED_TABLES and not (is_read and role is Role.TABLE_JOIN):
            kind, advice = _UNORDERED_TABLES[role]
            problem = (
                f"step '{step.name}' joins a stream with {kind}; that table's updates are not in time order"
            )
            self.graph.refusals.append(Refusal(problem, advice, step.declared_at))
        return self._buffer(WaitForTable, f"{step.name}.waiting", stream, table)

    def _buffer(self, operator: type[InOrder], name: str, *inputs: Step, takes_none: bool = False) -> Step:
        return self.graph.stateful(
            Role.ORDER,
            "in_order",
            inputs,
            operator,
            None,
            name=name,
            value=inputs[0].value,
            takes_none=takes_none,
        )
