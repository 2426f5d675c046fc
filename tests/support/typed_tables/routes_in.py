"""The ways in which a table gets into a topic. Each makes a random table of the types that it has, writes
it, and returns it as the writer's own library holds it. Schemas and encodings are made by other libraries.
"""

from __future__ import annotations

import asyncio
import base64
import io
import json
import math
from datetime import UTC, date, datetime, timedelta
from decimal import Context
from itertools import count

import duckdb
import fastavro
import pandas
import polars
import pyarrow as pa
import pyarrow.parquet as pq
from confluent_kafka.schema_registry.confluent.type import decimal_pb2
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, timestamp_pb2

from streamkeep.blocking import Producer
from streamkeep.connect import testing
from streamkeep.tables import send_table
from tests.support.typed_tables.values import ALL_KINDS, SCALARS, UNIT_NS, random_table, storage_values
from tests.unit.connectors.files.inbox import Inbox

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_KIND_OF = {kind: name for name, kind in SCALARS.items()}
_FIELD = descriptor_pb2.FieldDescriptorProto
_AVRO = {
    **{name: name for name in ("float", "double", "boolean")},
    **{"int8": "int", "int64": "long", "text": "string", "binary": "bytes"},
    "price": {"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2},
    "wide": {"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": 18},
    "uuid": {"type": "string", "logicalType": "uuid"},
    "date": {"type": "int", "logicalType": "date"},
    "time": {"type": "long", "logicalType": "time-micros"},
    "instant_ms": {"type": "long", "logicalType": "timestamp-millis"},
    "instant": {"type": "long", "logicalType": "timestamp-micros"},
    "instant_ns": {"type": "long", "logicalType": "timestamp-nanos"},
    "local": {"type": "long", "logicalType": "local-timestamp-micros"},
    "local_ns": {"type": "long", "logicalType": "local-timestamp-nanos"},
}
_PROTOBUF = {
    **{"int8": _FIELD.TYPE_SINT32, "int64": _FIELD.TYPE_INT64, "uint64": _FIELD.TYPE_UINT64},
    **{"float": _FIELD.TYPE_FLOAT, "double": _FIELD.TYPE_DOUBLE, "boolean": _FIELD.TYPE_BOOL},
    **{"text": _FIELD.TYPE_STRING, "binary": _FIELD.TYPE_BYTES},
    **dict.fromkeys(("price", "wide"), ".confluent.type.Decimal"),
    **dict.fromkeys(("instant", "instant_ns"), ".google.protobuf.Timestamp"),
}
_JSON_SCHEMA = {
    **dict.fromkeys(("int64", "uint64"), ("integer", None)),
    **{"double": ("number", None), "boolean": ("boolean", None), "text": ("string", None)},
    **{"date": ("string", "date"), "instant": ("string", "date-time"), "uuid": ("string", "uuid")},
}
_POSTGRESQL = {
    **{"int8": "int2", "int64": "int8", "uint64": "numeric", "float": "real", "double": "float8"},
    **{"price": "numeric(10,2)", "wide": "numeric(38,18)", "boolean": "bool", "text": "varchar(99)"},
    **{"binary": "bytea", "uuid": "uuid", "date": "date", "time": "time", "instant": "timestamptz"},
    **{"local": "timestamp", "duration": "interval"},
}


def _without(*kinds):
    return [each for each in ALL_KINDS if each not in kinds]


def _send(world, frame):
    with Producer(world.client) as producer:
        send_table(producer, world.topic, frame)


def produce(world, values, headers=None):
    with Producer(world.client) as producer:
        producer.send_many(world.topic, values, headers=headers).result()


def _rows(table):
    columns = [storage_values(each) for each in table.columns]
    return [dict(zip(table.schema.names, row, strict=True)) for row in zip(*columns, strict=True)]


def through_arrow(world, rng):
    table = random_table(rng, ALL_KINDS)
    if not pa.types.is_nested(table["a"].type) and table["a"].type != pa.uuid() and rng.random() < 0.3:
        table = table.set_column(1, "a", table["a"].dictionary_encode())
    _send(world, table)
    return table


def through_pandas(world, rng):
    if rng.random() < 0.5:
        frame = random_table(rng, ALL_KINDS).to_pandas(types_mapper=pandas.ArrowDtype)
    else:
        frame = random_table(
            rng, [each for each in SCALARS if each not in ("time_ns", "interval")]
        ).to_pandas()
    _send(world, frame)
    return pa.table(frame)


def through_polars(world, rng):
    frame = polars.DataFrame(random_table(rng, _without("interval", "uuid", "map")))
    _send(world, frame)
    return frame.to_arrow()


def through_duckdb(world, rng):
    with duckdb.connect() as database:
        relation = database.from_arrow(random_table(rng, ALL_KINDS))
        _send(world, relation)
        return relation.to_arrow_table()


def through_parquet(world, rng):
    inbox = Inbox(world.new_folder())
    pq.write_table(table := random_table(rng, _without("interval")), inbox.folder / "in.parquet")
    asyncio.run(inbox.read())
    assert not inbox.errors, inbox.errors
    produce(world, [each.value for each in inbox.records], [each.headers for each in inbox.records])
    return table


def through_avro(world, rng):
    table, numbers = random_table(rng, [*_AVRO, "list", "struct", "map"]), count()

    def schema_of(kind):
        if pa.types.is_struct(kind):
            fields = [{"name": each.name, "type": ["null", schema_of(each.type)]} for each in kind]
            return {"type": "record", "name": f"R{next(numbers)}", "fields": fields}
        if pa.types.is_map(kind):
            return {"type": "map", "values": ["null", schema_of(kind.item_type)]}
        if pa.types.is_list(kind):
            return {"type": "array", "items": ["null", schema_of(kind.value_type)]}
        return _AVRO[_KIND_OF[kind]]

    schema, values = schema_of(row_type := pa.struct(table.schema)), []
    prefix = world.registry.add(world.topic, schema).to_bytes(5)
    for row in _rows(table):
        fastavro.schemaless_writer(out := io.BytesIO(), schema, _mapped(row, row_type, lambda it, _: it))
        values.append(prefix + out.getvalue())
    produce(world, values)
    return table


def _mapped(value, kind, convert):
    """Return a value with its scalars converted, and its maps as dicts."""
    if value is None:
        return None
    if pa.types.is_struct(kind):
        return {each.name: _mapped(value[each.name], each.type, convert) for each in kind}
    if pa.types.is_map(kind):
        return {key: _mapped(item, kind.item_type, convert) for key, item in value}
    if pa.types.is_list(kind):
        return [_mapped(each, kind.value_type, convert) for each in value]
    return convert(value, kind)


def through_protobuf(world, rng):
    items = [*_PROTOBUF, "struct"]
    table = random_table(rng, [*items, "list", "map"], in_list=items, null_items=False)
    imports = [decimal_pb2.DESCRIPTOR, timestamp_pb2.DESCRIPTOR]
    file = descriptor_pb2.FileDescriptorProto(name="row.proto", dependency=[each.name for each in imports])
    _add_message(file, row_type := pa.struct(table.schema))
    pool = descriptor_pool.DescriptorPool()
    for each in imports:
        pool.AddSerializedFile(each.serialized_pb)
    row_class = message_factory.GetMessageClass(pool.Add(file).message_types_by_name["M0"])
    text = base64.b64encode(file.SerializeToString()).decode()
    prefix = world.registry.add(world.topic, text, "PROTOBUF").to_bytes(5) + b"\0"
    rows = [_mapped(row, row_type, _protobuf_value) for row in _rows(table)]
    produce(world, [prefix + row_class(**row).SerializeToString() for row in rows])
    return table


def _add_message(file, kind):
    message = file.message_type.add(name=f"M{len(file.message_type)}")
    for number, member in enumerate(kind, 1):
        field = message.field.add(name=member.name, number=number, label=_FIELD.LABEL_REPEATED)
        if pa.types.is_map(member.type):
            entry = message.nested_type.add(name=f"{member.name.upper()}Entry", options={"map_entry": True})
            entry.field.add(name="key", number=1, label=_FIELD.LABEL_OPTIONAL, type=_FIELD.TYPE_STRING)
            value = entry.field.add(name="value", number=2, label=_FIELD.LABEL_OPTIONAL)
            _set_type(file, value, member.type.item_type)
            field.type, field.type_name = _FIELD.TYPE_MESSAGE, f".{message.name}.{entry.name}"
        elif pa.types.is_list(member.type):
            _set_type(file, field, member.type.value_type)
        else:
            field.label = _FIELD.LABEL_OPTIONAL
            _set_type(file, field, member.type)
    return f".{message.name}"


def _set_type(file, field, kind):
    found = _add_message(file, kind) if pa.types.is_struct(kind) else _PROTOBUF[_KIND_OF[kind]]
    if isinstance(found, str):
        field.type_name, found = found, _FIELD.TYPE_MESSAGE
    field.type = found


def _protobuf_value(value, kind):
    if pa.types.is_decimal(kind):
        unscaled = int(value.scaleb(kind.scale, Context(prec=38)))
        return {"value": unscaled.to_bytes(17, signed=True), "scale": kind.scale}
    if pa.types.is_timestamp(kind):
        return dict(zip(("seconds", "nanos"), divmod(value * UNIT_NS[kind.unit], 10**9), strict=True))
    return value


def through_json_schema(world, rng):
    table = random_table(rng, [*_JSON_SCHEMA, "list", "struct", "map"])

    def schema_of(kind):
        if pa.types.is_struct(kind):
            return {"type": ["object", "null"], "properties": {it.name: schema_of(it.type) for it in kind}}
        if pa.types.is_map(kind):
            return {"type": ["object", "null"], "additionalProperties": schema_of(kind.item_type)}
        if pa.types.is_list(kind):
            return {"oneOf": [{"type": "null"}, {"type": "array", "items": schema_of(kind.value_type)}]}
        name, text_format = _JSON_SCHEMA[_KIND_OF[kind]]
        return {"type": [name, "null"]} | ({"format": text_format} if text_format else {})

    prefix = world.registry.add(world.topic, schema_of(pa.struct(table.schema)), "JSON").to_bytes(5)
    produce(world, [prefix + each for each in json_records(table)])
    return table


def json_records(table, convert=None):
    """Return the rows as Python's json module writes them."""
    rows = (_mapped(row, pa.struct(table.schema), convert or json_value) for row in _rows(table))
    return [json.dumps(row).encode() for row in rows]


def json_value(value, kind):
    if pa.types.is_timestamp(kind):
        return (_EPOCH + timedelta(microseconds=value)).replace(tzinfo=kind.tz and UTC).isoformat()
    if pa.types.is_date(kind):
        return (date(1970, 1, 1) + timedelta(value)).isoformat()
    return str(value) if kind == pa.uuid() else value


def through_postgresql(world, rng):
    table = random_table(rng, [*_POSTGRESQL, "list"], in_list=_POSTGRESQL)
    types = [
        f"{_POSTGRESQL[_KIND_OF[each.value_type]]}[]"
        if pa.types.is_list(each)
        else _POSTGRESQL[_KIND_OF[each]]
        for each in table.schema.types
    ]
    columns = ", ".join(f"{name} {each}" for name, each in zip(table.schema.names, types, strict=True))
    name, rows = world.topic.replace("-", "_"), [list(row.values()) for row in table.to_pylist()]
    definition = {
        "name": name,
        "connector": "postgres",
        "config": {"dsn": world.postgres.url, "tables": [name]},
        "transform": {"type": "route", "topic": world.topic},
    }
    insert = f"insert into {name} values ({', '.join(f'%s::{each}' for each in types)})"
    world.postgres.sql(f"create table {name} ({columns}, primary key (id))")
    try:
        for part in (
            rows[: math.ceil(len(rows) / 2)],
            rows[math.ceil(len(rows) / 2) :],
        ):  # Copied, then streamed.
            with world.postgres.connect() as connection:
                connection.cursor().executemany(insert, part)
            asyncio.run(testing.run_once(world.cluster.bootstrap, definition))
    finally:
        asyncio.run(testing.delete(world.cluster.bootstrap, definition))
        world.postgres.sql(f"drop table {name}")
    return table


ROUTES_IN = {
    "Arrow": through_arrow,
    "pandas": through_pandas,
    "Polars": through_polars,
    "DuckDB": through_duckdb,
    "Parquet": through_parquet,
    "Avro": through_avro,
    "Protobuf": through_protobuf,
    "JSON Schema": through_json_schema,
    "PostgreSQL": through_postgresql,
}
REGISTRY_ROUTES = ("Avro", "Protobuf", "JSON Schema")
