"""Extracts a query's conditions on `_partition`, `_offset` and `_timestamp` as an Arrow filter.

The filter selects the records from which a topic's columns are inferred. It does not affect which rows the
query returns.
"""
# To obtain the filter, the conditions are run on an empty table that records what DuckDB pushes down.

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import duckdb
import pyarrow as pa
import pyarrow.dataset as ds

from streamkeep.tables.pushdown import POSITIONS, Predicate, PushdownDataset
from streamkeep.tables.topic_table import quoted

_PROBE = "conditions (probe)"
_KNOWN_NAMES = {*POSITIONS.names, "current_date", "current_timestamp"}
"""The names that a condition may use and still be evaluated without the topic's own columns.

`current_date` and `current_timestamp` are listed because DuckDB's parser reports them as column names.
"""

Node = dict[str, Any]


def record_filter(database: duckdb.DuckDBPyConnection, sql: str, topic: str) -> ds.Expression | None:
    """Return the query's conditions on `_partition`, `_offset` and `_timestamp` as an Arrow filter.

    Returns None if there are none, or if the statement is not a plain `SELECT ... FROM topic WHERE ...`.
    """
    try:
        tree = parse_tree(database, sql)
        tables = [node for node in nodes_of(tree) if node.get("type") in ("BASE_TABLE", "TABLE_FUNCTION")]
    except RecursionError:
        return None
    if tree["error"] or len(tables) != 1:
        return None
    select, table = tree["statements"][0]["node"], tables[0]
    if select.get("from_table") is not table or table.get("schema_name") or table.get("column_name_alias"):
        return None
    conditions = list(filter(_is_on_positions, _conjuncts(select.get("where_clause"))))
    return _pushed_filter(database, conditions, table.get("alias") or topic) if conditions else None


def parse_tree(database: duckdb.DuckDBPyConnection, sql: str) -> Node:
    """Return the syntax tree of a SELECT. For any other statement, its "error" is true."""
    ((text,),) = database.execute("select json_serialize_sql(?)", [sql]).fetchall()
    return dict(json.loads(text))


def text_of(database: duckdb.DuckDBPyConnection, tree: Node) -> str:
    """Return the statement of a syntax tree."""
    ((sql,),) = database.execute("select json_deserialize_sql(?)", [json.dumps(tree)]).fetchall()
    return str(sql)


def nodes_of(tree: object) -> Iterator[Node]:
    """Yield every node of a syntax tree."""
    if isinstance(tree, dict):
        yield tree
    if isinstance(tree, dict | list):
        for child in tree.values() if isinstance(tree, dict) else tree:
            yield from nodes_of(child)


def _conjuncts(condition: Node | None) -> list[Node]:
    if condition is None:
        return []
    return condition["children"] if condition["type"] == "CONJUNCTION_AND" else [condition]


def _is_on_positions(condition: Node) -> bool:
    nodes = list(nodes_of(condition))
    names = {node["column_names"][-1].lower() for node in nodes if node.get("class") == "COLUMN_REF"}
    has_subquery = any(node.get("class") == "SUBQUERY" for node in nodes)
    return not has_subquery and not names.isdisjoint(POSITIONS.names) and names <= _KNOWN_NAMES


def _pushed_filter(
    database: duckdb.DuckDBPyConnection, conditions: list[Node], alias: str
) -> ds.Expression | None:
    pushed: list[ds.Expression] = []

    def scan(_schema: pa.Schema, predicate: Predicate | None) -> Iterator[pa.RecordBatch]:
        if predicate is not None:
            pushed.append(predicate.expression)
        return iter(())

    tree = parse_tree(database, f"from {quoted(_PROBE)} as {quoted(alias)} where true and true")
    tree["statements"][0]["node"]["where_clause"]["children"][1:] = conditions
    database.register(_PROBE, PushdownDataset(POSITIONS, scan))
    with suppress(duckdb.Error):  # If a condition is at fault, the query itself reports it.
        ((sql,),) = database.execute("select json_deserialize_sql(?)", [json.dumps(tree)]).fetchall()
        database.execute(sql).fetchall()
    database.unregister(_PROBE)
    return pushed[0] if pushed else None
