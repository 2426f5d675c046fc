"""Two properties of the column types: values survive every route, and queries agree with DuckDB or warn."""

from __future__ import annotations

import asyncio
import json
import logging
import random
import re
import sqlite3
import tempfile
from collections import Counter
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import chain
from logging.handlers import BufferingHandler
from pathlib import Path

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq

from streamctl.errors import CommandError
from streamctl.sql.session import Options, Session
from streamkeep.blocking import Admin, Producer
from streamkeep.connect import Context, Partition, Range, Record, Rejected
from streamkeep.connect.connectors.files.sink import FilesSink
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.connect.connectors.sql.writer import Writer
from streamkeep.connect.schemas import schema_decoder
from streamkeep.datatypes.arrow_values import column_types
from streamkeep.serializers.registry import JsonView, RegistrySerializer
from streamkeep.tables import ColumnError, TopicTable
from tests.support.typed_tables.routes_in import REGISTRY_ROUTES, ROUTES_IN, json_records, json_value, produce
from tests.support.typed_tables.values import comparable, from_database, random_table, storage_values


@dataclass
class World:
    """`postgres` is a database, or None to leave PostgreSQL out. `outcomes` counts how the checks ended."""

    cluster: object
    client: object
    registry: object
    folder: Path
    postgres: object = None
    topic: str = ""
    has_schemas: bool = False
    outcomes: Counter = field(default_factory=Counter)

    def new_folder(self):
        return Path(tempfile.mkdtemp(dir=self.folder))

    def view(self):
        return JsonView(RegistrySerializer(self.registry.url))

    def session(self):
        options = Options(str(self.folder), table_options={"value_serializer": self.view()})
        return Session(self.client, [self.topic], options)

    @contextmanager
    def example(self, label):
        """Provide a new topic, and yield the warnings that are logged."""
        self.topic, log = self.cluster.topic(settings={"retention_ms": -1}), BufferingHandler(10_000)
        log.setLevel(logging.WARNING)
        logging.getLogger("streamkeep").addHandler(log)
        try:
            yield log.buffer
        except Exception as error:
            error.add_note(label)
            raise
        finally:
            logging.getLogger("streamkeep").removeHandler(log)
        with Admin(self.client) as admin:
            admin.delete_topic(self.topic)


def _columns(table, sent):
    return {name: comparable(table.sort_by("id")[name]) for name in sent.schema.names}


def _read_table(world, sent):
    return _columns(
        TopicTable(world.client, world.topic, types="full", value_serializer=world.view()).to_arrow(), sent
    )


def _read_latest(world, sent):
    """The latest values pass through DuckDB, and need keys."""
    stored, topic = world.cluster.records(world.topic), world.cluster.topic()
    with Producer(world.client) as producer:
        values, headers = [each.value for each in stored], [each.headers for each in stored]
        producer.send_many(topic, values, keys=[b"%d" % it.offset for it in stored], headers=headers).result()
    table = TopicTable(
        world.client, topic, types="full", value_serializer=world.view(), latest=True
    ).to_arrow()
    with Admin(world.client) as admin:
        admin.delete_topic(topic)
    return _columns(table, sent)


def _read_sql(world, sent):
    with world.session() as session:  # `run` would return the values as text.
        return _columns(session._relation(f'from "{world.topic}"').to_arrow_table(), sent)


def _sink_settings(world):
    return {"schema_registry": world.registry.url} if world.has_schemas else {}


def _records(world, settings):
    """Return the topic's records as a task hands them to a sink with these settings."""
    stored = world.cluster.records(world.topic)
    records = [Record(it.topic, it.value, it.key, it.timestamp_ms, it.headers, 0, it.offset) for it in stored]
    if decoder := schema_decoder(settings, Context(name="c", id="0" * 16, client=None)):
        asyncio.run(decoder.fetch_schemas(records))
        records = list(map(decoder, records))
    return Range(Partition(world.topic, 0, "1"), 0, stored[-1].offset + 1), records


def _read_parquet_sink(world, sent):
    async def write():
        await sink.store(span, await sink.encode(span, records))

    # Nanoseconds and times of day have to be declared. A declared interval would round months.
    columns = {
        name: re.sub(r"\bany\b", "text", str(kind)).replace("interval", "duration")
        for name, kind in column_types(sent.schema).items()
        if kind.contains("time", "time_ns", "timestamp_ns", "local_timestamp_ns")
    }
    folder = world.new_folder()
    sink = FilesSink(path=str(folder), format="parquet", columns=columns, **_sink_settings(world))
    span, records = _records(world, sink)
    sink.context = Context(name="c", id="0" * 16, client=None)
    asyncio.run(write())
    (file,) = folder.rglob("*.parquet")
    found = _columns(written := pq.ParquetFile(file).read(), sent)
    for name, kind in _types(sent).items():  # Without a published type, they stay in ISO 8601.
        if re.search("duration|interval", str(kind)) and written[name].type == pa.string():
            found[name] = [from_database(each, kind) for each in found[name]]
    return found


def _types(sent):
    return {it.name: it.type.value_type if pa.types.is_dictionary(it.type) else it.type for it in sent.schema}


def _read_sql_sink(world, sent):
    url = world.postgres.url if world.postgres else f"sqlite:///{(file := world.new_folder() / 'out.db')}"
    settings = Settings(url, table="sunk", key=["id"], auto_create=True, **_sink_settings(world))
    span, records = _records(world, settings)
    with closing(Writer(settings, Context(name=world.topic, id=world.topic, client=None))) as writer:
        if world.postgres:
            world.postgres.sql("drop table if exists sunk")
        writer.stored_offset(span.partition)
        writer.write(span, records)
    if world.postgres:
        settings = "set intervalstyle = iso_8601", "set timezone = 'UTC'"
        found = world.postgres.sql(*settings, "select to_json(sunk)::text from sunk order by id")
        rows = [json.loads(text, parse_float=Decimal) for (text,) in found]
    else:
        with closing(sqlite3.connect(file)) as database:
            database.row_factory = sqlite3.Row
            rows = list(map(dict, database.execute("select * from sunk order by id")))
    return {name: [from_database(row.get(name), kind) for row in rows] for name, kind in _types(sent).items()}


ROUTES_OUT = {
    "table": _read_table,
    "latest values": _read_latest,
    "SQL": _read_sql,
    "Parquet sink": _read_parquet_sink,
    "SQL sink": _read_sql_sink,
}


def _names(column, message):
    return re.search(rf"""(column|field) ['"]?{column}\b""", str(message)) is not None


def check_routes(world, seed, route):
    """A random table that is sent by `route` is read back equal by every route, or refused or warned of by
    the name of a column.
    """
    world.has_schemas = route in REGISTRY_ROUTES
    with world.example(f"seed {seed}, in by {route}") as warnings:
        sent = ROUTES_IN[route](world, random.Random(seed))
        expected = _columns(sent, sent)
        for name, read in ROUTES_OUT.items():
            try:
                found = read(world, sent)
            except (ColumnError, Rejected) as error:
                assert _names("[abc]", error), f"{name}: {error}"
                world.outcomes[route, name, "refused"] += 1
                continue
            changed = [column for column in expected if found[column] != expected[column]]
            for column in changed:
                is_told = any(_names(column, each.getMessage()) for each in warnings)
                assert is_told, f"{name}: {sent[column].type}\n{found[column]}\n{expected[column]}"
            world.outcomes[route, name, "warned" if changed else "equal"] += 1


def _as_json(world, rng):
    kinds = ["int64", "double", "boolean", "date", "instant", "local", "uuid"]
    produce(world, json_records(table := random_table(rng, kinds)))
    return table


def _as_text(world, rng):
    """Numbers in quotes and dates that start with the day, some with a placeholder for null."""

    def text(value, kind):
        if pa.types.is_date(kind):
            return "/".join(reversed(json_value(value, kind).split("-")))
        return value if kind == pa.int64() else str(value)

    values = json_records(table := random_table(rng, ["int8", "price", "date"]), text)
    produce(world, [each.replace(b"null", b'"n/a"') for each in values] if rng.random() < 0.3 else values)
    return table


def _as_nested_json(world, rng):
    """Objects and arrays whose types are all inferred."""

    def nested(value, kind):
        if value is None:
            return None
        if pa.types.is_struct(kind):
            return {each.name: nested(value[each.name], each.type) for each in kind}
        return (
            [nested(it, kind.value_type) for it in value]
            if pa.types.is_list(kind)
            else json_value(value, kind)
        )

    table = random_table(rng, ["int8", "boolean", "date", "instant", "local", "struct", "struct", "list"])
    columns = [[nested(each, column.type) for each in storage_values(column)] for column in table.columns]
    rows = (dict(zip(table.schema.names, row, strict=True)) for row in zip(*columns, strict=True))
    produce(world, [json.dumps(each).encode() for each in rows])
    return table


QUERY_ROUTES = {"JSON": _as_json, "nested JSON": _as_nested_json, "text": _as_text}
_QUERIES = [
    "select id from {t} where {x} {op} {one} order by id",
    "select id from {t} where not ({one} {op} {x}) order by id",
    "select id from {t} where {x} between {one} and {two} order by id",
    "select id from {t} where {x} in ({one}, {two}) order by id",
    "select id from {t} order by {x} desc nulls last, id",
    "select id from (select {x} as y, id from {t} order by 1, 2 limit 3) order by id",
    "select id from {t} where {x} = (select max({x}) from {t}) order by id",
    "with w as (select id, {x} as y from {t}) select id from w where y <= (select min(y) from w) order by id",
    "select id, rank() over (order by {x}) from {t} order by id",
    "select l.id, r.id from {t} l join {t} r on l.{x} {op} r.{x} order by l.id, r.id",
    "select id from (select * from {t}) where {x} {op} {one} order by id",
    "with w as (select * exclude (id), id from {t} where {x} {op} {one}) select id from w order by {x}, id",
    "select id from {t} o where exists (from {t} i where i.{x} {op} o.{x} and i.id <> o.id) order by id",
]
_COUNTS = ["select count(distinct {x}), count({x}) from {t}"]


def _leaves(path, kind):
    """Yield an expression and the type for each scalar in a column, with the first item for a list's."""
    if pa.types.is_struct(kind):
        for each in kind:
            yield from _leaves(f"{path}.{each.name}", each.type)
    elif pa.types.is_list(kind) or pa.types.is_large_list(kind):
        yield from _leaves(f"{path}[1]", kind.value_type)
    elif not pa.types.is_nested(kind):
        yield path, kind


def _rows(session, query):
    return list(chain.from_iterable(next(session.run(query)).chunks))


def _check_independence(rng, session, table, sent):
    """Another selected column or an `order by` changes neither the matching rows nor how they are printed."""
    column, other = (rng.choice(sent.schema.names) for _ in "12")
    leaf = rng.choice([path for path, _ in _leaves(column, sent[column].type)] or [column])
    uses = [column, leaf, f"({leaf})::varchar", f"{column}::varchar", f"{leaf} || ''"]
    uses += [f"{column}->>'x'", f"{column}.*"] if pa.types.is_struct(sent[column].type) else []
    scalars = [each for each in uses if not each.endswith("*")]
    shown, tested = rng.choice(scalars), rng.choice(scalars)
    source = rng.choice([table, f"(select * from {table})", f"(select id, {column}, {other} from {table})"])
    query = "select id, " + shown + "{} from " + source + " where ({})::varchar >= {} {}"
    try:
        texts = [each for (each,) in _rows(session, f"select ({tested})::varchar from {source}") if each]
        bound = "'" + rng.choice(texts or [""]).replace("'", "''") + "'"
        alone = sorted(_rows(session, query.format("", tested, bound, "")))
    except CommandError:  # The sample has no value that shows the member.
        return "refused"
    for more in (f", {other}", f", {rng.choice(uses)}", f", count({column}) over ()", ", *", ""):
        ending = "" if more else f"order by {rng.choice([*scalars, '2', 'all'])}"
        try:
            beside = _rows(session, longer := query.format(more, tested, bound, ending))
        except CommandError:
            continue
        assert sorted(row[:2] for row in beside) == alone, f"{longer}\n{sent.schema}\n{beside}\n{alone}"
    return "equal"


def _random_query(rng, database, sent, route):
    """Return a query in which `{t}` stands for the table, or None if the table has nothing to compare."""
    leaves = [leaf for each in sent.schema if each.name != "id" for leaf in _leaves(each.name, each.type)]
    if not leaves:
        return None
    column, kind = rng.choice(leaves)
    texts = [each for (each,) in database.sql(f"select ({column})::varchar from original").fetchall() if each]
    if not texts:
        return None
    one, two = (
        "'" + rng.choice(texts).replace("'", "''").replace("{", "{{").replace("}", "}}") + "'" for _ in "12"
    )
    # A placeholder is a value until its column is declared, so the text route counts none.
    query = rng.choice(_QUERIES if route == "text" else _QUERIES + _COUNTS)
    if pa.types.is_decimal(kind) and kind.precision < 20 and rng.random() < 0.3:
        total = database.sql(f"select sum({column})::varchar from original").fetchall()[0][0]
        query = f"select sum({{x}})::varchar = '{total}' or sum({{x}}) = {total} from {{t}}"
    if (member := re.fullmatch(r"(\w)\.(\w)", column)) and rng.random() < 0.3:
        query = f"select id from (select id, {member[1]}.* from {{t}}) where {member[2]} {{op}} {{one}}"
        query += " order by id"
    return query.format(t="{t}", x=column, op=rng.choice(["<", "<=", "=", "<>", ">", ">="]), one=one, two=two)


def check_queries(world, seed, route, queries=6):
    """Random queries give the same rows on the topic as on the table that was sent, or name the column."""
    rng = random.Random(seed)
    with world.example(f"seed {seed}, in by {route}") as warnings, duckdb.connect() as database:
        sent = (ROUTES_IN | QUERY_ROUTES)[route](world, rng)
        database.execute("set timezone = 'UTC'")
        database.from_arrow(sent).create("original")
        with world.session() as session:
            for query in filter(None, (_random_query(rng, database, sent, route) for _ in range(queries))):
                rows = database.sql(
                    f"select columns(*)::varchar from ({query.format(t='original')})"
                ).fetchall()
                session._warnings.clear()
                try:
                    found = _rows(session, query.format(t=f'"{world.topic}"'))
                    told = [*session.warnings(), *(each.getMessage() for each in warnings)]
                except CommandError as error:
                    found, told = None, [error.message]
                is_told = any(re.search("'[abc]'", each) for each in told)
                assert found == rows or is_told, f"{query}\n{sent.schema}\n{found}\n{rows}\n{told}"
                world.outcomes[route, "query", "equal" if found == rows else "warned"] += 1
            outcome = _check_independence(rng, session, f'"{world.topic}"', sent)
            world.outcomes[route, "longer query", outcome] += 1
