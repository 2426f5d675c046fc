"""Writes a version as a schema, and a row as a record of it, without any of Streamkeep's code. No I/O."""

import io
import json
import struct
from datetime import UTC, datetime, timedelta
from typing import ClassVar

import fastavro

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_CHANGES = ("add", "add", "drop", "drop", "widen", "widen", "reorder", "retype", "reuse_name", "add_record")
_NAMED_CHANGES = (*_CHANGES, "rename", "rename", "rename", "reuse_name", "add_type")


def _decimal(precision, scale):
    return {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale}


class Avro:
    """Each record type has a subject of its own, as with Kafka's TopicRecordNameStrategy."""

    name, schema_type, time_kind = "avro", "AVRO", "millis"
    changes = (*_NAMED_CHANGES, "forget_aliases")
    types: ClassVar = {
        "int": "int",
        "long": "long",
        "float": "float",
        "double": "double",
        "text": "string",
        "boolean": "boolean",
        "decimal": _decimal(9, 2),
        "wide_decimal": _decimal(20, 2),
        "fine_decimal": _decimal(20, 4),
        "date": {"type": "int", "logicalType": "date"},
        "millis": {"type": "long", "logicalType": "timestamp-millis"},
        "micros": {"type": "long", "logicalType": "timestamp-micros"},
        "duration": {"type": "fixed", "size": 12, "logicalType": "duration"},
    }
    _defaults: ClassVar = {"int": 0, "long": 0, "float": 0.0, "double": 0.0, "text": "", "boolean": False}

    def schemas(self, version):
        """Return the text of each record type's schema, with the end of its subject's name."""
        return {
            name: ("value" if name == "Payment" else name, json.dumps(self._schema(version, name)))
            for name in sorted(version.record_types)
        }

    def encode(self, version, record_type, row):
        output = io.BytesIO()
        fastavro.schemaless_writer(output, self._schema(version, record_type), self._value(row))
        return output.getvalue()

    def _schema(self, version, name):
        fields = [{"name": "id", "type": "long"}, *map(self._field, version.fields)]
        return {"type": "record", "name": name, "fields": fields}

    def _field(self, field):
        if field.members:
            kind = {
                "type": "record",
                "name": f"Part{field.serial}",
                "fields": [*map(self._field, field.members)],
            }
        else:
            kind = self.types[field.kind]
        if field.kind == "duration":
            kind = kind | {"name": f"Span{field.serial}"}
        declared = {"name": field.name, "type": kind} | ({"aliases": field.aliases} if field.aliases else {})
        if field.is_optional:
            return declared | {"type": ["null", kind], "default": None}
        return declared | ({"default": self._defaults[field.kind]} if field.kind in self._defaults else {})

    def _value(self, value):
        if isinstance(value, dict):
            return {name: self._value(each) for name, each in value.items()}
        if isinstance(value, timedelta):
            return struct.pack("<III", 0, value.days, value.seconds * 1000 + value.microseconds // 1000)
        return value


class Protobuf:
    name, schema_type, time_kind = "protobuf", "PROTOBUF", "micros"
    changes = (*_NAMED_CHANGES, "drop", "reuse_number", "reuse_number", "renumber")
    types: ClassVar = {
        "int": "int32",
        "long": "int64",
        "float": "float",
        "double": "double",
        "text": "string",
        "boolean": "bool",
        "micros": "google.protobuf.Timestamp",
        "duration": "google.protobuf.Duration",
    }

    def schemas(self, version):
        lines = [
            'syntax = "proto3";',
            *(f'import "google/protobuf/{it}.proto";' for it in ("timestamp", "duration")),
        ]
        body, parts = self._body(version, version.fields), [each for each in version.fields if each.members]
        lines += [f"message {name} {{ int64 id = 1; {body} }}" for name in version.record_types]
        lines += [f"message Part{it.serial} {{ {self._body(version, it.members)} }}" for it in parts]
        return dict.fromkeys(version.record_types, ("value", "\n".join(lines)))

    def encode(self, version, record_type, row):
        index = version.record_types.index(record_type)
        indexes = bytes([2, 2 * index]) if index else b"\0"
        return indexes + _number(1, row["id"]) + self._message(version.fields, row)

    def _body(self, version, fields):
        free = {each.number for each in version.retired} - {each.number for each in fields}
        lines = [f"reserved {each};" for each in sorted(free) if version.reserves_numbers]
        for each in fields:
            kind = f"Part{each.serial}" if each.members else self.types[each.kind]
            lines.append(f"{'optional ' if each.is_optional else ''}{kind} {each.name} = {each.number};")
        return " ".join(lines)

    def _message(self, fields, row):
        return b"".join(self._field(each, row[each.name]) for each in fields if row[each.name] is not None)

    def _field(self, field, value):
        if field.members:
            return _delimited(field.number, self._message(field.members, value))
        if field.kind in ("float", "double"):
            wire_type, layout = (5, "<f") if field.kind == "float" else (1, "<d")
            return _varint(field.number << 3 | wire_type) + struct.pack(layout, value)
        if isinstance(value, datetime | timedelta):
            is_time = isinstance(value, datetime)
            seconds, rest = divmod(value - EPOCH if is_time else value, timedelta(seconds=1))
            # Clocks have nanoseconds. These few vanish whether a sink rounds or truncates them.
            nanos = rest.microseconds * 1000 + (123 if is_time and rest else 0)
            return _delimited(field.number, _number(1, seconds) + _number(2, nanos))
        return (
            _delimited(field.number, value.encode()) if field.kind == "text" else _number(field.number, value)
        )


def _varint(number):
    number &= 2**64 - 1
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


def _number(field_number, value):
    return _varint(field_number << 3) + _varint(value)


def _delimited(field_number, data):
    return _varint(field_number << 3 | 2) + _varint(len(data)) + data


class JsonSchema:
    name, schema_type, time_kind = "json-schema", "JSON", "millis"
    changes = _CHANGES
    types: ClassVar = {
        "long": {"type": "integer"},
        "double": {"type": "number"},
        "text": {"type": "string"},
        "boolean": {"type": "boolean"},
        "date": {"type": "string", "format": "date"},
        "millis": {"type": "string", "format": "date-time"},
    }

    def schemas(self, version):
        schema = self._object(version, version.fields)
        schema["properties"]["id"] = {"type": "integer"}
        return {"Payment": ("value", json.dumps(schema))}

    def encode(self, version, record_type, row):
        return json.dumps(row, default=lambda each: each.isoformat()).encode()

    def _object(self, version, fields):
        properties = {}
        for each in fields:
            kind = self._object(version, each.members) if each.members else self.types[each.kind]
            properties[each.name] = kind | {"type": [kind["type"], "null"]} if each.is_optional else kind
        return {"type": "object", "properties": properties, "additionalProperties": version.is_open}


FORMATS = (Avro(), Protobuf(), JsonSchema())
