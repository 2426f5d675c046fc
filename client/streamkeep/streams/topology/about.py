"""The description of an application's topology that is stored in the topic `<app>.about`, and the checks that
a new version of the program is compatible with that description.
"""

from __future__ import annotations

from hashlib import sha256

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from streamkeep.streams.engine.reducers import Aggregation
from streamkeep.streams.engine.step import STATEFUL, TABLES, Role, Step
from streamkeep.streams.errors import TopologyError
from streamkeep.streams.shapes import field_paths
from streamkeep.streams.topology.describe import as_mermaid, as_text
from streamkeep.streams.topology.layout import Layout
from streamkeep.streams.topology.planner import underlying_table

VERSION = 1
"""The format version of the `About` record and of the internal topics."""


class InternalTopic(Struct):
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


def about(layout: Layout) -> About:
    steps = layout.graph.steps
    return About(
        VERSION,
        sorted(step.topic for step in steps if step.role is Role.SOURCE),
        sorted(layout.graph.output_topics),
        {
            step.topic: InternalTopic(step.name, _traits(step), _copies(step), _state_fields(step))
            for step in steps
            if step.role in STATEFUL | {Role.RECEIVE}
        },
        as_text(layout.graph, layout.topic_partitions),
        as_mermaid(layout.graph, layout.topic_partitions),
        keys_as_written=False,
        prefers_plain_values=False,
        whole_keys=True,
        corrected=sorted(it.name for it in steps if it.role is Role.WINDOW and it.config.window.lateness_ms),
    )


def check_compatible(app: str, stored: About, current: About) -> None:
    """Raise TopologyError if the current program would misread or abandon stored state. New steps and new
    fields are allowed."""
    if set(stored.sources).isdisjoint(current.sources):
        raise TopologyError(
            f"the name '{app}' belongs to an application that reads {', '.join(stored.sources)}",
            advice=f"Choose another name, or drop that application: streamctl streams reset {app}",
        )
    problems: dict[str, str] = {}
    for topic, old in stored.internal.items():
        new = current.internal.get(topic)
        if new is None:
            problems[old.step] = "was removed, renamed or keyed differently"
        elif lost := [each for each in old.traits if each not in new.traits]:
            gained = [each for each in new.traits if each not in old.traits]
            problems[old.step] = (
                f"had {'; '.join(lost)} and now has {'; '.join(gained) or 'no such property'}"
            )
        elif lost := [each for each in old.fields or () if each not in (new.fields or ())]:
            problems[old.step] = f"no longer has the state field {', '.join(lost)}"
    if problems:
        summary = ", and ".join(f"step '{step}' {problem}" for step, problem in problems.items())
        dropped = ", ".join(topic for topic, old in stored.internal.items() if old.step in problems)
        raise TopologyError(
            f"application '{app}' is incompatible with its stored state: {summary}",
            advice=f"A renamed step keeps its state if you pass the old name as name=. "
            f"`streamctl streams reset {app} --step {' --step '.join(problems)}` drops {dropped}. "
            "Without --step it drops all state, and the inputs are read again from the beginning.",
        )
    _check_new_joins(app, stored, current)


def successor(stored: About, current: About) -> About:
    """Return the topology description to record when the program `current` replaces the program `stored`."""
    # Older releases did not record the field names of a step's state. Leave those unrecorded, because the
    # existing state may not have the current program's fields. It is checked when it is read instead.
    unknown = {topic for topic, old in stored.internal.items() if old.fields is None}
    internal = {
        topic: replace(each, fields=None) if topic in unknown else each
        for topic, each in current.internal.items()
    }
    return replace(
        current,
        internal=internal,
        keys_as_written=stored.keys_as_written,
        prefers_plain_values=stored.prefers_plain_values,
        whole_keys=stored.whole_keys,
        added={topic: each for topic, each in stored.added.items() if topic in internal},
    )


def _check_new_joins(app: str, stored: About, current: About) -> None:
    for topic, new in current.internal.items():
        copied = stored.internal[topic].copies if topic in stored.internal else []
        for table in new.copies:
            if table in stored.internal and table not in copied:
                raise TopologyError(
                    f"the new join '{new.step}' would miss the rows that '{stored.internal[table].step}' "
                    "already has",
                    advice=f"Read the table with everywhere=True, or run: streamctl streams reset {app}",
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
