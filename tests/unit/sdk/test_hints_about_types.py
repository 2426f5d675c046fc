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


def first_key(ids, key, columns):
    encoder = _Encoder(pa.table({"id": ids, "n": range(len(ids))}), key, None, columns)
    return encoder.next_chunk().options["keys"][0]


@pytest.mark.parametrize(("ids", "key"), [([7.0, None], "id"), ([7.0], ["id", "n"])])
def test_a_key_column_of_whole_floats_is_refused(ids, key):
    with pytest.raises(ValueError, match="key column 'id' has whole numbers as floats"):
        first_key(ids, key, None)


@pytest.mark.parametrize(
    ("ids", "columns", "first"),
    [
        ([7.0], {"id": "integer"}, b"7"),
        ([7.0], {"id": "double"}, b"7.0"),
        ([7.0, 7.5], None, b"7.0"),
        ([7], None, b"7"),
    ],
)
def test_a_declared_or_unambiguous_key_column_is_accepted(ids, columns, first):
    assert first_key(ids, "id", columns) == first
