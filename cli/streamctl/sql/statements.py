"""Takes SQL text apart with DuckDB's own tokenizer and parser. Nothing here executes a statement."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import NamedTuple

import duckdb

_TABLE_ONLY = "f() with ordinality"
"""Text that parses where a statement reads a table, but not as an expression or as the file of a COPY."""
_TAKE_A_NAME = ("describe", "desc", "show", "summarize", "table")
"""The keywords that start a statement and take a bare table name, where `_TABLE_ONLY` does not parse."""


class _Token(NamedTuple):
    start: int
    """The token's position in the statement's UTF-8 bytes."""
    text: bytes


def without_ending(sql: str) -> str:
    """Return a statement without its final semicolons and comments, so that it can be used as a subquery."""
    last = next((each for each in reversed(list(_tokens(sql))) if each.text != b";"), None)
    return sql if last is None else sql.encode()[: last.start + len(last.text)].decode()


def is_query(database: duckdb.DuckDBPyConnection, statement: duckdb.Statement) -> bool:
    """Return whether a statement only reads. DuckDB does not report a PIVOT as a SELECT."""
    return statement.type == duckdb.StatementType.SELECT or _parses(
        database, f"from (\n{without_ending(statement.query)}\n)"
    )


def with_tables_renamed(
    database: duckdb.DuckDBPyConnection,
    sql: str,
    is_wanted: Callable[[str], bool],
    rename: Callable[[str], str],
) -> str:
    """Return a statement in which each quoted name that is wanted, and is read as a table, is renamed."""
    data, pieces, done = sql.encode(), [], 0
    tokens = list(_tokens(sql))
    for number, (start, text) in enumerate(tokens):
        quote, end = text[:1], start + len(text)
        if quote not in (b"'", b'"') or not is_wanted(name := text[1:-1].replace(2 * quote, quote).decode()):
            continue
        probe = data[:start].decode() + f" {_TABLE_ONLY} " + data[end:].decode()
        is_bare = number == 1 and tokens[0].text.decode().lower() in _TAKE_A_NAME
        if (is_bare or _parses(database, probe)) and (renamed := rename(name)) != name:
            pieces += [data[done:start].decode(), "'" + renamed.replace("'", "''") + "'"]
            done = end
    return "".join(pieces) + data[done:].decode()


def _tokens(sql: str) -> Iterator[_Token]:
    """Yield a statement's tokens, without its comments."""
    data = sql.encode()
    for (start, kind), (end, _) in pairwise([*duckdb.tokenize(sql), (len(data), None)]):
        if kind != duckdb.token_type.comment:
            yield _Token(start, data[start:end].rstrip())


def _parses(database: duckdb.DuckDBPyConnection, sql: str) -> bool:
    try:
        return len(database.extract_statements(sql)) == 1
    except duckdb.ParserException:
        return False
