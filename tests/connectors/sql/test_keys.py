"""A tombstone deletes its row whatever the type of the key, or is rejected."""

import pytest

pytestmark = pytest.mark.parametrize("target", ["postgresql"], indirect=True)
KEYS = [
    ("jsonb", {"host": "a"}, b'{"host": "a"}'),
    ("jsonb", {"id": 1}, b'{"id": 1}'),
    ("jsonb", "a", b'"a"'),
    ("jsonb", 1, b"1"),
    ("int[]", [1, 2], b"[1,2]"),
    ("text", '"a"', b'"a"'),
    ("bytea", "AP8=", b"AP8="),
    ("boolean", True, b"true"),
    ("real", 0.1, b"0.1"),
    ("numeric(5,1)", "1.25", b"1.25"),
    ("timestamp(0)", "2024-03-25T12:00:00.4+02:00", b"2024-03-25T12:00:00.4+02:00"),
    ("date", "0044-03-15 BC", b"0044-03-15 BC"),
    ("pair", "(1,a)", b"(1,a)"),
]


async def test_a_tombstone_deletes_its_row(delivery, target):
    target.sql("create type pair as (a int, b text)")
    delivery.config["rounded_columns"] = ["id"]
    for number, (kind, value, key) in enumerate(KEYS):
        target.sql("drop table if exists items", f"create table items (id {kind} primary key)")
        await delivery.run((key, {"id": value}), *[(key, None)] * (number % 2 + 1))
        assert delivery.rows() == [], kind


@pytest.mark.parametrize(
    ("kind", "key", "key_format"), [("text", b'"a"', "json"), ("jsonb", b'{"id": "a"}', "object")]
)
async def test_a_key_in_another_format_is_rejected_with_the_setting(delivery, target, kind, key, key_format):
    target.sql(f"create table items (id {kind} primary key)")
    with pytest.raises(Exception, match=f'key_format.*"{key_format}"'):
        await delivery.run((key, {"id": "a"}), (key, None))
    delivery.config["key_format"] = key_format
    await delivery.run()
    assert delivery.rows() == []
