"""The branches of an Avro union may differ only in their namespace."""

import json

import pytest

from streamkeep._schema_formats import avro
from streamkeep._schema_formats.model import Schema
from streamkeep.serializers.registry.avro import AvroFormat

ORDER = {"type": "record", "name": "order.Created", "fields": [{"name": "p", "type": "int", "default": 0}]}
USER = {"type": "record", "name": "user.Created", "fields": [{"name": "q", "type": "string"}]}
ADDED = {"name": "n", "type": "int", "default": 0}


def event(branches, *more):
    again = {"type": "array", "items": [each["name"] for each in branches]}
    fields = [{"name": "one", "type": branches}, {"name": "many", "type": again}, *more]
    return json.dumps({"type": "record", "name": "Event", "fields": fields})


@pytest.mark.parametrize("read", [[ORDER, USER], [USER, ORDER]])
@pytest.mark.parametrize("written", [[ORDER, USER], [USER, ORDER], [USER], [ORDER]])
def test_a_value_is_read_as_the_branch_of_its_full_name(written, read):
    writer = AvroFormat(event(written), {}, AvroFormat(event(read, ADDED), {}))
    for branch in written:
        value = {"p": 7} if branch is ORDER else {"q": "s"}
        data = writer.encode({"one": (branch["name"], value), "many": [(branch["name"], value)]})
        assert writer.decode(data) == {"one": value, "many": [value], "n": 0}


def test_the_registry_warns_that_fastavro_takes_the_earlier_branch():
    found = avro.compare(Schema("AVRO", event([ORDER, USER], ADDED)), Schema("AVRO", event([ORDER, USER])))
    assert not found.problems
    assert "the earlier branch" in found.warnings[0].reason
