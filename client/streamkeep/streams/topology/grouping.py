"""Declares the steps of a table's aggregate. The planner adds the repartition topic between them."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from streamkeep.streams.codecs import codec_of, key_codec, msgpack_codec
from streamkeep.streams.engine.grouping.groups import GroupChange, Grouping
from streamkeep.streams.engine.grouping.results import GroupResults
from streamkeep.streams.engine.grouping.rows import GroupRows
from streamkeep.streams.engine.operator import Operator
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.topology.graph import Graph


def add_table_aggregate(graph: Graph, table: Step, grouping: Grouping, version: str) -> Step:
    """Add an aggregate of a table's rows, and return the step whose output is the table of the groups."""
    name, messages = grouping.name, msgpack_codec(GroupChange)
    rows = Step(Role.GROUP, "group_by", f"{name}.rows", (table,), table.key, messages, GroupRows, grouping)
    rows = graph.add(replace(rows, version=version))
    changes = graph.stateless(rows, "changes", Operator, None, role=Role.REKEY, key=key_codec(bytes))
    value = codec_of(dict[str, Any])
    results = Step(Role.GROUP, "agg", name, (changes,), grouping.key, value, GroupResults, grouping)
    return graph.add(replace(results, traits=grouping.traits, is_table=True))
