"""Declares the steps of a foreign-key join. The planner adds the two repartition topics between them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from streamkeep.streams.codecs import Codec, key_codec, msgpack_codec
from streamkeep.streams.engine import foreign_keys
from streamkeep.streams.engine.joined_rows import Request, Response
from streamkeep.streams.engine.joins import Join
from streamkeep.streams.engine.operator import Operator
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.topology.graph import Graph


def add_foreign_key_join(
    graph: Graph,
    tables: tuple[Step, Step],
    join: Join,
    on: Callable[[Any], Any],
    *,
    name: str,
    value: Codec,
    version: str,
) -> Step:
    """Add a join of two tables, in which `on` returns a left row's key in the right table. Return the step
    whose output is the joined table.
    """
    left, right = tables
    config = foreign_keys.ForeignKeyJoin(join, on, left.value, right.key, right.value)
    name = name or f"{left.name}.{join.kind}.{right.name}"
    traits = (f"foreign keys as {right.key.name}", f"rows as {left.value.name} and {right.value.name}")
    result = Step(
        Role.FOREIGN_KEY,
        join.kind,
        name,
        (),
        left.key,
        value,
        foreign_keys.Results,
        config,
        "",
        traits,
        version=version,
    )

    def add(action: str, operator: type[Operator], *inputs: Step) -> Step:
        step = replace(result, action=action, name=f"{name}.{action}", operator=operator, inputs=inputs)
        return graph.add(replace(step, key=inputs[0].key, value=msgpack_codec(Any)))

    def rekeyed(source: Step, action: str, operator: type[Operator], message: type) -> Step:
        codecs = {"key": key_codec(bytes), "value": msgpack_codec(message)}
        return graph.stateless(source, action, operator, None, role=Role.REKEY, **codecs)

    changes = add("foreign-keys", foreign_keys.ForeignKeys, left)
    requests = rekeyed(changes, "requests", foreign_keys.Requests, Request)
    subscriptions = add("subscriptions", foreign_keys.Subscriptions, right, requests)
    responses = rekeyed(subscriptions, "responses", Operator, Response)
    return graph.add(replace(result, inputs=(changes, responses), is_table=True))
