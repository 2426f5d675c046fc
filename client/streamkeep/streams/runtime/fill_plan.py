"""Tells tasks which joins a deployment can have left with missing or outdated rows."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec
from google.protobuf.message import Message

from streamkeep._program.code_digest import BYTECODE, code_digest
from streamkeep.streams.engine.filling.filler import FillPlan
from streamkeep.streams.engine.grouping.rows import GroupRows
from streamkeep.streams.engine.stateless import MapRows
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.json_types import is_model
from streamkeep.streams.shapes import classes_in, fields_of
from streamkeep.streams.topology.about import About
from streamkeep.streams.topology.graph import Graph


def plan_filling(graph: Graph, about: About) -> FillPlan:
    digests = {}
    for step in graph.steps:
        if step.role in (Role.LOOKUP, Role.TABLE_JOIN, Role.FOREIGN_KEY) or step.operator is GroupRows:
            inputs = step.inputs[1:] if step.role is Role.LOOKUP else step.inputs
            tables = [it for each in inputs for it in each.upstream() if it.is_table]
            parts: list[object] = [about.added[it.topic] for it in (step, *tables) if it.topic in about.added]
            if about.internal[step.topic].has_computed_rows:
                parts += [part for each in tables for part in _definition(each)]
            if step.operator is GroupRows:
                parts += [*step.config.definition, *_shape(step.config.key.type)]
            digests[step.topic] = code_digest([step.name, *parts])
    return FillPlan(
        about.added,
        {topic for topic, each in about.internal.items() if each.has_computed_rows},
        {topic: each.new_sinks for topic, each in about.internal.items()},
        digests,
        BYTECODE,
    )


def _definition(table: Step) -> Iterator[object]:
    """Yield the functions and types with which a step computes its rows."""
    yield from (table.action, table.traits, table.value.name, *_shape(table.value.type))
    yield from _schema(table.value.serializer)
    if table.operator is MapRows:
        yield table.config
    elif table.role is Role.AGGREGATE:
        yield from _shape(table.config.reducer.state_type)
    elif table.role is Role.TABLE_JOIN:
        yield table.config.merge
    elif table.role is Role.FOREIGN_KEY:
        yield table.config.join.merge


def _schema(serializer: object) -> Iterator[object]:
    """Yield a serializer's class, and the classes or schema texts that it was given."""
    yield type(serializer)
    for member in getattr(serializer, "__dict__", {}).values():
        if isinstance(member, type):
            yield from _shape(member)
        elif isinstance(member, str):
            yield member


def _shape(kind: object) -> Iterator[object]:
    for path, each in classes_in(kind):
        yield from (path, each, *(field.stored_name for field in fields_of(each)))
        if issubclass(each, msgspec.Struct):
            yield from (field.default for field in msgspec.structs.fields(each))
        elif issubclass(each, Message):
            yield each.DESCRIPTOR.file.serialized_pb
        elif is_model(each):
            yield from (field.default for field in getattr(each, "model_fields", {}).values())
