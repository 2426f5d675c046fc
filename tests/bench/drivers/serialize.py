"""Times each serializer beside its bare library, and prints `{row: [ours, the library's]}` in microseconds.

It runs on the last release too. The one argument is the CPU time of a measurement, in seconds.
"""

import json
import sys
import time
from datetime import UTC, date, datetime
from decimal import Decimal
from io import BytesIO
from uuid import UUID

import fastavro
import pydantic

from streamkeep.serializers import JSON
from streamkeep.serializers.pydantic import PydanticSerializer
from streamkeep.serializers.registry.avro import AvroFormat

LINES = {"small": 1, "large": 200}
ROUNDS = 7


class Line(pydantic.BaseModel):
    sku: str
    count: int
    price: float


class Order(pydantic.BaseModel):
    id: int
    customer: str
    total: float
    note: str | None
    lines: list[Line]


class CheckedOrder(Order):
    """A validator may change a value, so this model is read back and compared."""

    @pydantic.field_validator("customer")
    @classmethod
    def strip(cls, name):
        return name.strip()


class TaggedOrder(Order):
    tags: set[str]


class AliasedOrder(Order):
    """pydantic alone cannot read what it writes for this model."""

    customer: str = pydantic.Field(serialization_alias="Customer")


def record(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": it, "type": fields[it]} for it in fields]}


def order_schema(price, **more):
    lines = {"type": "array", "items": record("Line", sku="string", count="long", price=price)}
    note = ["null", "string"]
    return record("Order", id="long", customer="string", total="double", note=note, lines=lines, **more)


PLAIN = order_schema("double")
LOGICAL = order_schema(
    {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
    placed={"type": "long", "logicalType": "timestamp-millis"},
    due={"type": "int", "logicalType": "date"},
    basket={"type": "string", "logicalType": "uuid"},
)
LOGICAL_FIELDS = {
    "placed": datetime(2026, 3, 1, 12, tzinfo=UTC),
    "due": date(2026, 3, 8),
    "basket": UUID(int=7),
}


def order_of(lines, price=2.5):
    items = [{"sku": f"sku-{number}", "count": number, "price": price} for number in range(lines)]
    return {"id": 7, "customer": "Ada Lovelace", "total": 19.99, "note": None, "lines": items}


def json_calls(value):
    return lambda: JSON.encode(value), lambda: json.dumps(value).encode()


def pydantic_calls(model):
    serializer = PydanticSerializer(type(model))
    assert serializer.decode(serializer.encode(model)) == model
    return lambda: serializer.encode(model), lambda: model.model_dump_json().encode()


def decoding_calls(model):
    serializer, kind = PydanticSerializer(type(model)), type(model)
    ours, plain = serializer.encode(model), model.model_dump_json().encode()
    assert serializer.decode(ours) == model
    return lambda: serializer.decode(ours), lambda: kind.model_validate_json(plain)


def avro_calls(schema, value):
    ours, parsed = AvroFormat(json.dumps(schema), {}), fastavro.parse_schema(schema)

    def write():
        fastavro.schemaless_writer(out := BytesIO(), parsed, value)
        return out.getvalue()

    assert ours.encode(value) == write()
    return lambda: ours.encode(value), write


def rows(lines):
    order = order_of(lines)
    by_number = {str(number): line for number, line in enumerate(order["lines"])}
    return {
        "JSON": json_calls(order),
        "JSON, digits as keys": json_calls(order | {"lines": by_number}),
        "pydantic": pydantic_calls(Order(**order | {"note": "Ring twice"})),
        "pydantic, a None": pydantic_calls(Order(**order)),
        "pydantic, a None and a validator": pydantic_calls(CheckedOrder(**order)),
        "pydantic, a None and a set": pydantic_calls(TaggedOrder(**order, tags={"gift", "fragile"})),
        "pydantic, decoding an alias": decoding_calls(AliasedOrder(**order)),
        "Avro": avro_calls(PLAIN, order),
        "Avro, logical types": avro_calls(LOGICAL, order_of(lines, Decimal("2.50")) | LOGICAL_FIELDS),
    }


def cost_us(call, times):
    began_s = time.thread_time()
    for _ in range(times):
        call()
    return (time.thread_time() - began_s) / times * 1e6


def least_costs_us(calls, seconds):
    """The calls take turns, so that a change in the machine's speed affects both."""
    times = [max(1, round(seconds * 1e6 / cost_us(call, 10))) for call in calls]
    rounds = [list(map(cost_us, calls, times)) for _ in range(ROUNDS)]
    return list(map(min, *rounds))


if __name__ == "__main__":
    costs = {
        f"{name}: {size}": least_costs_us(calls, float(sys.argv[1]))
        for size, lines in LINES.items()
        for name, calls in rows(lines).items()
    }
    print(json.dumps(costs))
