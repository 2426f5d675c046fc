"""Finds the columns that DuckDB converts unasked, because they go into a column of another type.

That happens in a UNION and its kind, and in an INSERT. DuckDB binds both sides to tell their types, but
nothing here is executed. It cannot do so for an UPDATE or a MERGE, so all their columns count as converted.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import duckdb

from streamctl.sql.comparisons import operands_of, outputs_of, query_of
from streamctl.sql.conditions import Node, nodes_of, parse_tree, text_of

_Columns = list[tuple[str, Any]]
"""The name and DuckDB's type of each column of a query."""

_COMBINES = re.compile(r"\b(union|intersect|except|insert|update|merge)\b", re.IGNORECASE)
_ASSIGNS = (duckdb.StatementType.UPDATE, duckdb.StatementType.MERGE_INTO)
_NAME = r'(?:"(?:[^"]|"")*"|\w+)'
_INSERT = re.compile(
    rf"\binsert\s+(?:or\s+\w+\s+)?into\s+(?P<table>{_NAME}(?:\.{_NAME})*)(?:\s+as\s+{_NAME})?"
    rf"(?:\s+by\s+(?P<order>name|position))?(?:\s*\(\s*(?P<columns>{_NAME}(?:\s*,\s*{_NAME})*)\s*\))?",
    re.IGNORECASE,
)
_AFTER_INSERT = re.compile(r"\b(on\s+conflict|returning)\b.*", re.IGNORECASE | re.DOTALL)
_NESTED = ("list", "struct", "map")
_OWN_TEXT = re.compile(r"time.*|interval|blob|list|array|struct|map")
"""The types whose text in DuckDB may differ from the text that they were read from."""


class Coercion(NamedTuple):
    """A column, or a part of it, that DuckDB converts. The types are DuckDB's ids, or "" if unknown."""

    column: str
    before: str
    after: str


class Coerced(NamedTuple):
    """What DuckDB converts in a statement."""

    names: Collection[str] = ()
    """The columns whose times or nested values become text. Without an alias, the expression is the name."""
    nodes: Sequence[Node] = ()
    """The nodes of the statement's query, which define the aliases."""
    combined: Sequence[Coercion] = ()
    """Every change of a type by a UNION or its kind."""


def coercions_of(database: duckdb.DuckDBPyConnection, sql: str) -> Coerced:
    """Return the columns that the statement converts. This ends any unread result of `database`."""
    if not _COMBINES.search(sql):
        return Coerced()
    inserted: list[Coercion] = []
    combined: list[Coercion] = []
    tree: Node = {}
    # The statement itself reports what cannot be bound.
    with suppress(duckdb.Error, RecursionError):
        if (kind := database.extract_statements(sql)[-1].type) in _ASSIGNS:
            return Coerced([sql])
        if kind == duckdb.StatementType.INSERT and (insert := _INSERT.search(sql)):
            sql = sql[: insert.start()] + _AFTER_INSERT.sub("", sql[insert.end() :])
            target = _columns(database, f"from {insert['table']} select {insert['columns'] or '*'}")
            is_by_name = (insert["order"] or "").lower() == "name"
            inserted += _coerced(_columns(database, sql), target, is_by_name=is_by_name)
        for query, ctes in _set_operations(tree := parse_tree(database, query_of(sql)), []):
            combined += _coerced_branches(database, query, ctes)
    names = {
        each.column
        for each in (*inserted, *combined)
        if not each.after or (each.after == "varchar" and _OWN_TEXT.fullmatch(each.before))
    }
    return Coerced(names, list(nodes_of(tree)), combined)


def _set_operations(part: object, ctes: list[Node]) -> Iterator[tuple[Node, list[Node]]]:
    """Yield each UNION or its kind, with the common table expressions that it can use."""
    if isinstance(part, dict):
        for each in _ctes_of(part):
            yield from _set_operations(each, ctes)
            ctes = [*ctes, each]
        if part.get("type") == "SET_OPERATION_NODE":
            yield part, ctes
        part = [each for key, each in part.items() if key != "cte_map"]
    for each in part if isinstance(part, list) else ():
        yield from _set_operations(each, ctes)


def _ctes_of(query: Node) -> list[Node]:
    return list((query.get("cte_map") or {}).get("map", ()))


def _coerced_branches(database: duckdb.DuckDBPyConnection, query: Node, ctes: list[Node]) -> list[Coercion]:
    def columns(part: Node) -> _Columns:
        tree, visible = parse_tree(database, "select 1"), {it["key"]: it for it in (*ctes, *_ctes_of(part))}
        tree["statements"][0]["node"] = part | {"cte_map": {"map": list(visible.values())}}
        return _columns(database, text_of(database, tree))

    try:
        target, branches = columns(query), list(map(columns, operands_of(query)))
    except (duckdb.BinderException, duckdb.CatalogException):
        # It depends on the query around it, so any of its columns may be converted.
        names = (name for each in nodes_of(outputs_of(query)) for name in each.get("column_names", ()))
        return [Coercion(name, "", "") for name in names]
    is_by_name = query.get("setop_type") == "UNION_BY_NAME"
    return [found for each in branches for found in _coerced(each, target, is_by_name=is_by_name)]


def _columns(database: duckdb.DuckDBPyConnection, query: str) -> _Columns:
    relation = database.sql(f"from (\n{query}\n)")
    return list(zip(relation.columns, relation.types, strict=True))


def _coerced(source: _Columns, target: _Columns, *, is_by_name: bool) -> Iterator[Coercion]:
    types = {name.lower(): kind for name, kind in target}
    targets = [types.get(name.lower()) for name, _ in source] if is_by_name else [it for _, it in target]
    for (name, kind), wanted in zip(source, targets, strict=False):
        if wanted is None:
            continue
        if kind.id != wanted.id:
            yield Coercion(name, kind.id, wanted.id)
        elif kind.id in _NESTED:
            parts = _coerced(kind.children, wanted.children, is_by_name=True)
            yield from (each._replace(column=name) for each in parts)
