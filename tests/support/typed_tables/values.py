"""Random Arrow tables of every type, and a form of their values that does not depend on the route they took.

Nothing here uses the product's own types or conversions.
"""

from __future__ import annotations

import base64
import json
import math
import re
import struct
import uuid
from datetime import date, time
from decimal import Context, Decimal
from fractions import Fraction

import pyarrow as pa

SCALARS = {
    "int8": pa.int8(),
    "int64": pa.int64(),
    "uint64": pa.uint64(),
    "float": pa.float32(),
    "double": pa.float64(),
    "price": pa.decimal128(10, 2),
    "wide": pa.decimal128(38, 18),
    "boolean": pa.bool_(),
    "text": pa.string(),
    "binary": pa.binary(),
    "uuid": pa.uuid(),
    "date": pa.date32(),
    "time": pa.time64("us"),
    "time_ns": pa.time64("ns"),
    "instant_ms": pa.timestamp("ms", "Europe/Berlin"),
    "instant": pa.timestamp("us", "UTC"),
    "instant_ns": pa.timestamp("ns", "UTC"),
    "local": pa.timestamp("us"),
    "local_ns": pa.timestamp("ns"),
    "duration": pa.duration("us"),
    "interval": pa.month_day_nano_interval(),
}
ALL_KINDS = (*SCALARS, "list", "struct", "map")
UNIT_NS = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
DAY_NS = 86_400 * 10**9

_TEXTS = [
    ["", "a", "Z", "é\n", '"', "東京", "null", "n/a", '{"a": 1}', "[1]", "NaN"],
    ["9.90", "100.00", "25", "007"],
    ["2024-03-25T08:00:00Z", "2024-03-25 09:00:00+02:00", "2024-03-25"],
    [str(uuid.UUID(int=5))],
]
_FLOATS = [0.0, 1.0, -1.5, 0.1, 0.1 + 0.2, 1e22, math.inf, -math.inf, math.nan]
_DURATION = re.compile(
    r"(-?)P(?:(-?\d+)Y)?(?:(-?\d+)M)?(?:(-?\d+)D)?(?:T(?:(-?\d+)H)?(?:(-?\d+)M)?(?:(-?[\d.]+)S)?)?"
)


def random_type(rng, kinds, *, depth=2, in_list=None):
    """`in_list` limits the kinds of a list's or a map's items."""
    kind = rng.choice([each for each in kinds if depth or each in SCALARS])
    if kind in SCALARS:
        return SCALARS[kind]
    # Arrow cannot build an array with UUIDs inside another.
    inner = [each for each in (kinds if kind == "struct" else in_list or kinds) if each != "uuid"]
    parts = [random_type(rng, inner, depth=depth - 1, in_list=in_list) for _ in range(2)]
    if kind == "struct":
        return pa.struct(zip("xy", parts, strict=True))
    return pa.list_(parts[0]) if kind == "list" else pa.map_(pa.string(), parts[0])


def random_table(rng, kinds, *, in_list=None, null_items=True):
    """The column `id` counts the rows. Without `null_items`, lists, maps and their items are never null."""
    count = rng.randint(1, 12)
    columns = {"id": pa.array(range(count), pa.int64())}
    for name in "abc"[: rng.randint(1, 3)]:
        kind = random_type(rng, kinds, in_list=in_list)
        values = _Values(rng, rng.choice(_TEXTS), rng.choice([0, 0.2, 0.9]), null_items)
        columns[name] = pa.array([values.of(kind) for _ in range(count)], kind)
    return pa.table(columns)


class _Values:
    def __init__(self, rng, texts, null_share, null_items):
        self._rng, self._texts, self._null_share, self._null_items = rng, texts, null_share, null_items

    def of(self, kind, *, is_item=False):
        rng, is_repeated = self._rng, pa.types.is_list(kind) or pa.types.is_map(kind)
        if (self._null_items or not (is_item or is_repeated)) and rng.random() < self._null_share:
            return None
        if pa.types.is_struct(kind):
            return {field.name: self.of(field.type) for field in kind}
        if pa.types.is_map(kind):
            keys = sorted(rng.sample(["k", "K", "", "1"], rng.randrange(3)))
            return [(key, self.of(kind.item_type, is_item=True)) for key in keys]
        if is_repeated:
            return [self.of(kind.value_type, is_item=True) for _ in range(rng.randrange(3))]
        return self._time(kind) if pa.types.is_temporal(kind) else self._scalar(kind)

    def _between(self, low, high):
        rng = self._rng
        return rng.choice([low, high, rng.randint(low, high), rng.randint(max(low, -99), min(high, 99))])

    def _scalar(self, kind):
        rng = self._rng
        if pa.types.is_integer(kind):
            low = -(2 ** (kind.bit_width - 1)) if pa.types.is_signed_integer(kind) else 0
            return self._between(low, low + 2**kind.bit_width - 1)
        if pa.types.is_floating(kind):
            extremes = [5e-324, 1.7976931348623157e308] if kind == pa.float64() else []
            return rng.choice([*_FLOATS, *extremes, rng.uniform(-1e3, 1e3), rng.random()])
        if pa.types.is_decimal(kind):
            largest = 10**kind.precision - 1
            return Decimal(self._between(-largest, largest)).scaleb(-kind.scale, Context(prec=38))
        if kind in (pa.binary(), pa.uuid()):
            return rng.randbytes(16 if kind == pa.uuid() else rng.randrange(5))
        return rng.random() < 0.5 if kind == pa.bool_() else rng.choice(self._texts)

    def _time(self, kind):
        if pa.types.is_date(kind):
            return self._between(-719_162, 2_932_896)
        if pa.types.is_interval(kind):
            return self._between(-20, 20), self._between(-40, 40), self._between(-(10**11), 10**11) * 1_000
        per_day = DAY_NS // UNIT_NS[kind.unit]
        if pa.types.is_time(kind):
            return self._between(0, per_day - 1)
        # DuckDB exports a duration in nanoseconds.
        days = 100_000 if kind.unit == "ns" or pa.types.is_duration(kind) else 719_000
        count = self._between(-days * per_day, days * per_day)
        return count - count % self._rng.choice([1, per_day // 86_400])


def storage_values(array):
    """Return the values as Python's, with times as Arrow's integers."""
    return array.cast(_storage(array.type)).to_pylist()


def _storage(kind):
    if pa.types.is_struct(kind):
        return pa.struct([(field.name, _storage(field.type)) for field in kind])
    if pa.types.is_map(kind):
        return pa.map_(pa.string(), _storage(kind.item_type))
    if pa.types.is_nested(kind):
        return pa.large_list(_storage(kind.value_type))
    if pa.types.is_temporal(kind) and not pa.types.is_interval(kind):
        return pa.int32() if kind.bit_width == 32 else pa.int64()
    return kind


def comparable(array):
    """Return an array's values in a form in which equal means the same number, time or text."""
    if pa.types.is_dictionary(array.type):
        array = array.cast(array.type.value_type)
    return [_comparable(each, array.type) for each in storage_values(array)]


def _comparable(value, kind):
    if value is None:
        return None
    if pa.types.is_struct(kind):
        return {field.name: _comparable(value[field.name], field.type) for field in kind}
    if pa.types.is_map(kind):
        return {key: _comparable(item, kind.item_type) for key, item in value}
    if pa.types.is_nested(kind):
        return [_comparable(each, kind.value_type) for each in value]
    if pa.types.is_interval(kind):
        return "span", value[0], value[1] * DAY_NS + value[2]
    if pa.types.is_duration(kind):
        return "span", 0, value * UNIT_NS[kind.unit]
    if pa.types.is_date(kind):
        return "date", value
    if pa.types.is_temporal(kind):
        name = "time" if pa.types.is_time(kind) else "instant" if kind.tz else "local"
        return name, value * UNIT_NS[kind.unit]
    if isinstance(value, float) and not math.isfinite(value):
        return "float", str(value)
    if type(value) in (int, float, Decimal):
        return Fraction(value)
    return str(value) if isinstance(value, uuid.UUID) else value


def from_database(value, kind, *, is_nested=False):
    """Like `comparable`, for a value that a database returned as JSON, text or a number."""
    if value is None:
        return None
    if pa.types.is_nested(kind):
        value = json.loads(value, parse_float=Decimal) if isinstance(value, str) else value
        if pa.types.is_struct(kind):
            return {it.name: from_database(value[it.name], it.type, is_nested=True) for it in kind}
        if pa.types.is_map(kind):
            return {key: from_database(item, kind.item_type, is_nested=True) for key, item in value.items()}
        return [from_database(each, kind.value_type, is_nested=True) for each in value]
    if pa.types.is_temporal(kind):
        return _time_from_text(value, kind)
    if pa.types.is_floating(kind):
        number = struct.unpack("f", struct.pack("f", float(value)))[0] if kind == pa.float32() else value
        return _comparable(float(number), kind)
    if pa.types.is_integer(kind) or pa.types.is_decimal(kind):
        return Fraction(Decimal(str(value)))
    if "binary" in str(kind) and not isinstance(value, bytes):
        is_hex = value.startswith("\\x") and not is_nested
        return bytes.fromhex(value[2:]) if is_hex else base64.b64decode(value)
    return bool(value) if kind == pa.bool_() else value


def _time_from_text(text, kind):
    if not isinstance(text, str):  # SQLite has a duration's seconds.
        return "span", 0, Fraction(Decimal(str(text))) * 10**9
    if pa.types.is_date(kind):
        return "date", (date.fromisoformat(text) - date(1970, 1, 1)).days
    if found := _DURATION.fullmatch(text):
        years, months, days, hours, minutes, seconds = (Fraction(each or 0) for each in found.groups()[1:])
        sign = -1 if found[1] else 1
        seconds += ((days * 24 + hours) * 60 + minutes) * 60
        return "span", sign * (years * 12 + months), sign * seconds * 10**9
    day, clock, fraction, zone = re.fullmatch(r"(?:(.*)T)?([\d:]+)\.?(\d*)(Z|\+00:00)?", text).groups()
    at = time.fromisoformat(clock)
    nanoseconds = ((at.hour * 60 + at.minute) * 60 + at.second) * 10**9 + int(fraction.ljust(9, "0"))
    if day is None:
        return "time", nanoseconds
    return "instant" if zone else "local", _time_from_text(day, pa.date32())[1] * DAY_NS + nanoseconds
