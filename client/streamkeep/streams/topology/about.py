"""The description of an application's topology that is stored in the topic `<app>.about`, and the checks that
a new version of the program is compatible with that description.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable
from enum import Enum, auto
from hashlib import sha256
from typing import Literal

import msgspec
from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from streamkeep.streams.engine.recounts import counted_topics
from streamkeep.streams.engine.reducers import AggReducer, Aggregation
from streamkeep.streams.engine.row_sink import RowSink
from streamkeep.streams.engine.step import ACCUMULATING, STATEFUL, TABLES, Role, Step, underlying_table
from streamkeep.streams.errors import TopologyError
from streamkeep.streams.placement import RowKeys
from streamkeep.streams.shapes import field_paths
from streamkeep.streams.times import duration_ms
from streamkeep.streams.topology.describe import as_mermaid, as_text
from streamkeep.streams.topology.graph import Graph
from streamkeep.streams.topology.layout import Layout

VERSION = 1
"""The format version of the `About` record and of the internal topics."""

_NEW_DEFAULTS_RELEASE = "0.9.0"
"""Earlier releases would misread the state of a step that is not inherited."""

_AGGREGATES = "aggregates "


class InternalTopic(Struct):
    """A changelog or repartition topic. Its `traits` are stored as text, which only this class interprets."""

    step: str
    traits: list[str]
    copies: list[str]
    """If this topic is the changelog of a join, the changelog topics of the joined tables. The join keeps its
    own copy of their rows.
    """
    fields: list[str] | None = None
    """The dotted paths of all fields in the step's state, at any depth.

    None if an earlier release, which did not record them, created the step.
    """
    aggregates: dict[str, str] = {}
    """The kind of each aggregate of an `agg`, by name. Earlier releases have them only in `traits`."""
    earlier_aggregates: list[tuple[str, ...]] = []
    """The names that the `agg` had before each addition. Stored states may still have only those."""
    has_computed_rows: bool = False
    """Whether a join has ever copied rows other than those of a topic, as after a `map` or `filter`."""
    new_sinks: list[str] = []
    """The output topics that were added together with the step."""
    dependents: list[str] = []
    """For a part of a foreign-key join, the changelogs that must be empty when it is filled: those of the
    other parts, and of the later steps that would take its rows for new records.
    """
    revision: int = 0
    """How often the step was redefined while it was empty. It then starts anew in the same topics."""

    @property
    def kind(self) -> Literal["keyed", "buffer", "table", "table join", "window", "other"]:
        """Return what the topic holds, judging only by what every release records."""
        match self.traits[0]:
            case "action read":
                return "keyed"
            case "action in_order":
                return "buffer"
            case "action table":
                return "table"
        if self.copies:
            return "table join"
        return "other" if self._trait("grace ") is None else "window"

    @property
    def action(self) -> str:
        return self.traits[0].removeprefix("action ")

    @property
    def has_sessions(self) -> bool:
        return self.action.startswith("session-")

    @property
    def has_foreign_keys(self) -> bool:
        return self._trait("foreign keys as ") is not None

    @property
    def grace_ms(self) -> int:
        """Return the grace of a window step, or 0."""
        return duration_ms(self._trait("grace ") or "0s", "grace") if self.kind == "window" else 0

    def has_aggregate(self, name: str, kind: str) -> bool:
        return f", {name}={kind}," in f", {self._trait(_AGGREGATES) or ''},"

    def _trait(self, prefix: str) -> str | None:
        return next((each.removeprefix(prefix) for each in self.traits if each.startswith(prefix)), None)


class Replaced(Struct):
    """A step's internal topics before its latest change, and the ends that their partitions had then."""

    topics: dict[str, InternalTopic]
    ends: dict[str, dict[int, int]]


class OpenWindows(Struct):
    """How far a window step had come when the application was reset to a time."""

    closed: dict[int, int]
    """The event time of each task, or NO_TIME."""
    first_stored: int | None
    """The start of the oldest session, or of the oldest window in a task without an event time."""

    def after(self, earlier: OpenWindows) -> OpenWindows:
        """Account for an earlier reset, unless the application has caught up since."""
        closed = {each: max(time, earlier.closed.get(each, time)) for each, time in self.closed.items()}
        if closed == self.closed and closed != earlier.closed:
            return self
        starts = [each for each in (self.first_stored, earlier.first_stored) if each is not None]
        return OpenWindows(closed, min(starts, default=None))


class ReadPosition(Struct):
    """An offset, with its topic's origin id and the latest event time before it."""

    origin_id: bytes
    offset: int
    time: int


class ResetStage(Enum):
    """How far a reset to a time has come."""

    NONE = auto()
    DELETING = auto()
    """The command is deleting the state and the offsets, or was interrupted. No process may start."""
    AWAITING_START = auto()
    """The next start finds out which open windows it can rebuild."""
    STARTED = auto()


class Reprocessing(Struct):
    """The time to which the application was last reset, and the topics that it read then."""

    since_ms: int
    topics: list[str]
    own_ends: dict[str, dict[int, int]]
    """The ends of the streams that it both writes and reads. What lies before them is an earlier result."""
    is_pending: bool = True
    """Whether it has not been started since."""
    is_prepared: bool = True
    """False until the reset has deleted the state and the offsets."""
    open_windows: dict[str, OpenWindows] = {}
    """The steps whose open windows are rebuilt, even if they began before `since_ms`."""
    positions: dict[str, dict[int, ReadPosition]] = {}
    """How far the application had read each partition of its streams."""
    intact_from: dict[str, int] = {}
    """For the streams that have lost records of open windows, the time from which they have them all. The
    first start after the reset finds it.
    """
    lead_in_starts: dict[str, dict[int, ReadPosition]] = {}
    """Where that start found the lead-in to begin. A partition without a commit is read from there."""


class TableOutput(Struct):
    """The changelogs that have the keys of a table's output topic, and the table's source topics."""

    changelogs: list[str]
    sources: list[str]


class OutputOrigins(Struct):
    """The origin ids that an output topic had when it was first recorded, and at the latest start."""

    first: bytes
    latest: bytes


class About(Struct):
    """An application's topology, as recorded in the topic `<app>.about`.

    `text` and `mermaid` are renderings for `streamctl streams show`.
    """

    version: int
    sources: list[str]
    sinks: list[str]
    internal: dict[str, InternalTopic]
    text: str
    mermaid: str
    keys_as_written: bool | None = None
    """Whether keys keep a Decimal's trailing zeros and a time's UTC offset, instead of being normalized.

    None if an earlier release wrote this description.
    """

    prefers_plain_values: bool = True
    """Whether an earlier release created the application. Values with initializers are then stored as plain
    JSON where that is right, because its processes can read a source's values in no other form.
    """

    added: dict[str, str] = {}
    """The identity of each internal topic that began empty when its step was added or reset, by topic."""
    dead_letters: str | None = None
    whole_keys: bool = False
    """Whether keys have the defaults of dataclass fields, which earlier releases could leave out."""
    corrected: list[str] = []
    """The steps with `allowed_lateness`. An earlier release would take their closed windows for open ones."""
    missed_until: dict[str, int] = {}
    """For those of them that began empty, the event time that had been reached without them."""
    replaced: dict[str, Replaced] = {}
    """What each changed or added step can be rolled back to, for as long as it stores nothing."""
    reprocessing: Reprocessing | None = None
    table_outputs: dict[str, TableOutput] | None = None
    """The topics of `table_sinks`, or None if an earlier release wrote this description."""
    table_origins: dict[str, bytes] = {}
    """The origin id that each source table's topic had when the table's state began."""
    whole_tables: list[bytes] = []
    """The origin ids of the tables that streams look up, and for whose first copy they need not wait."""
    added_sinks: list[str] = []
    """The output topics that were added after the first start. Those of tables are filled."""
    row_outputs: dict[str, list[str]] = {}
    """The topics that `to_rows` writes, with the names of their key's columns."""
    counted: list[str] | None = None
    totals: list[str] = []
    """These two are for other applications, as in `Application`."""
    output_origins: dict[str, OutputOrigins] = {}
    """Tells which of the tables' output topics were created again, and must therefore be filled."""
    key_forms: dict[str, RowKeys | None] = {}
    """The form of the keys that partitions each internal topic, where the sources have decided that."""
    code: str = ""
    """The `program_digest` of the latest start. Earlier releases record none."""
    accepted: str = ""
    """The token of the latest changes that needed consent."""
    reset_steps: list[str] = []
    """The steps that resets have dropped since the latest start, and which therefore may start empty."""
    needs_release: str | UnsetType = UNSET
    """The earliest release that may use the application's state. See `_topics/releases.py`."""
    inherited: list[str] | None = None
    """The topics of the sources and stateful steps that have `Step.is_inherited`.

    None if 0.8.0 or an earlier release wrote this description, which means all of them. That stays true when
    0.8.0 drops this field, because `needs_release` keeps it away from an application with a newer step.
    """

    @property
    def inherited_topics(self) -> set[str]:
        """Return the topics of the steps that are still inherited. A reset of a step removes it from
        `internal`, and a reset to a time begins the sources anew as well."""
        present = set() if self.reset_stage is ResetStage.AWAITING_START else {*self.sources, *self.internal}
        return present if self.inherited is None else present.intersection(self.inherited)

    def topics_of(self, step: str) -> dict[str, InternalTopic]:
        return {topic: each for topic, each in self.internal.items() if each.step == step}

    @property
    def reset_stage(self) -> ResetStage:
        if self.reprocessing is None:
            return ResetStage.NONE
        if not self.reprocessing.is_prepared:
            return ResetStage.DELETING
        return ResetStage.AWAITING_START if self.reprocessing.is_pending else ResetStage.STARTED

    @property
    def fingerprint(self) -> str:
        """Return a hash of the topics and stateful steps. Processes may run together if their hashes are
        equal."""
        # Earlier releases record no `fields`, and must get the same fingerprint in a rolling upgrade.
        internal = {
            topic: {"step": each.step, "traits": each.traits, "copies": each.copies}
            for topic, each in self.internal.items()
        }
        data = msgspec.json.encode(
            [self.version, self.sources, self.sinks, internal, *self.corrected], order="sorted"
        )
        return f"streams-{sha256(data).hexdigest()[:12]}"


def _running_totals(steps: Iterable[Step]) -> list[str]:
    """Return the output topics that get each new total of a stream's aggregate."""
    tables = (each for each in steps if each.role is Role.SINK and each.is_table)
    return sorted(it.topic for it in tables if underlying_table(it.inputs[0]).role is Role.AGGREGATE)


def about(layout: Layout) -> About:
    steps = layout.graph.steps
    return About(
        VERSION,
        sorted(step.topic for step in steps if step.role is Role.SOURCE),
        sorted(layout.graph.output_topics),
        {
            step.topic: _internal_topic(step, steps)
            for step in steps
            if step.role in STATEFUL | {Role.RECEIVE}
        },
        as_text(layout.graph, layout.topic_partitions),
        as_mermaid(layout.graph, layout.topic_partitions),
        keys_as_written=False,
        prefers_plain_values=False,
        whole_keys=True,
        table_outputs={each.topic: _table_output(each) for each in table_sinks(layout.graph)},
        row_outputs=row_outputs(layout.graph),
        counted=sorted(counted_topics(steps)),
        totals=_running_totals(steps),
        corrected=sorted(it.name for it in steps if it.role is Role.WINDOW and it.config.window.lateness_ms),
        needs_release=_NEW_DEFAULTS_RELEASE if any(map(_has_new_state, steps)) else UNSET,
        inherited=sorted(it.topic for it in steps if it.is_inherited and it.role in STATEFUL | {Role.SOURCE}),
    )


def row_outputs(graph: Graph) -> dict[str, list[str]]:
    sinks = (each for each in graph.steps if each.operator is RowSink)
    return {each.topic: list(each.config.key_names or each.key.fields) for each in sinks}


def _has_new_state(step: Step) -> bool:
    # An ordering buffer is the same in every release.
    return step.role in STATEFUL - {Role.ORDER} and not step.is_inherited


def table_sinks(graph: Graph) -> list[Step]:
    """Return the steps that are alone in writing a topic, whose rows follow from those of source tables."""
    sinks = [each for each in graph.steps if each.role is Role.SINK]
    writers = Counter(each.topic for each in sinks)
    return [
        sink
        for sink in sinks
        if sink.is_table
        and writers[sink.topic] == 1
        and not any(it.role in ACCUMULATING for it in sink.upstream())
    ]


def _table_output(sink: Step) -> TableOutput:
    sources = sorted(each.topic for each in sink.upstream() if each.role is Role.SOURCE)
    return TableOutput([underlying_table(sink.inputs[0]).topic], sources)


def check_compatible(
    app: str, stored: About, current: About, deleted: Container[str] = (), steps: Iterable[Step] = ()
) -> None:
    """Raise TopologyError if the current program would misread or abandon stored state. New steps, fields and
    aggregates are allowed. `deleted` are the recorded topics that no longer exist, and `steps` the
    program's."""
    if set(stored.sources).isdisjoint(current.sources):
        raise TopologyError(
            f"the name '{app}' belongs to an application that reads {', '.join(stored.sources)}",
            advice=f"Choose another name, or drop that application: streamctl streams reset {app}",
        )
    if problems := incompatible_steps(stored, current, deleted):
        summary = ", and ".join(f"step '{step}' {problem}" for step, problem in problems.items())
        dropped = ", ".join(topic for topic, old in stored.internal.items() if old.step in problems)
        lines = ", ".join(dict.fromkeys(each.declared_at for each in steps if each.name in problems))
        raise TopologyError(
            f"{lines and f'{lines}: '}application '{app}' is incompatible with its stored state: {summary}",
            advice="A renamed step keeps its state if you pass the old name as name=. "
            f"`streamctl streams reset {app} --step {' --step '.join(problems)}` drops {dropped}. "
            "Tables, their joins and their groups are then filled again; "
            "other steps start empty, and their results replace the earlier ones. "
            "Without --step it drops all state, and the inputs are read again from the beginning.",
        )


def incompatible_steps(stored: About, current: About, deleted: Container[str] = ()) -> dict[str, str]:
    """Return the steps whose state the current program cannot take over, each with the reason."""
    problems = {
        old.step: problem
        for topic, old in stored.internal.items()
        if (problem := misfit(old, current.internal.get(topic)))
    }
    problems |= {
        old.step: f"has lost its state, because topic '{topic}' was deleted"
        for topic, old in stored.internal.items()
        if topic in deleted
    }
    while more := _obstacles_to_filling(stored, current, problems):
        problems |= more
    return problems


def without_topics(stored: About, topics: Container[str]) -> About:
    return replace(stored, internal={name: it for name, it in stored.internal.items() if name not in topics})


def changed_steps(stored: About, current: About) -> set[str]:
    """Return the steps that were added or removed, or whose state has another form."""
    changed = set()
    for topic, each in (stored.internal | current.internal).items():
        old, new = stored.internal.get(topic), current.internal.get(topic)
        if not (old and new and old.traits == new.traits and old.fields in (None, new.fields)):
            changed.add(each.step)
    return changed


def kept_aggregates(old: InternalTopic, new: InternalTopic) -> tuple[str, ...]:
    """Return the names of the aggregates that both versions of a step have."""
    return tuple(name for name, kind in new.aggregates.items() if old.has_aggregate(name, kind))


def tables_with_state(stored: About, current: About) -> list[str]:
    """Return the source tables' topics whose rows are stored, by the table itself or by a join or a group."""
    held = set(stored.internal).union(*(each.copies for each in stored.internal.values()))
    return [topic for topic in current.sources if not held.isdisjoint(current.topics_of(f"{topic}.table"))]


def successor(stored: About, current: About) -> About:
    """Return the topology description to record when the program `current` replaces the program `stored`."""
    new_sinks = [each for each in current.sinks if each not in stored.sinks]
    internal = {
        topic: _inherit(stored.internal[topic], each)
        if topic in stored.internal
        else replace(each, new_sinks=new_sinks)
        for topic, each in current.internal.items()
    }
    return replace(
        current,
        internal=internal,
        keys_as_written=stored.keys_as_written,
        prefers_plain_values=stored.prefers_plain_values,
        whole_keys=stored.whole_keys,
        added={topic: each for topic, each in stored.added.items() if topic in internal},
        added_sinks=[each for each in current.sinks if each in (*new_sinks, *stored.added_sinks)],
        output_origins={it: each for it, each in stored.output_origins.items() if it in current.sinks},
        key_forms={
            it: form for it, form in stored.key_forms.items() if it in internal and it in stored.internal
        },
        reprocessing=stored.reprocessing and replace(stored.reprocessing, is_pending=False),
    )


def _inherit(old: InternalTopic, new: InternalTopic) -> InternalTopic:
    kept = kept_aggregates(old, new)
    return replace(
        new,
        # Older releases did not record the field names of a step's state. Leave those unrecorded, because the
        # existing state may not have the current program's fields. It is checked when it is read instead.
        fields=None if old.fields is None else new.fields,
        earlier_aggregates=old.earlier_aggregates + ([kept] if len(kept) < len(new.aggregates) else []),
        has_computed_rows=old.has_computed_rows or new.has_computed_rows,
        new_sinks=old.new_sinks,
        revision=old.revision,
    )


def misfit(old: InternalTopic, new: InternalTopic | None) -> str:
    """Return why the new version of a step cannot use its state, or ""."""
    if new is None:
        return "was removed, renamed or keyed differently"
    kept = _AGGREGATES + ", ".join(f"{name}={new.aggregates[name]}" for name in kept_aggregates(old, new))
    if lost := [each for each in old.traits if each not in (*new.traits, kept)]:
        gained = [each for each in new.traits if each not in old.traits]
        return f"had {'; '.join(lost)} and now has {'; '.join(gained) or 'no such property'}"
    if lost := [each for each in old.fields or () if each not in (new.fields or ())]:
        return f"no longer has the state field {', '.join(lost)}"
    return ""


def _obstacles_to_filling(stored: About, current: About, dropped: Container[str]) -> dict[str, str]:
    """Return the steps whose state keeps a join from being filled exactly, apart from `dropped`."""
    kept = {topic: old for topic, old in stored.internal.items() if old.step not in dropped}
    problems = {}
    for topic, new in current.internal.items():
        tables = [each for each in new.copies if each in stored.internal]
        if topic in kept:
            if not set(tables).issubset(kept[topic].copies):
                problems[new.step] = "has the rows of another table than it joins now"
            continue
        for old in (kept[each] for each in new.dependents if each in kept):
            if old.kind == "table join":
                problems[old.step] = f"can only be filled together with '{new.step}'"
            elif tables:
                problems[old.step] = f"would receive all rows again when '{new.step}' is filled"
    return problems


def _internal_topic(step: Step, steps: list[Step]) -> InternalTopic:
    if step.role is Role.GROUP:
        return _group_topic(step, steps)
    reducer = step.config.reducer if isinstance(step.config, Aggregation) else None
    parts = [each for each in steps if each.role is Role.FOREIGN_KEY and each.config is step.config]
    later = [each for each in steps if parts and each.role in ACCUMULATING and step in each.upstream()]
    copied = [each for part in parts or [step] for each in part.inputs if each.is_table]
    return InternalTopic(
        _owner(step, steps),
        _traits(step),
        _copies(step),
        _state_fields(step),
        aggregates=reducer.kinds if isinstance(reducer, AggReducer) else {},
        has_computed_rows=bool(_copies(step)) and any(each.role is not Role.TABLE for each in copied),
        dependents=[each.topic for each in parts + later if each is not step],
    )


def _owner(step: Step, steps: list[Step]) -> str:
    """Return the name under which a step's topic is reset. A ranking has two repartition topics."""
    groups = (each for each in steps if each.role is Role.GROUP and step.role is Role.RECEIVE)
    return next((each.config.name for each in groups if step in each.inputs), step.name)


def _group_topic(step: Step, steps: list[Step]) -> InternalTopic:
    """All changelogs of a table's aggregate have its name, so that they are reset and rolled back as one."""
    table = next(each for each in step.upstream() if each.role in TABLES and each is not step)
    return InternalTopic(
        step.config.name,
        _traits(step),
        [table.topic],
        [],
        aggregates=step.config.kinds if step.action == "agg" else {},
        has_computed_rows=not step.is_table,
        dependents=[each.topic for each in steps if each.role in ACCUMULATING and step in each.upstream()],
    )


def _copies(step: Step) -> list[str]:
    if step.role is Role.FOREIGN_KEY:
        return sorted(each.topic for each in step.upstream() if each.role in TABLES and each is not step)
    is_join = step.role in (Role.LOOKUP, Role.TABLE_JOIN)
    return [underlying_table(each).topic for each in step.inputs if is_join and each.is_table]


def _state_fields(step: Step) -> list[str]:
    if step.role is Role.PROCESS:
        return field_paths(step.config.process)
    return field_paths(step.config.reducer.state_type) if isinstance(step.config, Aggregation) else []


def _traits(step: Step) -> list[str]:
    traits = [f"action {step.action}", f"keys as {step.key.name}", *step.traits]
    is_rekeyed = any(each.role is Role.REKEY for each in step.upstream())
    traits.append("keys from key_by" if is_rekeyed else "the keys of its source")
    if step.key.fields:
        traits.append(f"key fields {', '.join(step.key.fields)}")
    # Apart from these three kinds, steps store their input values, so the values' format must not change.
    if step.role not in (Role.AGGREGATE, Role.WINDOW, Role.PROCESS):
        traits.append(f"values as {' and '.join(each.value.name for each in step.inputs)}")
    return traits
