"""Renders a topology as a text tree or as a Mermaid flowchart."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from streamkeep.streams.engine.step import READING, STATEFUL, Role, Step
from streamkeep.streams.topology.graph import Graph

_WRITING = (Role.SINK, Role.SEND)


def as_text(graph: Graph, partitions: Mapping[str, int]) -> str:
    """Render the topology as one text tree for each topic that it reads. `partitions` maps topics to their
    partition counts, where known.
    """
    shown: set[Step] = set()

    def below(parent: Step, indent: str) -> Iterator[str]:
        children = [step for step in graph.steps if parent in step.inputs and step.role not in READING]
        for step in children:
            twig, trunk = ("└─ ", "   ") if step is children[-1] else ("├─ ", "│  ")
            if step in shown:
                yield f"{indent}{twig}{step.action} (see above)"
                continue
            shown.add(step)
            state = f" [{step.topic}]" if step.role in STATEFUL else ""
            target = f" → {step.topic or '(chosen for each record)'}"
            yield indent + twig + step.action + (target if step.role in _WRITING else state)
            yield from below(step, indent + trunk)

    lines = [f"{_topic(topic, partitions)}, everywhere" for topic in graph.global_topics]
    for step in graph.steps:
        if step.role in READING:
            lines += [_topic(step.topic, partitions), *below(step, "")]
    return "\n".join(lines)


def as_mermaid(graph: Graph, partitions: Mapping[str, int]) -> str:
    """Render the graph as a Mermaid flowchart. Topics are slanted boxes and stateful steps are cylinders."""
    topics = dict.fromkeys(step.topic for step in graph.steps if step.topic and step.role not in STATEFUL)
    topic_ids = {topic: f"t{number}" for number, topic in enumerate(topics)}
    lines = [f'{node}[/"{_topic(topic, partitions)}"/]' for topic, node in topic_ids.items()]
    ids: dict[Step, str] = {}
    for number, step in enumerate(graph.steps):
        if step.topic and (step.role in READING or step.role in _WRITING):
            ids[step] = topic_ids[step.topic]
        elif step.role in STATEFUL:
            ids[step] = f"s{number}"
            lines.append(f's{number}[("{step.name}")]')
        else:
            ids[step] = f"s{number}"
            lines.append(f's{number}("{step.action}")')
            if step.topic:
                lines.append(f"{topic_ids[step.topic]} -.-> s{number}")
        if step.role not in READING:
            lines += [f"{ids[each]} --> {ids[step]}" for each in step.inputs]
    return "\n    ".join(["flowchart LR", *lines])


def _topic(topic: str, partitions: Mapping[str, int]) -> str:
    count = partitions.get(topic)
    return topic if count is None else f"{topic} ({count} partition{'' if count == 1 else 's'})"
