"""Encodes JSON, in the form that `JsonView` shows, as Avro. A value is stored exactly or refused. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from decimal import Context, Decimal, Inexact, InvalidOperation
from typing import Any
from uuid import UUID

from streamkeep.datatypes.ticks import DAY_NS, moment_of
from streamkeep.serializers.registry.avro import AvroFormat
from streamkeep.serializers.registry.avro_wire import Codec, Definition, WithoutLogicalTypes, duration_bytes
from streamkeep.serializers.registry.json_values import MisfitError, binary, floating, misfit, whole

_TIMES = {
    "int-date": ("date", DAY_NS),
    "int-time-millis": ("time", 10**6),
    "long-time-micros": ("time", 10**3),
    **{
        f"long-{prefix}timestamp-{unit}": (f"{prefix.replace('-', '_')}timestamp", unit_ns)
        for prefix in ("", "local-")
        for unit, unit_ns in (("millis", 10**6), ("micros", 10**3), ("nanos", 1))
    },
}
_TIME_FORMS = {
    "date": "a date such as 2024-03-25",
    "time": "a time such as 14:30:00",
    "timestamp": "a time with a time zone, such as 2024-03-25T14:30:00Z",
    "local_timestamp": "a time without a time zone, such as 2024-03-25T14:30:00",
}
_PLAIN: dict[str, tuple[type, str]] = {
    "null": (type(None), "null"),
    "boolean": (bool, "true or false"),
    "string": (str, "a string"),
}
_PREFERENCE = {"string": -2, "int": -1, "long": -1, "float": 1}
"""The order in which a union's branches are tried, so that a value is read back as it was typed."""
_RECORDS = ("record", "error")


class AvroJson:
    """Encodes with the schema `text`. `imports` holds the schemas that it refers to, in dependency order."""

    def __init__(self, text: str, imports: Mapping[str, str]) -> None:
        form = AvroFormat(text, imports)
        definition = Definition(form.type)
        self._schema, self._named = definition.schema, definition.named
        # Values are converted here, because fastavro would round them and choose a union's branch again.
        self._stored = Codec(WithoutLogicalTypes(form.type))
        self._is_raw = form.is_raw

    def encode(self, value: Any) -> bytes:
        """Encode parsed JSON whose fractions are Decimals. Raises ValueError with the path of a misfit."""
        stored = self._convert(value, self._schema, "$")
        return bytes(stored) if self._is_raw else self._stored.write(stored)

    def _definition(self, schema: Any) -> Any:
        return self._named.get(schema, {"type": schema}) if isinstance(schema, str) else schema

    def _convert(self, value: Any, schema: Any, path: str) -> Any:
        if isinstance(schema := self._definition(schema), list):
            return self._union(value, [self._definition(each) for each in schema], path)
        kind = schema["type"]
        if kind == "array":
            if not isinstance(value, list):
                raise misfit(path, value, "an array")
            return [self._convert(each, schema["items"], f"{path}[{at}]") for at, each in enumerate(value)]
        if kind != "map" and kind not in _RECORDS:
            return _scalar(value, schema, path)
        if not isinstance(value, dict):
            raise misfit(path, value, "an object")
        if kind == "map":
            return {
                key: self._convert(each, schema["values"], f"{path}.{key}") for key, each in value.items()
            }
        return self._record(value, schema, path)

    def _record(self, value: dict[str, Any], schema: Any, path: str) -> dict[str, Any]:
        if unknown := value.keys() - {each["name"] for each in schema["fields"]}:
            raise MisfitError(f"{path}: {schema['name']} has no field {min(unknown)[:100]!r}")
        record = {}
        for field in schema["fields"]:
            if (name := field["name"]) in value:
                record[name] = self._convert(value[name], field["type"], f"{path}.{name}")
            elif "default" in field:
                record[name] = self._default(field["default"], field["type"], f"{path}.{name}")
            else:
                raise MisfitError(f"{path}: the field {name!r} is missing, and has no default")
        return record

    def _union(self, value: Any, branches: list[Any], path: str) -> tuple[str, Any]:
        """Return a branch's name and the value for it. `{"NAME": ...}` chooses a record or the map."""
        objects = {_name(each): each for each in branches if each["type"] in (*_RECORDS, "map")}
        if isinstance(value, dict) and len(value) == 1 and (name := next(iter(value))) in objects:
            with suppress(MisfitError):
                if len(objects) > 1 and not any(name in _field_names(each) for each in objects.values()):
                    return name, self._convert(value[name], objects[name], path)
        fitting, failures = [], []
        for branch in sorted(branches, key=_preference):
            try:
                fitting.append((_name(branch), self._convert(value, branch, path)))
            except MisfitError as error:
                failures += [str(error)] * (branch["type"] != "null")
            if fitting and not isinstance(value, dict):
                break
        if len(fitting) == 1:
            return fitting[0]
        records = {each["name"]: each for each in branches if each["type"] in _RECORDS}
        if isinstance(value, dict) and len(value) == 1 and (name := next(iter(value))) in records:
            return name, self._convert(value[name], records[name], path)
        if fitting:
            names = [name for name, _ in fitting]
            example = next(name for name in names if name in records)
            raise MisfitError(
                f'{path}: the object fits {" and ".join(names)}; write {{"{example}": {{...}}}}'
            )
        raise MisfitError("; ".join(failures[:5])) if failures else misfit(path, value, "null")

    def _default(self, default: Any, schema: Any, path: str) -> Any:
        """Convert a field's default, which has Avro's own JSON form: no logical types, and no base64."""
        if isinstance(schema := self._definition(schema), list):
            for branch in map(self._definition, schema):
                with suppress(MisfitError):
                    return _name(branch), self._default(default, branch, path)
            raise misfit(path, default, "a valid default")
        kind = schema["type"]
        if kind in _RECORDS and isinstance(default, dict):
            return {
                each["name"]: self._default(
                    default.get(each["name"], each.get("default")), each["type"], path
                )
                for each in schema["fields"]
            }
        if kind == "map" and isinstance(default, dict):
            return {key: self._default(each, schema["values"], path) for key, each in default.items()}
        if kind == "array" and isinstance(default, list):
            return [self._default(each, schema["items"], path) for each in default]
        if kind in ("bytes", "fixed") and isinstance(default, str):
            return default.encode("latin-1")
        is_number = kind in ("float", "double") and type(default) in (int, float)
        return default if is_number else self._convert(default, schema | {"logicalType": None}, path)


def _name(schema: Any) -> str:
    return str(schema["name"] if schema["type"] in (*_RECORDS, "enum", "fixed") else schema["type"])


def _field_names(schema: Any) -> list[str]:
    return [each["name"] for each in schema.get("fields", ())]


def _preference(schema: Any) -> int:
    return 2 if schema["type"] in ("bytes", "fixed") else _PREFERENCE.get(schema["type"], 0)


def _scalar(value: Any, schema: Any, path: str) -> Any:
    kind, logical = schema["type"], schema.get("logicalType")
    if kind in ("int", "long"):
        time, unit_ns = _TIMES.get(f"{kind}-{logical}", ("", 1))
        number = _count(value, time, unit_ns, path) if time and isinstance(value, str) else value
        half = 2**31 if kind == "int" else 2**63
        return whole(number, range(DAY_NS // unit_ns) if time == "time" else range(-half, half), path)
    if kind in ("float", "double"):
        return floating(value, kind, path)
    if kind in ("bytes", "fixed"):
        return _bytes(value, schema, path)
    if kind == "enum":
        if value not in schema["symbols"]:
            raise misfit(path, value, f"one of {', '.join(schema['symbols'][:20])}")
    elif not isinstance(value, _PLAIN[kind][0]):
        raise misfit(path, value, _PLAIN[kind][1])
    elif kind == "string" and logical == "uuid":
        _uuid(value, path)
    return value


def _count(text: str, kind: str, unit_ns: int, path: str) -> int:
    if (moment := moment_of(text)) is None or moment.kind != kind:
        raise misfit(path, text, _TIME_FORMS[kind])
    if moment.nanoseconds % unit_ns:
        raise misfit(path, text, f"a whole number of {'milli' if unit_ns == 10**6 else 'micro'}seconds")
    return moment.nanoseconds // unit_ns


def _uuid(value: Any, path: str) -> bytes:
    with suppress(ValueError):
        if isinstance(value, str) and str(parsed := UUID(value)) == value.lower():
            return parsed.bytes
    raise misfit(path, value, "a UUID")


def _bytes(value: Any, schema: Any, path: str) -> bytes:
    logical, size = schema.get("logicalType"), schema.get("size")
    if logical == "decimal":
        return _decimal(value, schema, path)
    if logical == "duration" and size == 12:
        if isinstance(stored := duration_bytes(value), bytes):
            return stored
        raise misfit(path, value, "a duration such as P1M2DT3.5S, in whole milliseconds")
    if logical == "uuid" and size == 16 and isinstance(value, str) and "-" in value:
        return _uuid(value, path)
    if size not in (None, len(data := binary(value, path))):
        raise misfit(path, value, f"{size} bytes in base64")
    return data


def _decimal(value: Any, schema: Any, path: str) -> bytes:
    precision, scale = schema.get("precision", 1), schema.get("scale", 0)
    context = Context(prec=precision, traps=[Inexact, InvalidOperation])
    if type(value) in (int, Decimal):
        with suppress(ArithmeticError):
            unscaled = int(context.quantize(Decimal(value), Decimal(1).scaleb(-scale)).scaleb(scale, context))
            return unscaled.to_bytes(schema.get("size") or (unscaled.bit_length() + 8) // 8, signed=True)
    raise misfit(
        path, value, f"a number with up to {precision - scale} digits before the point, {scale} after"
    )
