"""One column, or one member of a document, has all the values of a field, whatever it is called now."""

import json
import re

import pytest

from streamkeep.connect import Refused, testing
from tests.support import sales
from tests.support.schema_registry import MockRegistry, compiled_protobuf

pytestmark = pytest.mark.parametrize("target", ["postgresql"], indirect=True)


@pytest.fixture
def send(delivery):
    with MockRegistry() as registry:
        delivery.config |= {"schema_registry": registry.url, "auto_create": True, "key": ["id"]}

        def record(number, schema, value):
            if isinstance(schema, str):
                proto = compiled_protobuf(f'syntax = "proto3"; message Order {{ {schema} }}')
                return b"%d" % number, sales.encoded(registry, proto, json.dumps(value), "PROTOBUF")
            return b"%d" % number, sales.encoded(registry, schema, json.dumps(value))

        yield lambda *records: delivery.run(*(record(*each) for each in records))


def avro(name, *fields):
    return {"type": "record", "name": name, "fields": [{"type": "long", **each} for each in fields]}


async def test_a_protobuf_field_keeps_its_column_unless_its_number_is_reused(send, target):
    await send((1, "int64 discount = 1;", {"discount": 5}))
    await send((2, "int64 rebate = 1;", {"rebate": 6}))
    await send((3, "reserved 1;", {}))
    await send((4, "int64 tax = 1;", {"tax": 19}))
    assert target.sql("select sum(discount), sum(tax) from items") == [(11, 19)]


async def test_a_renamed_member_keeps_its_name_in_documents(send, target):
    def lines(name):
        return f"message L {{ int64 {name} = 1; }} repeated L many = 1; map<string, L> named = 2; L one = 3;"

    for number, name in enumerate(("cents", "amount", "total")):
        await send((number, lines(name), {"many": [{name: 1}], "named": {"a": {name: 2}}, "one": {name: 3}}))
    row = [{"cents": 1}], {"a": {"cents": 2}}, {"cents": 3}
    assert target.sql("select many, named, one from items") == [row] * 3


async def test_a_new_field_does_not_continue_the_column_of_a_renamed_one(send, target):
    await send((1, avro("O", {"name": "a"}), {"a": 1}))
    await send((2, avro("O", {"name": "b", "aliases": ["a"]}), {"b": 2}))
    with pytest.raises(Refused, match="the field 'b'") as stop:
        await send((3, avro("O", {"name": "b"}, {"name": "a", "default": 0}), {"b": 3, "a": 100}))
    target.sql(re.search("ALTER TABLE .*?;", str(stop.value))[0])
    await send()
    assert target.sql("select sum(b), sum(a) from items") == [(6, 100)]


@pytest.mark.parametrize("first", [0, 1])
async def test_a_new_member_does_not_continue_a_renamed_one(send, target, first):
    def order(number, fields, value):
        return number, avro("O", {"name": "m", "type": avro("M", *fields)}), {"m": value}

    if not first:
        await send(order(0, [{"name": "a"}], {"a": 0}))
    else:  # The schema's history has the earlier name, but the table does not.
        await send(order(0, [{"name": "a"}], {"a": 0}), order(1, [{"name": "b", "aliases": ["a"]}], {"b": 2}))
    await send(order(1, [{"name": "b", "aliases": ["a"]}], {"b": 2}))
    reuse = order(2, [{"name": "b"}, {"name": "a", "default": 0}], {"b": 3, "a": 100})
    if not first:
        with pytest.raises(Refused, match="Rename it to 'b' in all rows"):
            await send(reuse)
        target.sql("update items set m = jsonb_build_object('b', m -> 'a')")
    await send(reuse)
    assert target.sql("select sum((m -> 'b')::int), sum((m -> 'a')::int) from items") == [(5, 100)]


async def test_a_rewritten_table_keeps_a_renamed_member_apart_from_a_new_one(send, target, delivery):
    def order(number, fields, value):
        return number, avro("O", {"name": "m", "type": avro("M", *fields)}), {"m": value}

    await send(order(0, [{"name": "a"}], {"a": 1}))
    await send(order(1, [{"name": "b", "aliases": ["a"]}], {"b": 2}))
    with pytest.raises(Refused, match="empty its tables"):
        await send(order(2, [{"name": "b"}, {"name": "a", "default": 0}], {"b": 3, "a": 100}))
    target.sql("truncate items")
    await testing.delete(delivery.cluster.bootstrap, delivery.definition)
    await send()
    assert target.sql("select sum((m -> 'b')::int), sum((m -> 'a')::int) from items") == [(6, 100)]


@pytest.mark.parametrize("is_new", [True, False])
async def test_rows_of_several_record_types_say_which_they_are(send, target, is_new):
    payment, refund = (avro(name, {"name": "cents"}) for name in ("shop.Payment", "shop.Refund"))
    if not is_new:
        target.sql("create table items (id bigint primary key, cents bigint)")
    await send((1, payment, {"cents": 5}), (2, refund, {"cents": 5}))
    assert target.sql("select _record_type from items order by id") == [("shop.Payment",), ("shop.Refund",)]


@pytest.mark.parametrize("is_member", [False, True])
@pytest.mark.parametrize("has_split", [False, True])
async def test_a_late_alias_stops_a_table_that_has_split_the_field(
    send, target, delivery, is_member, has_split
):
    def order(number, field, value):
        schema, value = avro("M", field | {"default": 0}), {field["name"]: value}
        if is_member:
            return number, avro("O", {"name": "m", "type": schema}), {"m": value}
        return number, schema, value

    await send(order(1, {"name": "a"}, 1), order(2, {"name": "a"}, 50))
    forgotten, mended = order(2, {"name": "b"}, 2), order(3, {"name": "b", "aliases": ["a"]}, 4)
    if has_split:
        await send(forgotten)
        with pytest.raises(Refused, match=r"'b' got the alias 'a'.*empty its tables") as stop:
            await send(mended)
        target.sql("truncate items", *re.findall("ALTER TABLE .*?;", str(stop.value)))
        await testing.delete(delivery.cluster.bootstrap, delivery.definition)
    await send(forgotten, mended)
    name = "b" if has_split else "a"
    total = f"sum((m -> '{name}')::int)" if is_member else f"sum({name})"
    assert target.sql(f"select {total} from items") == [(7,)]


async def test_a_late_alias_does_not_stop_a_table_whose_new_column_was_filled(send, target):
    await send((1, avro("O", {"name": "a"}), {"a": 1}))
    await send((2, avro("O", {"name": "b", "default": 0}), {"b": 2}))
    target.sql("update items set b = a where b is null")
    await send((3, avro("O", {"name": "b", "aliases": ["a"]}), {"b": 4}))
    assert target.sql("select sum(b) from items") == [(7,)]
