"""The topic follows changes that the stream does not carry, and harmless changes cause no new copy."""

from dataclasses import replace

import pytest

from streamkeep.connect import Refused
from streamkeep.connect.connectors.postgres import reader
from streamkeep.connect.connectors.postgres.copying import stale_keys
from tests.connectors.postgres.capture import ITEMS, SLOT, fill
from tests.connectors.postgres.test_migrations import notices

PARTITIONED = f"""
drop table items; {ITEMS} partition by range (id);
create table low partition of items for values from (0) to (3);
create table high partition of items for values from (3) to (10)
"""
CREATE = "create table extra partition of items default"
LOOSE = "create table extra (like items including all)"
ATTACH = "alter table items attach partition extra default"
ALL_TABLES = "create publication given for all tables"
REWRITE_CATALOG = "vacuum (full, freeze) pg_publication, pg_attribute, pg_inherits"


async def start(capture, setup):
    if "publication given" in setup:
        capture.config["publication"] = "given"
    if "in schema" in setup and capture.db.version < 15:
        pytest.skip("publications have schemas from PostgreSQL 15")
    await capture.run(setup, fill(1, 3))


@pytest.fixture(autouse=True)
def delete_removed_partitions(capture):
    capture.config["on_removed_partition"] = "delete"


def unlogged_load(table, key=5):
    return f"alter table {table} set unlogged; {fill(key, key)}; alter table {table} set logged"


@pytest.mark.parametrize(
    ("setup", "change"),
    [
        (ALL_TABLES, unlogged_load("items")),
        (PARTITIONED, unlogged_load("high")),
        (PARTITIONED, f"{LOOSE}; insert into extra values (20); {ATTACH}"),
        (PARTITIONED, "alter table items detach partition low"),
        (PARTITIONED, "drop table low"),
        (PARTITIONED, "truncate low"),
        (PARTITIONED, f"{CREATE}; {fill(20, 20)}; drop table extra"),
        (PARTITIONED, f"{CREATE}; {fill(20, 20)}; truncate extra"),
        (PARTITIONED, f"{CREATE}; {unlogged_load('extra', 20)}"),
        (
            PARTITIONED,
            "alter table items detach partition low; delete from low where id = 1; "
            "alter table items attach partition low for values from (0) to (3)",
        ),
        (
            PARTITIONED,
            "alter table low add constraint u unique (name), alter name set not null; "
            "alter table low replica identity using index u; delete from items where id = 1; "
            "alter table low replica identity default",
        ),
        (
            ALL_TABLES,
            "alter publication given set (publish = 'insert'); delete from items where id = 1; "
            "alter publication given set (publish = 'insert, update, delete, truncate')",
        ),
        (
            "create schema away; create publication given for tables in schema public",
            "alter table items set schema away; delete from away.items; "
            "alter table away.items set schema public",
        ),
        ("select 1", "alter table items alter id type int using id + 10"),
        (
            "create type code as enum ('1', '2', '3'); "
            "alter table items alter id type code using id::text::code; "
            "create cast (int as code) with inout as assignment",
            "alter type code rename value '1' to 'one'",
        ),
    ],
)
async def test_the_topic_equals_the_table_after_a_change_that_is_not_streamed(capture, setup, change):
    await start(capture, setup)
    await capture.run(*change.split("; "))
    assert not capture.differences()


async def test_a_wider_char_key_stays_the_same_key(capture):
    await capture.run("alter table items alter id type char(3)", fill(1, 1))
    await capture.run("alter table items alter id type char(5)")
    assert {each.key for each in capture.records()} == {b"1"}
    assert capture.values()[-1] == {"id": "1", "name": "item 1"}


async def test_a_new_scale_of_the_key_leaves_no_old_key_behind(capture):
    await start(capture, "alter table items alter id type numeric(4, 1)")
    await capture.run("alter table items alter id type numeric(6, 2)", "delete from items where id = 1")
    assert capture.history() == "r1.0 r2.0 r3.0 d1.0 d2.0 d3.0 r2.00 r3.00"


@pytest.mark.parametrize(
    ("setup", "change"),
    [
        ("select 1", "vacuum full items; reindex table concurrently items"),
        ("select 1", "alter table items alter id set statistics 10; vacuum freeze"),
        (
            "create table other (); create publication given for table items",
            "alter publication given add table other",
        ),
        (PARTITIONED, f"{CREATE}; alter table low replica identity full"),
        (PARTITIONED, f"{LOOSE}; {ATTACH}"),
        (f"{PARTITIONED}; {ALL_TABLES} with (publish_via_partition_root)", f"{CREATE}; {REWRITE_CATALOG}"),
    ],
)
async def test_a_harmless_change_causes_no_copy(capture, setup, change):
    await start(capture, setup)
    await capture.run(*change.split("; "))
    await capture.run(fill(20, 20))
    assert capture.history() == "r1 r2 r3 c20"


async def test_a_partition_that_is_created_and_filled_between_two_runs_causes_no_copy(capture):
    await start(capture, PARTITIONED)
    await capture.run(CREATE, fill(20, 20))
    assert capture.history() == "r1 r2 r3 c20"


@pytest.mark.parametrize(
    ("change", "history"),
    [
        ("drop table low", "d1 d2"),
        ("truncate low", "d1 d2"),
        (f"alter table items detach partition low; {CREATE}; {fill(1, 1)}", "c1 d2"),
        ("delete from low; drop table low", "d1 d2"),
    ],
)
async def test_removing_a_partition_deletes_its_rows_without_copying_the_others(capture, change, history):
    await start(capture, PARTITIONED)
    await capture.run(*change.split("; "))
    await capture.run(fill(4, 4))
    assert capture.history() == f"r1 r2 r3 {history} c4"


async def test_interrupted_deletions_of_a_removed_partition_are_completed(capture, db, monkeypatch):
    monkeypatch.setattr(stale_keys, "_PAGE_KEYS", 1)
    await start(capture, PARTITIONED)
    db.sql("drop table low")
    await capture.run_one_batch("d")
    await capture.run()
    assert capture.history() == "r1 r2 r3 d1 d2"


def with_padded_key(record):
    return replace(record, key=record.key.zfill(4))


async def test_removing_a_partition_loses_no_row_whose_key_a_transform_has_changed(capture):
    capture.definition["transform"] = f"{__name__}:with_padded_key"
    await start(capture, PARTITIONED)
    await capture.run("drop table low")
    assert not capture.differences()


@pytest.mark.parametrize(
    ("setup", "change", "history"),
    [
        (ALL_TABLES, f"truncate items; {fill(5, 5)}", "c5"),
        (PARTITIONED, f"drop table low; {fill(5, 5)}", "c5"),
        (PARTITIONED, f"drop table low; {LOOSE}; insert into extra values (20); {ATTACH}", "r3 r20"),
    ],
)
async def test_old_rows_stay_in_the_topic_if_truncation_is_ignored(capture, setup, change, history):
    capture.config["on_truncate"] = "ignore"
    await start(capture, setup)
    await capture.run(*change.split("; "))
    assert capture.history() == f"r1 r2 r3 {history}"


@pytest.mark.parametrize("change", ["drop table low", "truncate low"])
async def test_a_running_connector_that_has_not_chosen_keeps_removed_rows_with_a_notice(capture, change):
    await start(capture, PARTITIONED)
    del capture.config["on_removed_partition"]
    await capture.run(change, fill(5, 5))
    assert capture.history() == "r1 r2 r3 c5"
    assert "on_removed_partition" in (await notices(capture))["public.items:removed"]


async def test_a_new_connector_must_say_what_a_removed_partition_means(capture, db):
    del capture.config["on_removed_partition"]
    await capture.check()
    db.sql(PARTITIONED)
    for step in (capture.check, capture.run):
        with pytest.raises(Refused, match="on_removed_partition"):
            await step()
    assert not db.sql(SLOT)


async def test_an_offset_without_fingerprints_resumes_without_a_copy(capture, monkeypatch):
    changed_entries = reader.changed_entries

    def as_released(*arguments):
        entries = changed_entries(*arguments)
        for entry in filter(None, entries.values()):
            entry.pop("fingerprint", None)
        return entries

    with monkeypatch.context() as patch:
        patch.setattr(reader, "changed_entries", as_released)
        await start(capture, PARTITIONED)
    await capture.run(fill(4, 4))
    await capture.run("truncate low")
    assert capture.history() == "r1 r2 r3 c4 d1 d2"


@pytest.mark.parametrize("key", ["id", "part, id", "mood, id"])
async def test_an_interrupted_copy_orders_keys_by_their_own_operators(capture, db, key):
    db.sql(
        "create schema extensions; create extension citext schema extensions; drop table items",
        "create type feeling as enum ('sad', 'glad'); create domain mood feeling",
        f"create table items (id extensions.citext, part int, mood mood, name text, primary key ({key}))",
        "insert into items select letter || n, n % 2, (enum_range(null::feeling))[n % 2 + 1] "
        "from generate_series(1, 40) n, unnest('{a,Z}'::text[]) letter",
    )
    await capture.run_one_batch()
    await capture.run("update items set name = 'new'")
    assert [value["name"] for value in capture.values()].count("new") == 80
    assert not capture.differences()


@pytest.mark.parametrize(("is_seen", "amounts"), [(True, [1, 2]), (False, ["1", "2"])])
async def test_values_keep_their_form_after_their_type_is_dropped(capture, db, is_seen, amounts):
    await capture.run()
    db.sql(
        "create type role as enum ('reader'); create domain amount int",
        "alter table items add roles role[], add quota amount, add amounts amount[]",
    )
    if is_seen:
        await capture.run()
    await capture.run(
        "insert into items values (1, null, '{reader}', 5, '{1,2}')", "drop type role, amount cascade"
    )
    streamed, copied = capture.values()
    assert streamed == {"id": 1, "name": None, "roles": ["reader"], "quota": 5, "amounts": amounts}
    assert copied == {"id": 1, "name": None}
