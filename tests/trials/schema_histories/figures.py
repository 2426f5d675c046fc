"""A field's count, minimum, maximum and sum, as Python, DuckDB and PostgreSQL compute them.

No column is cast, so a number that was stored as text has the wrong maximum, or no sum. Only the members of
a JSON column are, since a query cannot do otherwise. Times and durations are compared in microseconds.
"""

from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

DUCKDB, POSTGRESQL = "DuckDB", "PostgreSQL"
TIMES = ("date", "millis", "micros")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_JSON_CASTS = {"text": "text", "boolean": "boolean", "duration": "interval"} | dict.fromkeys(
    TIMES, "timestamptz"
)


def figures_of(kind, values):
    present = [_plain(each) for each in values if each is not None]
    total = sum(present) if present and kind != "text" and kind not in TIMES else None
    return len(present), min(present, default=None), max(present, default=None), total


def figures_in(engine, connection, table, path, kind, *, ids=()):
    """Return the figures of the rows with these ids, or of all. Raises the engine's error."""
    column = column_at(engine, path, kind)
    if kind == "boolean":
        column = f"case when {column} is true then 1 when {column} is false then 0 end"
    aggregates = [
        f"min({column})",
        f"max({column})",
        "null" if kind in ("text", *TIMES) else f"sum({column})",
    ]
    if kind in TIMES:
        aggregates[:2] = [f"extract(epoch from {each}) * 1000000" for each in aggregates[:2]]
        if engine == DUCKDB:
            aggregates[:2] = [
                f"epoch_us(({each}({column}) + interval 0 second)::timestamptz)" for each in ("min", "max")
            ]
    rows = f"where id in ({', '.join(map(str, ids))})" if ids else ""
    query = f"select count({column}), {', '.join(aggregates)} from {table} {rows}"
    return tuple(map(_plain, connection.execute(query).fetchone()))


def column_at(engine, path, kind):
    if engine == POSTGRESQL and len(path) > 1:
        return f"""("{path[0]}" ->> '{path[1]}')::{_JSON_CASTS.get(kind, "numeric")}"""
    return ".".join(f'"{each}"' for each in path)


def are_equal(found, expected, kind):
    """Floats are added in any order and printed with few digits, so their last digits may differ."""
    tolerance = Decimal("1e-6" if kind == "float" else "1e-14")  # PostgreSQL adds `real` in 32 bits.
    return all(
        one == other or (_is_inexact(one, other) and abs(one - other) <= abs(other) * tolerance)
        for one, other in zip(found, expected, strict=True)
    )


class Float(Decimal):
    """The exact value of a float."""


def _is_inexact(one, other):
    return all(isinstance(each, Decimal | int) for each in (one, other)) and Float in (type(one), type(other))


def _plain(value):
    if isinstance(value, datetime):
        value -= _EPOCH
    elif isinstance(value, date):
        value -= _EPOCH.date()
    if isinstance(value, timedelta):
        return value // timedelta(microseconds=1)
    return Float(value) if isinstance(value, float) else value
