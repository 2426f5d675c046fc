"""Registering a newer schema neither stops a SQL sink nor empties a column, and gets past no transform."""

import asyncio
import json
from dataclasses import asdict

import pytest

from streamkeep.connect import Record, testing
from streamkeep.serializers.registry import RegistrySerializer
from tests.connectors.sql.delivery import SqliteFile
from tests.integration.connect.test_schemas import registry, sink, verified
from tests.unit.sdk.test_registry_meanings import record

__all__ = ["registry", "sink"]

OLD = record("Sale", id="long", cents="long")
AMOUNT = {"name": "amount", "type": "long", "aliases": ["cents"]}
NEW = record("Sale", AMOUNT, {"name": "shop", "type": "string", "default": "web"}, id="long")
EVENTS = [record(name, id="long", cents="long") for name in ("shop.Paid", "shop.Refunded")]
SALE = {"id": 1, "cents": 5}
MASK = {"type": "mask", "fields": ["cents"], "replacement": 0}


@pytest.fixture
def written(cluster, sink, tmp_path):
    def written(records, columns, transform=(), *, verifies=False, **config):
        database = SqliteFile(tmp_path / "copy.db")
        if columns:
            database.sql(f"create table sales (id integer primary key, {columns})")
        definition = asyncio.run(sink("sql", records, url=database.url, table="sales", **config))
        asyncio.run(testing.run_once(cluster.bootstrap, definition | {"transform": list(transform)}))
        assert not verifies or "No differences" in verified(cluster, definition, tmp_path).err
        return database.sql("select * from sales")

    return written


@pytest.mark.parametrize(
    ("columns", "options", "row"),
    [
        ("cents integer", {"verifies": True}, (5,)),
        ("CENTS integer, shop text", {"ignore_unknown_fields": True}, (5, "web")),
        ("cents integer, amount integer", {}, (5, 5)),
        ("amount integer", {"transform": [f"{__name__}:scrub", MASK]}, (0,)),
        (
            "cents text, n integer",
            {"transform": [{"type": "rename", "fields": {"cents": "n", "shop": "cents"}}]},
            ("web", 5),
        ),
        ("cents integer", {"auto_create": True}, (5, "web")),
        ("cents integer, amount integer", {"transform": [MASK]}, (0, 0)),
        ("cents integer", {"transform": [{"type": "drop", "fields": ["cents"]}]}, (None,)),
        (
            "total integer",
            {"transform": [{"type": "rename", "fields": {"cents": "total", "shop": "s"}}]},
            (5,),
        ),
    ],
)
def test_an_older_record_fills_the_columns_of_any_version(registry, written, columns, options, row):
    value = RegistrySerializer(registry.url, "sales", OLD).encode(SALE)
    registry.add("sales", NEW)
    assert written([(b"1", value)], columns, **options) == [(1, *row)]


@pytest.mark.parametrize(
    ("columns", "rows"), [("cents integer", []), ("cents integer, shop text", [(1, 5, "web")])]
)
def test_a_field_that_the_writer_has_set_still_needs_a_column(registry, written, columns, rows):
    value = RegistrySerializer(registry.url, "sales", NEW).encode({"id": 1, "amount": 5, "shop": "web"})
    assert written([(b"1", value)], columns) == rows


def scrub(given):
    row = {name: each for name, each in json.loads(given.value).items() if name != "cents"}
    return Record(**asdict(given) | {"value": json.dumps(row).encode()})


def test_a_field_that_a_custom_transform_removes_does_not_return_by_its_alias(registry, written, caplog):
    value = RegistrySerializer(registry.url, "sales", OLD).encode(SALE)
    registry.add("sales", NEW)
    assert written([(b"1", value)], "cents integer, amount integer", [f"{__name__}:scrub"]) == [(1, None, 5)]
    assert "put a `rename` transform before" in caplog.text


def test_a_new_table_finds_its_key_in_an_event(registry, written):
    value = RegistrySerializer(registry.url, "sales", EVENTS).encode(("shop.Refunded", SALE))
    assert written([(None, value)], "", auto_create=True, key=["id"]) == [(1, 5, "shop.Refunded")]


def test_a_tombstone_deletes_its_row_after_the_keys_field_is_renamed(registry, written):
    keys = RegistrySerializer(registry.url, "keys", record("Key", id="long"))
    gone, kept = keys.encode({"id": 1}), keys.encode({"id": 2})
    registry.add("keys", record("Key", {"name": "sale", "type": "long", "aliases": ["id"]}))
    assert written([(gone, b'{"n": 1}'), (kept, b'{"n": 2}'), (gone, None)], "n integer") == [(2, 2)]


@pytest.mark.parametrize(
    ("columns", "options", "row"),
    [
        ("cents integer, _branch text", {"verifies": True}, (5, "shop.Refunded")),
        ("cents integer", {"auto_create": True, "transform": [MASK]}, (0,)),
        ('cents integer, "shop.Refunded" text', {}, (None, '{"id":1,"cents":5}')),
        ('cents integer, "shop.Refunded" text', {"schema_registry_plain_unions": True}, (5, None)),
    ],
)
def test_an_event_is_unwrapped_unless_its_branch_has_a_column(registry, written, columns, options, row):
    value = RegistrySerializer(registry.url, "sales", EVENTS).encode(("shop.Refunded", SALE))
    assert written([(b"1", value)], columns, **options) == [(1, *row)]
