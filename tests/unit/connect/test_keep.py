"""`keep` publishes the listed fields and no others."""

import json

import pytest

from streamkeep.connect import Record, Refused
from streamkeep.connect.records import DecodedRecord
from streamkeep.connect.settings.fields import FieldRules
from streamkeep.connect.settings.schema import build
from streamkeep.connect.settings.transforms import Keep, Mask, Rename, Route
from streamkeep.datatypes.field_changes import FieldChanges

KEEP = Keep(frozenset({"id", "price"}))


def test_listed_fields_keep_their_digits_and_types_and_the_others_leave_no_trace():
    types = ("streamkeep.types", b"id=integer,ssn=text,price=decimal")
    kept = KEEP(Record("t", b'{"id":1,"ssn":"x","price":1.10,"ID":2}', headers=[types]))
    assert kept.value == b'{"id":1,"price":1.10}'
    assert kept.headers == [("streamkeep.types", b"id=integer,price=decimal")]


def test_a_tombstone_stays_one():
    assert KEEP(Record("t", None, b"key")) == Record("t", None, b"key")


def test_an_alias_does_not_publish_a_field():
    changes = FieldChanges(aliases={"ssn": ["id"]})
    assert KEEP(DecodedRecord("t", b'{"ssn":"x"}', value_changes=changes)).value == b"{}"


@pytest.mark.parametrize("branch", ["shop.Sale", "price"])
def test_the_record_of_a_union_is_filtered_inside_its_wrapper(branch):
    value = json.dumps({branch: {"id": 1, "ssn": "x"}}).encode()
    types = [("streamkeep.types", f"{branch}=struct<id=integer,ssn=text>".encode())]
    kept = KEEP(DecodedRecord("t", value, headers=types, value_changes=FieldChanges(wrapper=branch)))
    assert (json.loads(kept.value), kept.headers) == ({branch: {"id": 1}}, [])


def test_a_renamed_wrapper_is_still_filtered():
    record = DecodedRecord("t", b'{"sale":{"id":1,"ssn":"x"}}', value_changes=FieldChanges(wrapper="sale"))
    assert json.loads(KEEP(Rename({"sale": "price"})(record)).value) == {"price": {"id": 1}}


def test_an_empty_list_is_refused():
    with pytest.raises(Refused, match="at least one field"):
        build(Keep, {"fields": []})


def test_a_field_that_the_input_lacks_or_that_keep_has_removed_is_reported():
    rules = FieldRules([Rename({"cost": "price"}), KEEP, Mask(frozenset({"ssn"}))])
    first, second = rules.unmatched(["key", "cost", "ssn"])
    assert "'keep' names the field 'id'" in first
    assert "'mask' names the field 'ssn'" in second


BY_TABLE = build(Keep, {"fields": {"products": ["id", "name"], "customers": ["id"], "old.products": ["id"]}})


@pytest.mark.parametrize(
    ("topic", "names"),
    [("shop.public.products", ["id", "name"]), ("shop.old.products", ["id"]), ("customers", ["id"])],
)
def test_each_table_publishes_only_its_own_list(topic, names):
    assert list(json.loads(BY_TABLE(Record(topic, b'{"id":1,"name":"x","ssn":2}')).value)) == names


def test_a_table_without_a_list_is_refused():
    with pytest.raises(Refused, match="add one for 'byproducts'"):
        BY_TABLE(Record("shop.public.byproducts", b"{}"))


def test_a_list_is_compared_with_its_own_table_after_routes():
    rules = FieldRules([Route("products", "items"), BY_TABLE])
    (message,) = rules.unmatched_in({"items": ["id"], "customers": ["id", "name"]})
    assert message.startswith("in items, the transform 'keep' names the field 'name'")


def test_a_custom_transform_may_use_a_field_that_is_not_listed():
    assert FieldRules([KEEP, print]).is_unlisted("ssn") and not FieldRules([print, KEEP]).is_unlisted("ssn")
