"""Values whose types would surprise are explained by their field's name."""

import json
from decimal import Decimal

import pyarrow as pa
import pytest

from streamkeep.serializers.registry.avro import AvroFormat
from streamkeep.tables.sending import _Encoder

MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2}
TAGS = ["null", {"type": "array", "items": "string"}]


@pytest.mark.parametrize(
    ("field", "value", "hint"),
    [
        ({"type": MONEY}, {"f": Decimal("4.500")}, "is 4.500, but may have 6 digits, 2 of them"),
        ({"type": ["null", MONEY]}, {"f": Decimal("4.500")}, "is 4.500"),
        ({"type": TAGS}, {"f": ("a", "b", "c")}, "is a tuple"),
        ({"type": TAGS}, {"f": ("a", "b")}, "is a tuple"),
        ({"type": MONEY, "default": "\0"}, {}, "must be given"),
        ({"type": "bytes", "default": ""}, {}, "must be given"),
    ],
)
def test_a_refused_avro_value_names_its_field(field, value, hint):
    schema = {"type": "record", "name": "R", "fields": [{"name": "f", **field}]}
    with pytest.raises(ValueError, match=f"value.f {hint}"):
        AvroFormat(json.dumps(schema), {}).encode(value)


@pytest.mark.parametrize(
    ("ids", "key", "columns", "first", "warnings"),
    [
        ([7.0, None] * 10_000, "id", None, b"7.0", 1),
        ([7.0], ["id", "n"], None, b'{"id":7.0,"n":0}', 1),
        ([7.0], "id", {"id": "integer"}, b"7", 0),
        ([7.0], "id", {"id": "double"}, b"7.0", 0),
        ([7.0, 7.5], "id", None, b"7.0", 0),
        ([7], "id", None, b"7", 0),
    ],
)
def test_a_key_column_of_whole_floats_gets_one_warning(caplog, *, ids, key, columns, first, warnings):
    encoder = _Encoder(pa.table({"id": ids, "n": range(len(ids))}), key, None, columns)
    chunks = list(iter(encoder.next_chunk, None))
    assert chunks[0].options["keys"][0] == first
    assert caplog.text.count("key column 'id'") == warnings
