"""The property of drifting topics: a query agrees with DuckDB on the same JSON lines, or names the column.

A topic is clean, or has a few odd records inside or outside its sample. A clean topic gets no warning.
"""

from __future__ import annotations

import json
import random
import re
from functools import cache
from itertools import chain
from unittest.mock import patch
from uuid import UUID

import duckdb

from streamctl.errors import CommandError
from streamkeep.blocking import Producer
from streamkeep.tables import scanning

SAMPLED, RECORDS = 8, 40
"""The sample is reduced to this many records at each end, so that a small topic has records outside it."""

_SCALARS = {
    "integer": lambda rng: rng.choice([3, 9, 10, 25, 100, 1001]),
    "double": lambda rng: rng.choice([0.5, 9.25, 10.5, 100.75]),
    "boolean": lambda rng: rng.random() < 0.5,
    "text": lambda rng: rng.choice(["gold", "silver", "Bonn"]),
    "date": lambda rng: f"2024-03-{rng.randint(20, 29)}",
    "time": lambda rng: f"2024-03-25T{rng.randint(0, 23):02}:30:00Z",
    "uuid": lambda rng: str(UUID(int=rng.randint(1, 5))),
}
_CONDITIONS = {
    "integer": ["> 9", "< '25'", "= 10"],
    "double": ["> 9.5", "< '20'"],
    "boolean": ["= true", "= 't'"],
    "text": ["= 'gold'", "like '%o%'"],
    "date": ["< '2024-3-25'", ">= date '2024-03-25'"],
    "time": ["< '2024-03-25 12:00'", ">= timestamp '2024-03-25 12:00'"],
    "uuid": [f"= '{UUID(int=2)}'"],
}
_ODD_VALUES = ["1001-B", "12", "", "n/a", "soon", 7, 2.5, True, [], [1], ["a"], {}, {"z": 1}]


def _random_type(rng, depth=0):
    """Return the name of a scalar type, a list with the type of its items, or a dict of types."""
    if depth == 2 or rng.random() < 0.5:
        return rng.choice([*_SCALARS, "time", "time"])
    if rng.random() < 0.5:
        return [_random_type(rng, depth + 1)]
    return {name: _random_type(rng, depth + 1) for name in ("px", "py")}


def _random_value(rng, kind):
    if isinstance(kind, list):
        return [_random_value(rng, kind[0]) for _ in range(rng.randint(1, 3))]
    if isinstance(kind, dict):
        return {name: _random_value(rng, each) for name, each in kind.items()}
    return _SCALARS[kind](rng)


def _parts(kind, path):
    yield path, kind
    if not isinstance(kind, str):
        for step, each in enumerate(kind) if isinstance(kind, list) else kind.items():
            yield from _parts(each, (*path, step))


def _holder(row, path):
    for step in path[:-1]:
        row = row[step]
    return row


def _odd_value(rng, rows, odd, path):
    for number in odd:
        _holder(rows[number], path)[path[-1]] = rng.choice(_ODD_VALUES)


def _other_case(rng, rows, odd, path):
    while path[-1] == 0:
        path = path[:-1]
    for number in odd:
        holder = _holder(rows[number], path)
        holder[path[-1].upper()] = holder.pop(path[-1])


def _mostly_null(rng, rows, odd, path):
    for number in set(range(RECORDS)) - set(odd):
        holder = _holder(rows[number], path)
        if path[-1] == 0:
            holder.clear()
        else:
            holder[path[-1]] = None


def _mostly_absent(rng, rows, odd, path):
    for number in set(range(RECORDS)) - set(odd):
        del rows[number][path[0]]


def _latin_1(rng, rows, odd, path):
    for number in odd:
        rows[number]["city"] = "Köln"


DRIFTS = {
    "no drift": lambda *_: None,
    "odd value": _odd_value,
    "other case": _other_case,
    "mostly null": _mostly_null,
    "mostly absent": _mostly_absent,
    "Latin-1": _latin_1,
}


def _random_query(rng, kind):
    """Return a query in which `{t}` stands for the table, and `{x}` for a value of this type."""
    queries = ["select count({x}) from {t}"]
    if isinstance(kind, list):
        queries += ["select sum(len({x})) from {t}", "select count(*) from (select unnest({x}) from {t})"] * 2
    if isinstance(kind, str):
        queries += [f"select id from {{t}} where {{x}} {each} order by id" for each in _CONDITIONS[kind]]
        queries += ["select id from {t} order by {x}, id", "select min(id) from {t} group by {x} order by 1"]
    if kind in ("integer", "double"):
        queries += ["select sum({x})::double from {t}", "select max({x})::double from {t}"]
    return rng.choice(queries)


@cache
def _database():
    return duckdb.connect(config={"threads": 1}).execute("set timezone = 'UTC'")


def _load(file, lines):
    """Give DuckDB the lines as the table `original`. If it refuses their names, that has no fields."""
    file.write_text("\n".join(lines), encoding="utf-8")
    _database().execute("drop table if exists original")
    texts = f"read_json_objects('{file}') texts(_value)"
    try:
        _database().execute(f"create table original as from read_json('{file}') positional join {texts}")
    except duckdb.Error as error:
        assert "duplicate" in str(error).lower(), error
        _database().execute(f"create table original as select (_value->'id')::int as id, * from {texts}")


def _duckdbs_answer(query, value, kind):
    """Return DuckDB's rows, or None if it refuses. It reads a mixture as JSON, from which text is taken."""
    try:
        if kind == "text" and str(_database().sql(f"select {value} from original").types[0]) == "JSON":
            value = f"({value}->>'$')"
        query = query.format(t="original", x=value)
        return _database().execute(f"select columns(*)::varchar from ({query})").fetchall()
    except duckdb.Error:
        return None


def _answer(session, query):
    """Return the rows, or None, and what the user is told apart from DuckDB's echo of the query."""
    session._warnings.clear()
    try:
        return list(chain.from_iterable(next(session.run(query)).chunks)), " ".join(session.warnings())
    except CommandError as error:
        session.warnings()  # This ends the reads that the error has abandoned.
        return None, re.sub(r"LINE \d+:.*", "", error.message)


def check_drift(world, seed, drift, queries=3):
    rng = random.Random(seed)
    column, column_type = rng.choice(["items", "paidAt", "user"]), _random_type(rng)
    rows = [{"id": n, "city": "Bonn", column: _random_value(rng, column_type)} for n in range(RECORDS)]
    parts = list(_parts(column_type, (column,)))
    drifted = rng.choice(parts)
    places = rng.choice([range(SAMPLED), range(SAMPLED, RECORDS - SAMPLED), range(RECORDS)])
    DRIFTS[drift](rng, rows, odd := rng.sample(places, rng.randint(1, 3)), drifted[0])
    lines = [json.dumps(each, ensure_ascii=False) for each in rows]
    _load(world.folder / "drift.jsonl", lines)
    with world.example(f"seed {seed}, {drift}"), patch.object(scanning, "SAMPLE_RECORDS", SAMPLED):
        with Producer(world.client) as producer:
            producer.send_many(world.topic, [each.encode("latin-1") for each in lines]).result()
        with world.session() as session:
            for number in range(queries):
                path, kind = rng.choice(parts) if number else drifted
                name, value = column, column + "".join(f".{it}" if it else "[1]" for it in path[1:])
                if rng.random() < (0.6 if drift == "Latin-1" else 0.05):
                    name, value, kind = "_value", "(_value->>'city')", "text"
                query = _random_query(rng, kind)
                expected = _duckdbs_answer(query, value, kind)
                found, told = _answer(session, query := query.format(t=f'"{world.topic}"', x=value))
                is_equal = found is not None and found == expected
                is_named = re.search(rf"\b{name}\b", told, re.IGNORECASE)
                story = f"{query}\n{[lines[each] for each in odd]}\n{found}\n{expected}\n{told}"
                assert (is_equal and not told) if drift == "no drift" else (is_equal or is_named), story
                outcome = "equal" if is_equal else "refused" if found is None else "warned"
                world.outcomes[drift, "query", outcome] += 1
