"""What an application records about itself in `<app>.about`, and whether a new version fits that record."""

from __future__ import annotations

from hashlib import sha256

import msgspec
from msgspec import Struct

from streamkeep.streams.engine.step import STATEFUL, Role, Step
from streamkeep.streams.errors import TopologyError
from streamkeep.streams.topology.describe import as_mermaid, as_text
from streamkeep.streams.topology.layout import Layout

VERSION = 1
"""Of this record and of the formats of the internal topics."""


class InternalTopic(Struct):
    step: str
    traits: list[str]


class About(Struct):
    """`text` and `mermaid` let `streamctl streams show` work without the program."""

    version: int
    sources: list[str]
    sinks: list[str]
    internal: dict[str, InternalTopic]
    text: str
    mermaid: str

    @property
    def fingerprint(self) -> str:
        """Processes may run together if this is equal. Stateless steps do not count."""
        data = msgspec.json.encode([self.version, self.sources, self.sinks, self.internal], order="sorted")
        return f"streams-{sha256(data).hexdigest()[:12]}"


def about(layout: Layout) -> About:
    steps = layout.graph.steps
    return About(
        VERSION,
        sorted(step.topic for step in steps if step.role is Role.SOURCE),
        sorted({step.topic for step in steps if step.role is Role.SINK}),
        {
            step.topic: InternalTopic(step.name, _traits(step))
            for step in steps
            if step.role in STATEFUL | {Role.RECEIVE}
        },
        as_text(layout.graph, layout.topic_partitions),
        as_mermaid(layout.graph, layout.topic_partitions),
    )


def check_compatible(app: str, stored: About, current: About) -> None:
    """Raises TopologyError if the program would misread or abandon state. New steps and fields are fine."""
    if set(stored.sources).isdisjoint(current.sources):
        raise TopologyError(
            f"the name '{app}' belongs to an application that reads {', '.join(stored.sources)}",
            advice=f"Choose another name, or drop that application: streamctl streams reset {app}",
        )
    problems: dict[str, str] = {}
    for topic, old in stored.internal.items():
        new = current.internal.get(topic)
        if new is None:
            problems[old.step] = "is gone, renamed or keyed differently"
        elif lost := [each for each in old.traits if each not in new.traits]:
            gained = [each for each in new.traits if each not in old.traits]
            problems[old.step] = f"had {'; '.join(lost)} and now has {'; '.join(gained) or 'not'}"
    if problems:
        told = ", and ".join(f"step '{step}' {problem}" for step, problem in problems.items())
        dropped = ", ".join(topic for topic, old in stored.internal.items() if old.step in problems)
        raise TopologyError(
            f"application '{app}' does not fit its stored state: {told}",
            advice=f"A renamed step keeps its state if you pass the old name as name=. "
            f"`streamctl streams reset {app} --step {' --step '.join(problems)}` drops {dropped}. "
            "Without --step it drops all state, and the inputs are read again from the beginning.",
        )


def _traits(step: Step) -> list[str]:
    traits = [f"action {step.action}", f"keys as {step.key.name}", *step.traits]
    if step.key.fields:
        traits.append(f"key fields {', '.join(step.key.fields)}")
    if step.role not in (Role.AGGREGATE, Role.WINDOW, Role.PROCESS):  # The others store their input.
        traits.append(f"values as {' and '.join(each.value.name for each in step.inputs)}")
    return traits
