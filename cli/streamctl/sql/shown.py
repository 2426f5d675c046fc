"""Finds the columns that a query computes with, as opposed to only showing them. Nothing here executes it."""

from __future__ import annotations

from collections.abc import Collection

import duckdb

from streamctl.sql.conditions import Node, nodes_of, parse_tree


def computed_columns(
    database: duckdb.DuckDBPyConnection, sql: str, topics: Collection[str]
) -> set[str] | None:
    """Return, in lower case, the names that a plain SELECT on topics uses other than as items of its select
    list. Return None for a statement that could compute with a column without naming it.
    """
    try:
        tree = parse_tree(database, sql)
        nodes = list(nodes_of(tree))
    except RecursionError:
        return None
    select = {} if tree["error"] else tree["statements"][0]["node"]
    if select.get("type") != "SELECT_NODE" or not _reads_topics(
        select["from_table"], {*map(str.lower, topics)}
    ):
        return None
    shown = [each for each in select["select_list"] if _is_shown(each)]
    others = [node for node in nodes if not any(node is each for each in shown)]
    if _has_positions(select) or any(map(_is_implicit, others)):
        return None
    used = {
        it.lower()
        for node in others
        for it in (*node.get("column_names", ()), *node.get("using_columns", ()))
    }
    renamed = [each for each in shown if each.get("alias", "").lower() in used]
    return (
        used
        | {name.lower() for each in renamed for name in each.get("column_names", ())}
        | {name.lower() for each in shown for name in each.get("column_names", ())[:-1]}
    )


def _reads_topics(table: Node, topics: set[str]) -> bool:
    if table["type"] == "JOIN":
        return table.get("ref_type") != "NATURAL" and all(
            _reads_topics(table[it], topics) for it in ("left", "right")
        )
    return (
        table["type"] == "BASE_TABLE"
        and table["table_name"].lower() in topics
        and not table.get("column_name_alias")
    )


def _is_shown(item: Node) -> bool:
    is_plain_star = item["class"] == "STAR" and not any(
        map(item.get, ("columns", "replace_list", "rename_list"))
    )
    return is_plain_star or item["class"] == "COLUMN_REF"


def _is_implicit(node: Node) -> bool:
    is_indirect = node.get("class") in ("STAR", "SUBQUERY", "POSITIONAL_REFERENCE")
    return is_indirect or node.get("type") == "DISTINCT_MODIFIER" or "query_node" in node


def _has_positions(select: Node) -> bool:
    """Return whether a query groups by ALL, or groups or orders by a position in its select list."""
    orders = [order["expression"] for each in select["modifiers"] for order in each.get("orders", ())]
    is_position = any(each["class"] == "CONSTANT" for each in (*orders, *select.get("group_expressions", ())))
    return is_position or select.get("aggregate_handling") != "STANDARD_HANDLING"
