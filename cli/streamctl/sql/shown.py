"""Finds the columns that a query computes with, as opposed to only showing them. Nothing here executes it."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator

import duckdb

from streamctl.sql.comparisons import operands_of
from streamctl.sql.conditions import Node, nodes_of, parse_tree

_READS_JSON = re.compile(
    r"->>?|from_json(_strict)?|json(_(extract.*|value|exists|keys|type|valid|structure|array_length"
    r"|each|tree|contains|transform.*|pretty))?"
)
"""The functions whose first argument is JSON text."""
_COPY_TO_CSV = re.compile(
    r"""\s*copy\s*(?:\((?P<query>.*)\)|(?P<table>[\w."-]+))\s*to\s*'[^']*\.[ct]sv(\.gz)?'(?!.*parquet).*""",
    re.IGNORECASE | re.DOTALL,
)
"""Matches an export to a file that has no types, and so only shows its columns."""
_TEXT_TYPES = ("VARCHAR", "TEXT", "STRING", "JSON")


def computed_columns(
    database: duckdb.DuckDBPyConnection, sql: str, topics: Collection[str]
) -> set[str] | None:
    """Return, in lower case, the names that a plain SELECT on topics uses other than as items of a select
    list, or as text. Return None for a statement that could compute with a column without naming it.
    """
    if export := _COPY_TO_CSV.fullmatch(sql):
        sql = export["query"] or f"from {export['table']}"
    try:
        tree = parse_tree(database, sql)
        nodes = list(nodes_of(tree))
        selects = [] if tree["error"] else list(_selects(tree["statements"][0]["node"]))
    except RecursionError:
        return None
    tables = {*topics, *(each["key"] for select in selects for each in _ctes(select))}
    if not selects or not all(_is_plain(each, {*map(str.lower, tables)}) for each in selects):
        return None
    shown = [
        it for each in selects if not _has_positions(each) for it in each["select_list"] if _is_shown(it)
    ]
    shown += [each for node in nodes for each in _text_operands(node) if each.get("class") == "COLUMN_REF"]
    passive = set(map(id, shown))
    others = [node for node in nodes if id(node) not in passive]
    if any(map(_is_implicit, others)) or any(map(_renames_duplicates, selects[1:])):
        return None
    used = {
        it.lower()
        for node in others
        for it in (*node.get("column_names", ()), *node.get("using_columns", ()))
    }
    used |= {name.lower() for each in shown for name in each.get("column_names", ())[:-1]}
    for _ in selects:  # Each level can give a column another name.
        renamed = [each for each in shown if each.get("alias", "").lower() in used]
        used |= {name.lower() for each in renamed for name in each.get("column_names", ())}
    return used


def _selects(query: Node) -> Iterator[Node]:
    """Yield a query, and then those that it reads as tables. What is not a query appears as an empty node."""
    yield query
    for each in _ctes(query):
        yield from _selects(each["value"].get("query_node") or {})
    for table in _tables(query.get("from_table") or {}):
        if table.get("type") == "SUBQUERY":
            yield from _selects(table["subquery"]["node"])


def _ctes(query: Node) -> list[Node]:
    return list((query.get("cte_map") or {}).get("map", ()))


def _tables(table: Node) -> list[Node]:
    if table.get("type") == "JOIN" and table.get("ref_type") != "NATURAL":
        return [*_tables(table["left"]), *_tables(table["right"])]
    return [table]


def _is_plain(query: Node, tables: set[str]) -> bool:
    """Return whether a query is a SELECT that reads only these tables and subqueries, under their own column
    names.
    """
    if query.get("type") != "SELECT_NODE" or any(each["value"].get("aliases") for each in _ctes(query)):
        return False
    return all(_is_plain_table(each, tables) for each in _tables(query["from_table"]))


def _is_plain_table(table: Node, tables: set[str]) -> bool:
    if table.get("column_name_alias"):
        return False
    if table["type"] == "TABLE_FUNCTION":
        return bool(_READS_JSON.fullmatch(table["function"].get("function_name", "").lower()))
    return table["type"] == "SUBQUERY" or table.get("table_name", "").lower() in tables


def _renames_duplicates(subquery: Node) -> bool:
    """Return whether DuckDB may add suffixes to a subquery's columns, because two have the same name."""
    has_star = any(each["class"] == "STAR" for each in subquery["select_list"])
    return has_star and subquery["from_table"]["type"] == "JOIN"


def _is_shown(item: Node) -> bool:
    is_plain_star = item["class"] == "STAR" and not any(
        map(item.get, ("columns", "replace_list", "rename_list"))
    )
    return is_plain_star or item["class"] == "COLUMN_REF"


def _text_operands(node: Node) -> list[Node]:
    """Return the operands that an expression takes for text or JSON. DuckDB would convert a time or a struct
    to another text than the record has, without an error.
    """
    kind, name = node.get("class"), str(node.get("function_name", "")).lower()
    if kind == "CAST":
        target = str((node.get("type_expr") or {}).get("type_name", "")).upper()
        return [node["child"]] if target in _TEXT_TYPES else []
    if kind == "LAMBDA":  # The parser cannot tell the JSON operator -> from a lambda.
        return [node["lhs"]]
    operands = operands_of(node) if kind == "FUNCTION" else []
    if name in ("||", "concat", "concat_ws"):
        has_string = any((each.get("literal") or {}).get("kind") == "STRING" for each in operands)
        return operands if has_string else []
    if name == "contains" and operands and '"' in str((operands[-1].get("literal") or {}).get("text", "")):
        return operands[:1]  # It looks for JSON text, and not for an item of a list.
    return operands[:1] if name == "string_agg" or _READS_JSON.fullmatch(name) else []


def _is_implicit(node: Node) -> bool:
    return node.get("class") in ("STAR", "SUBQUERY", "POSITIONAL_REFERENCE")


def _has_positions(select: Node) -> bool:
    """Return whether a query is DISTINCT, groups by ALL, or groups or orders by a position in its select
    list.
    """
    orders = [order["expression"] for each in select["modifiers"] for order in each.get("orders", ())]
    is_position = any(each["class"] == "CONSTANT" for each in (*orders, *select.get("group_expressions", ())))
    is_distinct = any(each["type"] == "DISTINCT_MODIFIER" for each in select["modifiers"])
    return is_position or is_distinct or select.get("aggregate_handling") != "STANDARD_HANDLING"
