"""Tells tasks which joins a deployment can have left with missing or outdated rows."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain

import msgspec
from google.protobuf.message import Message

from streamkeep._program.code_digest import BYTECODE, code_digest
from streamkeep.streams.codecs import Codec
from streamkeep.streams.engine.fill_work import Code, Committed, FillPlan, short_name
from streamkeep.streams.engine.grouping.ranking import Ranking
from streamkeep.streams.engine.grouping.rows import GroupRows
from streamkeep.streams.engine.reach import paths_to_sinks
from streamkeep.streams.engine.stateless import MapRows
from streamkeep.streams.engine.step import TABLES, Role, Step
from streamkeep.streams.json_types import is_model
from streamkeep.streams.shapes import classes_in, fields_of
from streamkeep.streams.topology.about import About
from streamkeep.streams.topology.graph import Graph


def plan_filling(graph: Graph, about: About) -> FillPlan:
    digests = {step.topic: _rows_digest(step, about) for step in graph.steps if _copies_rows(step)}
    paths = {step: paths_to_sinks(step, graph.steps) for step in graph.steps if step.role in TABLES}
    return FillPlan(
        about.added,
        {topic for topic, each in about.internal.items() if each.has_computed_rows},
        {topic: each.new_sinks for topic, each in about.internal.items()},
        digests,
        BYTECODE,
        {step.topic: code for step, sinks in paths.items() if (code := _code(step, sinks, about))}
        | _group_codes(graph, about),
        _right_versions(graph) | _ranking_versions(graph, digests),
        {
            step.topic
            for step, sinks in paths.items()
            if any(each.version for each in chain(step.upstream(), *sinks))
        },
        set(map(short_name, about.added_sinks)),
        {step.inputs[0].topic: _types_digest(step) for step in graph.steps if step.role is Role.TABLE},
    )


def program_digest(graph: Graph) -> str:
    """Identify all code that a `FillPlan` follows. As there, a constant that the program obtains as it starts
    counts only where it computes stored rows."""
    parts: list[object] = []
    of_rows: list[object] = []
    for step in graph.steps:
        parts += _definition(step) if step.is_table else _version(step)
        if step.role is Role.TABLE:
            parts.append(_types_digest(step))
        elif step.role is Role.FOREIGN_KEY:
            parts.append(step.config.on)
        elif step.operator is GroupRows:
            parts += _grouping(step)
            of_rows += _grouping(step)
        if _copies_rows(step):
            of_rows += (part for each in _copied_tables(step) for part in _definition(each))
    return f"{BYTECODE} {_results_digest(parts)} {code_digest(of_rows)}"


def _copies_rows(step: Step) -> bool:
    return step.role in (Role.LOOKUP, Role.TABLE_JOIN, Role.FOREIGN_KEY) or step.operator is GroupRows


def _copied_tables(step: Step) -> list[Step]:
    inputs = step.inputs[1:] if step.role is Role.LOOKUP else step.inputs
    return [it for each in inputs for it in each.upstream() if it.is_table]


def _grouping(step: Step) -> list[object]:
    listed = (part for each in step.config.listings for part in _format(each.codec))
    return [*step.config.definition, *_shape(step.config.key.type), *listed]


def keep_groups_without_none(graph: Graph, about: About, committed: Iterable[Committed]) -> bool:
    """Let each `group_by` with which 0.8.0 left out None keep its digest until its code changes, since the
    upgrade must recompute nothing. Only its digest tells. Return whether there is such a step.
    """
    digests = {digest for each in committed for digest in each.digests}
    steps = [each for each in graph.steps if each.operator is GroupRows]
    for step in steps:
        step.config.drops_none = True
        step.config.drops_none = step.is_inherited and _rows_digest(step, about) in digests
    return any(each.config.drops_none for each in steps)


def _rows_digest(step: Step, about: About) -> str:
    """Identify the program that computes the rows which a step copies from its tables."""
    tables = _copied_tables(step)
    parts = _beginnings([step, *tables], about)
    if about.internal[step.topic].has_computed_rows:
        parts += [part for each in tables for part in _definition(each)]
    if step.operator is GroupRows:
        parts += _grouping(step)
    return code_digest([step.name, *parts, *_version(step)])


def _beginnings(steps: Sequence[Step], about: About) -> list[object]:
    """Return what changes each time one of these steps starts empty, apart from the first start."""
    revisions = (about.internal[it.topic].revision for it in steps if it.topic in about.internal)
    return [*(about.added[it.topic] for it in steps if it.topic in about.added), *filter(None, revisions)]


def _output_parts(path: list[Step], about: About) -> Iterator[object]:
    """Yield what decides the rows in an output topic. A topic that was created again has lost them."""
    for step in (each for each in path if each.operator is MapRows):
        yield from (step.config, *_version(step))
    if (origins := about.output_origins.get(path[0].topic)) and origins.latest != origins.first:
        yield origins.latest.hex()


def _code(table: Step, paths: list[list[Step]], about: About) -> Code | None:
    sinks = {short_name(path[0].topic): _results_digest(_output_parts(path, about)) for path in paths}
    if not table.joins_tables:
        return Code("", "", sinks) if sinks else None
    config = table.config
    if table.role is Role.FOREIGN_KEY:
        functions, codecs = [config.join.merge, config.on], [config.left_value, config.right_value]
    else:
        functions, codecs = [config.merge], [each.value for each in table.inputs]
    types = [part for codec in (*codecs, table.value) for part in _format(codec)]
    types += [each.version for each in table.upstream() if each.role is Role.TABLE]
    return Code(_results_digest([*functions, *_version(table)]), _results_digest(types), sinks)


def _results_digest(parts: Iterable[object]) -> str:
    """Results are not stored, so a difference in this digest rewrites all of them. It must therefore not
    depend on values that can differ at each start.
    """
    return code_digest(parts, with_obtained=False)


def _types_digest(table: Step) -> str:
    source = table.inputs[0]
    return _results_digest([*_format(source.key), *_format(source.value), source.config, *_version(table)])


def _group_codes(graph: Graph, about: About) -> dict[str, Code]:
    """Identify each table aggregate's columns and last reset. Queries wait until every task has committed
    this, so it leaves out the functions, which can differ between running processes.
    """
    return {
        step.topic: Code("", code_digest([*step.config.traits, about.added.get(step.topic)]))
        for step in graph.steps
        if step.operator is GroupRows
    }


def _right_versions(graph: Graph) -> dict[str, str]:
    versions: dict[str, str] = {}
    for step in (each for each in graph.steps if each.has_subscribers):
        right = step.inputs[0]
        parts = (part for each in right.upstream() if each.is_table for part in _definition(each))
        version = "raw" if right.role is Role.TABLE else code_digest(parts)
        versions |= {each.topic: version for each in graph.steps if each.config is step.config}
    return versions


def _ranking_versions(graph: Graph, digests: Mapping[str, str]) -> dict[str, str]:
    """Return for the steps of each ranking the digest of the code that computes its rows."""
    firsts = (each for each in graph.steps if each.operator is GroupRows and isinstance(each.config, Ranking))
    return {
        it.topic: digests[first.topic] for first in firsts for it in graph.steps if it.config is first.config
    }


def _version(step: Step) -> list[str]:
    """Return nothing for a step without a version, so that it keeps the digest of earlier releases."""
    return [step.version] if step.version else []


def _format(codec: Codec) -> list[object]:
    return [codec.name, *_shape(codec.type), *_schema(codec.serializer)]


def _definition(table: Step) -> Iterator[object]:
    """Yield the functions and types with which a step computes its rows."""
    yield from (table.action, table.traits, *_format(table.value), *_version(table))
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
