"""Warns of bytes in a result that is printed as JSON, where other commands would take them for base64."""

from __future__ import annotations

from collections.abc import Iterator

import duckdb

from streamkeep.datatypes.values import excerpt
from streamkeep.tables import Notice
from streamkeep.tables.columns import RECORD_COLUMNS
from streamkeep.tables.frames import duckdb_scalars
from streamkeep.tables.topic_table import quoted


def binary_notices(relation: duckdb.DuckDBPyRelation) -> Iterator[Notice]:
    """Yield a warning for each column with bytes. `_headers` and the like are exempt: they are part of every
    `select *`, and no schema reads them back.
    """
    for name, column_type in zip(relation.columns, relation.types, strict=True):
        if name not in RECORD_COLUMNS and any(each.id == "blob" for each in duckdb_scalars(column_type)):
            direct = f"select to_base64({quoted(name)}) or " if column_type.id == "blob" else ""
            yield Notice(
                f"the bytes in {excerpt(name)} are printed as DuckDB's text, but `produce --schema` reads "
                f"bytes in JSON as base64; for base64, {direct}take the field from _value with ->"
            )
