"""A field that a user's function gives another kind of value no longer publishes its old type."""

import json

import pytest

from streamkeep.connect import Record
from streamkeep.connect.settings.transforms import apply_transforms

TYPES = b"id=integer,price=decimal(9,2),note=text"


@pytest.mark.parametrize(
    ("changes", "published"),
    [
        ({"id": 8, "price": "2.00", "note": None, "new": 1}, TYPES),
        ({"id": "9f86d0"}, b"price=decimal(9,2),note=text"),
        ({"id": 3.5, "price": "hidden"}, b"note=text"),
        ({"note": 5}, b"id=integer,price=decimal(9,2)"),
    ],
)
def test_only_the_types_that_no_longer_apply_are_dropped(changes, published):
    def change(record):
        record.value = json.dumps(json.loads(record.value) | changes).encode()
        return record

    record = Record("t", b'{"id":7,"price":"1.50","note":"a"}', headers=[("streamkeep.types", TYPES)])
    [result] = apply_transforms([change], record)
    assert (result.headers, record.headers[0][1]) == ([("streamkeep.types", published)], TYPES)
