"""Finds the names in a statement that do not read the field that the user probably means. Nothing here
executes the statement.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress

import duckdb

from streamctl.sql.comparisons import query_of
from streamctl.sql.conditions import nodes_of, parse_tree
from streamctl.sql.stored_text import Fields
from streamkeep.datatypes.values import excerpt
from streamkeep.tables import Notice
from streamkeep.tables.columns import RECORD_COLUMNS, Field

_BARE_FUNCTION = re.compile(r"\b(user|session_user|current_(?:user|role|catalog|schema))\b(?!\s*\()")
"""The functions that DuckDB calls for a name that is not a column, other than those for the time."""
_MISSING_COLUMN = re.compile(
    r'(?:Referenced (?:column|table)|does not have a column named|Error: Column) "(.+?)"'
)
_MISSING_MEMBER = re.compile(r'Could not find key "(.+?)" in struct')
_PARAMETER = "streamkeep_probe"
_SAMPLE = "fields are found in a sample of the records"


def missing_field_advice(message: str) -> Notice | None:
    """Return the advice for DuckDB's error message, if it is about an unknown column or member."""
    if found := _MISSING_COLUMN.search(message):
        return Notice(f"{_SAMPLE}; if others have {excerpt(found[1])}, declare its type", {found[1]: "TYPE"})
    if found := _MISSING_MEMBER.search(message):
        problem = f"{_SAMPLE}; if others have {excerpt(found[1])}, read its column as JSON, with ->>"
        return Notice(problem, {"COLUMN": "json"})
    return None


def unknown_type_advice(field: Field, message: str) -> Iterator[Notice]:
    """Yield the advice for DuckDB's error message, if a field without sampled values may have caused it."""
    if field.type.contains("null") and re.search("VARCHAR|string|not a struct", message):
        subject = f"{'a part of ' if field.type.children else ''}column {excerpt(field.name)}"
        yield Notice(f"{subject} is text, because it was null throughout the sample", {field.name: "TYPE"})


def names_read_as_functions(database: duckdb.DuckDBPyConnection, sql: str) -> Iterator[Notice]:
    """Yield a warning for each name such as `user` that is not a column. This ends any unread result."""
    for name in dict.fromkeys(_BARE_FUNCTION.findall(sql.lower())):
        # A macro that needs an argument hides the function, so a call fails with the parameter's name.
        try:
            database.execute(f'create temporary macro "{name}"({_PARAMETER}) as null')
        except duckdb.CatalogException:  # The user has defined the name.
            continue
        try:
            is_called = _PARAMETER in _binding_error(database, sql)
        finally:
            database.execute(f'drop macro temp.main."{name}"')
        if is_called:
            problem = f"no sampled record has the field {name!r}, so the query got DuckDB's function {name}()"
            yield Notice(problem, {name: "text"})


def names_read_in_another_case(database: duckdb.DuckDBPyConnection, sql: str, fields: Fields) -> list[Notice]:
    """Return a warning for each field that the statement names although its column has a suffix."""
    renamed = {
        it.name: column
        for column, it in fields.items()
        if column.startswith(f"{it.name}_") and it.name not in RECORD_COLUMNS and not it.fallbacks
    }
    if not renamed:
        return []
    named = {name for name in renamed if name and name in sql}
    with suppress(RecursionError):
        if not (tree := parse_tree(database, query_of(sql)))["error"]:
            named &= {name for node in nodes_of(tree) for name in node.get("column_names", ())}
    return [
        Notice(
            f"SQL ignores case, so {excerpt(name)} reads another field; the field with this spelling is in "
            f"the column {excerpt(renamed[name])}"
        )
        for name in sorted(named)
    ]


def _binding_error(database: duckdb.DuckDBPyConnection, sql: str) -> str:
    try:
        database.sql(f"from (\n{query_of(sql)}\n)")
    except duckdb.Error as error:
        return str(error)
    return ""
