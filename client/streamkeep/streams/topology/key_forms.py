"""Decides by which form of its keys each part of an application is partitioned. This module performs no I/O.

The topics that a task joins need one form. A source's producer has chosen its own, so a repartition topic
takes that of the sources beside it, and keeps it once it has had records.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import product
from typing import NamedTuple

from streamkeep.streams.engine.step import READING, STATEFUL, Role, Step, task_inputs
from streamkeep.streams.errors import TopologyError
from streamkeep.streams.placement import RowKeys
from streamkeep.streams.topology.about import row_outputs
from streamkeep.streams.topology.graph import Graph
from streamkeep.streams.topology.layout import Layout

Forms = dict[str, RowKeys | None]
"""The form of the keys by which internal topics are partitioned. None is the canonical one."""

_CONCLUSIVE_KEYS = 10
"""Another partitioner may have put fewer keys in the default partitioner's places by chance."""


class KeySample(NamedTuple):
    """Some records of a source topic that the default partitioner has placed."""

    columns: tuple[str, ...]
    """The key columns that their headers name."""
    keys: Mapping[bytes, bytes]
    """The bytes that have placed each canonical key."""
    is_of_postgres: bool = False
    """Whether the PostgreSQL source has recorded that it writes the topic."""

    def fits(self, form: RowKeys | None) -> bool:
        return all(hashed == (form.hashed(key) if form else key) for key, hashed in self.keys.items())


@dataclass(frozen=True, slots=True)
class Copartitioned:
    """The stateful steps that share their inputs' partitions, and the steps that read those inputs."""

    steps: list[Step] = field(default_factory=list)
    sources: list[Step] = field(default_factory=list)
    receivers: list[Step] = field(default_factory=list)

    @property
    def internal_topics(self) -> list[str]:
        return [each.topic for each in (*self.steps, *self.receivers)]

    @property
    def joins(self) -> list[Step]:
        return [each for each in self.steps if len(each.inputs) > 1]


def open_questions(layout: Layout) -> Iterator[Copartitioned]:
    """Yield the parts whose results depend on how the producers of their sources write a key."""
    stateful = [each for each in layout.graph.steps if each.role in STATEFUL]
    for topics in layout.copartitioned:
        readers = [it for it in layout.graph.steps if it.role in READING and it.topic in topics]
        part = Copartitioned(
            [each for each in stateful if task_inputs(each)[0] in readers],
            [each for each in readers if each.role is Role.SOURCE],
            [each for each in readers if each.role is Role.RECEIVE],
        )
        can_differ = any(each.key.name == "json" and each.key.type is not int for each in part.sources)
        if can_differ and part.steps and layout.topic_partitions[topics[0]] > 1:
            yield part


def own_rows(graph: Graph) -> dict[str, KeySample]:
    """Return what is known in advance about the topics that the application's `to_rows` write."""
    return {topic: KeySample(tuple(columns), {}) for topic, columns in row_outputs(graph).items()}


def choose_forms(
    part: Copartitioned, samples: Mapping[str, KeySample], used: Forms, stored: Container[str]
) -> Forms:
    """Return the form for all internal topics of a part, or nothing if that is still unknown.

    `used` has the forms of the repartition topics that have had records, and `stored` the topics of the steps
    that have run before. Raises TopologyError for a new join whose sides are certain to be placed apart.
    """
    known = {each.topic: samples[each.topic] for each in part.sources if each.topic in samples}
    if forms := _fitting_forms(known, used):
        return dict.fromkeys(part.internal_topics, forms[0]) if known else {}
    # A small sample, or a producer with a form of its own, such as JSON with spaces, is left to the checks of
    # each key.
    certain = {
        topic: each
        for topic, each in known.items()
        if (each.columns or len(each.keys) >= _CONCLUSIVE_KEYS) and _fitting_forms({topic: each}, {})
    }
    for join in part.joins:
        if join.topic not in stored and _are_sides_apart(join, certain, used):
            raise _apart_error(join, certain, used)
    return {}


def _fitting_forms(samples: Mapping[str, KeySample], used: Forms) -> list[RowKeys | None]:
    """Return the forms that all these topics can have, the most likely first."""
    fixed = list(set(used.values()))
    if len(fixed) > 1:
        return []
    named = [RowKeys(each.columns) for each in samples.values() if each.columns]
    declared = [RowKeys() for each in samples.values() if each.is_of_postgres]
    candidates = fixed or [*named, *declared, None, RowKeys()]
    return [form for form in candidates if all(each.fits(form) for each in samples.values())]


def _are_sides_apart(join: Step, samples: Mapping[str, KeySample], used: Forms) -> bool:
    """Return whether no topic of a join's one side has the form of any topic of its other side."""
    sides = ([each.topic for each in task_inputs(side)] for side in join.inputs)
    return not any(
        _fitting_forms(
            {it: samples[it] for it in pair if it in samples}, {it: used[it] for it in pair if it in used}
        )
        for pair in product(*sides)
    )


def _apart_error(join: Step, samples: Mapping[str, KeySample], used: Forms) -> TopologyError:
    rows = [topic for topic, each in samples.items() if not each.fits(None)]
    advice = (
        f'Copy the table with app.table("{rows[0]}", ...).to("copy"), and join a table of the copy.'
        if rows
        else ""
    )
    if used:
        advice += " A reset of the application lets its repartition topics follow the joined topic."
    return TopologyError(
        f"step '{join.name}' would miss rows, because equal keys are in different partitions of the topics "
        f"{', '.join(map(repr, [*samples, *used]))}: the PostgreSQL source and to_rows write a key in "
        "another form than to() does",
        advice=advice.strip(),
    )


def forms_without_records(layout: Layout) -> Forms:
    """Return the forms of a new application whose sources are all empty, as in a test."""
    samples, forms = own_rows(layout.graph), Forms()
    for part in open_questions(layout):
        forms |= choose_forms(part, samples, {}, ())
    return forms
