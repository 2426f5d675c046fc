"""A stale copy is reported and can be repaired, without losing kept rows or showing hidden columns."""

import asyncio
import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from streamkeep._cluster.client import Client
from streamkeep.connect import Refused
from streamkeep.connect.connectors.postgres import reader
from streamkeep.connect.control.log import open_control
from streamkeep.testing import Cluster
from tests.connectors.postgres.capture import SLOT, eventually, fill
from tests.support.release import LAST_RELEASE, unpack

OTHER = "create table other (id int primary key); insert into other values (1)"
MONTHS = """
drop table items; create table items (id int, month int, name text, primary key (month, id))
partition by list (month);
create table january partition of items for values in (1);
create table february partition of items for values in (2);
insert into items values (1, 1, 'a'), (2, 1, 'b'), (3, 2, 'c'), (4, 2, 'd')
"""
BIGINT = "alter table items alter id type bigint"
LOSE_SLOT = f"select pg_drop_replication_slot(({SLOT}))"


@pytest.fixture(scope="module")
def streamkeep_cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


async def streamctl(capture, *words, expect=0):
    command = [Path(sys.executable).with_name("streamctl"), *words, "-b", capture.cluster.bootstrap]
    result = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=False)
    assert result.returncode == expect, result.stderr
    return result


async def notices(capture):
    async with Client(capture.cluster.bootstrap) as client, open_control(client) as log:
        found = log.state.open_notices(log.state.entry(capture.name).id)
    return {subject: each.text for subject, each in found.items()}


async def repair(capture):
    for text in (await notices(capture)).values():
        await streamctl(capture, *shlex.split(text.partition("run: streamctl")[2]), "--yes")
    await capture.run()
    assert await notices(capture) == {}


def names(capture):
    """The names of the rows that the compacted topic has, as one string."""
    rows = [json.loads(value) for value in {it.key: it.value for it in capture.records()}.values() if value]
    return "".join(sorted(row.get("after", row)["name"] for row in rows))


async def test_only_migrations_that_change_existing_rows_are_reported_and_none_starts_a_copy(capture, db):
    capture.config["on_stale_copy"] = "warn"
    stale = [
        "alter table {} add flag bool default true; alter table {} alter flag drop default",
        "alter table {} add token serial",
        "alter table {} rename n to m",
        "alter table {} drop n",
        "alter table {} drop n, add n int",
        "alter table {} alter n type int using n * 100",
        "alter type {}_state rename value 'new' to 'open'",
        "alter table {} add x int; update {} set x = 1; alter table {} rename x to y",
        "alter table {} add x int; update {} set x = 1; alter table {} drop x, add x int",
    ]
    harmless = [
        "alter table {} add x int; alter table {} alter x set default 1",
        "alter table {} alter n set not null, alter note type text",
        "alter type {}_state add value 'old'",
        "vacuum full {}",
    ]
    changes = {f"t{number}": each for number, each in enumerate(stale + harmless)}
    capture.config["tables"] = tables = list(changes)
    for table in tables:
        db.sql(
            f"create type {table}_state as enum ('new')",
            f"create table {table} (id int primary key, n int, note varchar(5), states {table}_state[])",
            f"insert into {table} values (1, 2, 'x', '{{new}}')",
        )
    await capture.run()
    await capture.run(*(each.replace("{}", table) for table, each in changes.items()))
    assert list(await notices(capture)) == [f"public.{table}" for table in tables[: len(stale)]]
    assert {capture.history(table).count("r") for table in tables} == {1}
    capture.config["on_stale_copy"] = "snapshot"
    await capture.run()
    assert not await notices(capture)
    assert not any(capture.differences(table) for table in tables[: len(stale)])


async def test_a_copy_of_one_table_loses_no_change_and_survives_an_interruption(capture, db):
    capture.config["on_stale_copy"] = "warn"
    capture.config["tables"].append("other")
    await capture.run(fill(1, 20), OTHER)
    await capture.run("alter table items rename name to title")
    assert (
        "public.items"
        in (await streamctl(capture, "connect", "recopy", capture.name, "itms", expect=3)).stderr
    )
    await streamctl(capture, "connect", "recopy", capture.name, "items")
    db.sql("insert into other values (2)", "delete from other where id = 2")
    await capture.run_one_batch(b"r")
    assert await notices(capture)
    await capture.run("alter table items rename title to label")
    assert "title was renamed" in (await notices(capture))["public.items"]
    await repair(capture)
    assert (capture.differences(), capture.history("other")) == (set(), "r1 c2 d2")


async def test_a_dismissed_notice_returns_with_the_next_migration(capture):
    capture.config["on_stale_copy"] = "warn"
    migration = "alter table items alter name type text using name || '!'"
    await capture.run(fill(1, 1))
    await capture.run(migration)
    await streamctl(capture, "connect", "dismiss", capture.name, "public.items")
    await capture.run()
    assert not await notices(capture)
    await capture.run(migration)
    assert await notices(capture)


async def test_a_running_connector_can_repair_its_copy_by_itself(capture, db):
    capture.config["on_stale_copy"] = "snapshot"
    db.sql(fill(1, 3))
    async with capture.running():
        await capture.caught_up()
        db.sql("alter table items add flag bool default true")
        await capture.caught_up()
        await streamctl(capture, "topic", "delete", "--yes", f"{capture.name}.public.items")
        await capture.caught_up()
    assert not await notices(capture)


async def test_the_repair_after_added_partitions_deletes_a_row_wherever_it_was(capture):
    await capture.run(fill(1, 9))
    altered = await streamctl(
        capture, "topic", "alter", f"{capture.name}.public.items", "--partitions", "4", "--yes"
    )
    assert "compacted" in altered.stderr
    await capture.run("delete from items where id > 2")
    assert "4 partitions" in (await notices(capture))["public.items"]
    await repair(capture)
    last = {(each.key, each.partition): each.value for each in capture.records()}
    assert {(key, bool(value)) for (key, _), value in last.items()} == {
        (b"%d" % n, n <= 2) for n in range(1, 10)
    }


@pytest.mark.parametrize(
    "route",
    [
        BIGINT,
        "alter table items drop constraint items_pkey, add primary key (id, month, name)",
        "alter table items rename id to number",
        "alter publication {own} drop table items",
        LOSE_SLOT,
        "format",
        "reset",
        "recopy",
    ],
)
async def test_every_route_to_a_copy_keeps_removed_partitions_and_deletes_deleted_rows(capture, db, route):
    capture.config["on_lost_slot"] = "snapshot"
    await capture.run(MONTHS)
    db.sql("drop table january", "delete from items where id = 4")
    if route == "format":
        capture.config["format"] = "debezium"
    elif route == "reset":
        await capture.delete()
    elif route == "recopy":
        await streamctl(capture, "connect", "recopy", capture.name, "items")
    else:
        await eventually(lambda: not db.sql(f"{SLOT} and active"))
        db.sql(route.format(own=db.value(SLOT)))
    await capture.run()
    assert (names(capture), await notices(capture)) == ("abc", {})


@pytest.mark.parametrize(
    "removal",
    [
        "truncate january",
        "drop table january; create table again partition of items for values in (1)",
        "drop table january; create table rest partition of items default",
    ],
)
async def test_rows_that_may_be_of_a_removed_partition_stay_until_the_user_deletes_them(capture, removal):
    await capture.run(MONTHS)
    await capture.run(removal, "insert into items values (5, 1, 'e')", BIGINT)
    assert (names(capture), list(await notices(capture))) == ("abcde", ["public.items:kept"])
    await repair(capture)
    assert names(capture) == "cde"


async def test_a_copy_deletes_the_kept_rows_once_the_connector_has_chosen_that(capture):
    await capture.run(MONTHS)
    await capture.run("drop table january")
    capture.config["on_removed_partition"] = "delete"
    await streamctl(capture, "connect", "recopy", capture.name, "items")
    await capture.run()
    assert names(capture) == "cd"


@pytest.mark.parametrize(
    "change", ["truncate items", f"{BIGINT}; truncate items", f"{MONTHS}; delete from items"]
)
async def test_truncating_or_replacing_the_table_deletes_the_kept_rows_too(capture, change):
    await capture.run(MONTHS)
    await capture.run("drop table january", change)
    assert (names(capture), await notices(capture)) == ("", {})


@pytest.mark.parametrize(
    "afterwards",
    ["add name text", "rename title to name", "drop title", "alter id type bigint"],
)
async def test_a_hidden_column_is_not_published_under_a_new_name(capture, afterwards):
    capture.definition["transform"] = transform = {"type": "mask", "fields": ["name"]}
    await capture.run(fill(1, 1))
    capture.db.sql(
        fill(2, 2), "alter table items rename name to title", fill(3, 3), f"alter table items {afterwards}"
    )
    for _ in range(2):
        with pytest.raises(Refused, match="Add 'title'"):
            await capture.run()
    transform["fields"].append("title")
    await capture.run()
    assert "item" not in str(capture.values()) and capture.values()[-1]["id"] == 3


async def test_keep_goes_on_through_renames_unless_one_gives_a_column_a_listed_name(capture):
    capture.definition["transform"] = transform = {"type": "keep", "fields": ["id", "label"]}
    await capture.run(fill(1, 1))
    await capture.run(fill(2, 2), "alter table items rename name to title", fill(3, 3))
    assert capture.values() == [{"id": 1}, {"id": 2}, {"id": 3}]
    with pytest.raises(Refused, match="add 'title' to the fields of `keep`"):
        await capture.run("alter table items rename title to label", fill(4, 4))
    transform["fields"].append("title")
    await capture.run()
    assert capture.values()[3:] == [{"id": n, "label": f"item {n}"} for n in (4, 1, 2, 3, 4)]


async def test_a_rename_stops_a_running_connector_and_unread_changes_need_the_old_name(
    capture, db, monkeypatch
):
    monkeypatch.setattr(reader, "CATALOG_INTERVAL_S", 1_000)
    capture.definition["transform"] = transform = {"type": "drop", "fields": ["name"]}
    await capture.run()
    async with capture.running() as run:
        db.sql(fill(1, 1))
        await eventually(capture.records)
        db.sql(f"{fill(2, 2)}; alter table items rename name to title; {fill(3, 3)}")
        await run.wait_for("refused")
    with pytest.raises(Refused, match="renamed to title"):
        await capture.check()
    transform["fields"] = ["title"]
    with pytest.raises(Refused, match="Add 'name'"):
        await capture.run()
    assert capture.values() == [{"id": 1}]


async def test_a_hidden_column_is_not_published_by_a_table_that_replaces_its_own(capture):
    capture.definition["transform"] = transform = {"type": "mask", "fields": ["name"]}
    await capture.run()
    with pytest.raises(Refused, match="Add 'title'"):
        await capture.run("drop table items; create table items (id int primary key, title text)", fill(1, 1))
    transform["unrelated"] = ["title"]
    await capture.run()
    assert capture.history() == "r1"
    transform.update(fields=["title"], unrelated=[])
    with pytest.raises(Refused, match="Add 'size'"):
        await capture.run("drop table items; create table items (id int primary key, size int)")


async def test_autovacuum_gives_way_when_its_table_is_added(capture, db):
    await capture.run(OTHER)
    capture.config["tables"].append("other")
    db.sql(
        "alter table other set (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1)",
        "insert into other select generate_series(2, 100000); delete from other",
    )
    try:
        db.sql("alter system set autovacuum_naptime = 1", "select pg_reload_conf()")
        await eventually(
            lambda: db.sql("select 1 from pg_stat_progress_vacuum where relid = 'other'::regclass")
        )
        await capture.run()
    finally:
        db.sql("alter system reset autovacuum_naptime", "select pg_reload_conf()")
    assert db.value("select autovacuum_count from pg_stat_user_tables where relname = 'other'") == 0


async def test_a_field_that_is_merely_absent_is_reported_and_stops_nothing(capture, caplog):
    capture.definition["transform"] = {"type": "mask", "fields": ["name", "nmae"]}
    await capture.check()
    assert "'nmae'" in caplog.text
    await capture.run()
    await capture.run(fill(1, 1), "alter table items drop name, add note text", fill(2, 2))
    streamed, copied = {"id": 2, "note": "item 2"}, {"id": 1, "note": None}
    assert capture.values() == [{"id": 1, "name": "****"}, streamed, copied, streamed]
    assert "'nmae'" in (await notices(capture))["transforms"]


@pytest.mark.parametrize("indexed", ["items", "other"])
async def test_adding_a_table_does_not_abort_an_index_build(capture, db, indexed, caplog):
    await capture.run(OTHER)
    capture.config["tables"].append("other")
    added = "select 1 from pg_publication_tables where tablename = 'other'"
    with db.connect() as writer:
        writer.execute(f"begin; lock {indexed} in row exclusive mode")
        build = asyncio.create_task(asyncio.to_thread(db.sql, f"create index concurrently on {indexed} (id)"))
        await eventually(lambda: db.sql("select 1 from pg_locks where not granted"))
        run = asyncio.create_task(capture.run())
        await eventually(lambda: db.sql(added) if indexed == "items" else "has locked" in caplog.text)
    await asyncio.gather(build, run)
    assert capture.history("other") == "r1"


async def test_the_last_release_and_this_one_take_turns_without_a_copy_or_a_notice(capture, db, tmp_path):
    source = unpack(LAST_RELEASE, tmp_path, "client", "common", "protos")
    program = (
        "import asyncio, json, sys; from streamkeep.connect import testing; "
        f"assert testing.__file__.startswith({str(source)!r}); "
        "asyncio.run(testing.run_once(sys.argv[1], json.loads(sys.argv[2])))"
    )
    command = [sys.executable, "-c", program, capture.cluster.bootstrap, json.dumps(capture.definition)]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, source.iterdir()))}
    db.sql(MONTHS, "alter table items add flag bool default true")
    for number, name in enumerate("ef", 5):
        await asyncio.to_thread(subprocess.run, command, env=environment, check=True)
        await capture.run("drop table if exists january", f"insert into items values ({number}, 2, '{name}')")
    assert (len(capture.records()), await notices(capture)) == (6, {})
    await capture.run(BIGINT, "delete from items where id = 4")
    assert (names(capture), await notices(capture)) == ("abcef", {})


async def test_keep_asks_for_a_copy_only_if_a_key_or_a_listed_column_of_that_table_changes(capture, db):
    capture.config["on_stale_copy"] = "warn"
    db.sql(
        "create table other (id int primary key, name text, age int); insert into other values (1, 'x', 9)"
    )
    capture.definition["config"]["tables"] = ["items", "other"]
    capture.definition["transform"] = transform = {"type": "keep", "fields": {"items": ["id", "name"]}}
    with pytest.raises(Refused, match="add one for 'other'"):
        await capture.check()
    transform["fields"]["other"] = ["age"]
    await capture.run(fill(1, 1))
    assert (capture.values(), capture.values("other")) == ([{"id": 1, "name": "item 1"}], [{"age": 9}])
    for change in ("rename name to title", "add rank int default 1", "alter rank type text", "drop title"):
        await capture.run(f"alter table other {change}", "update other set age = age + 1")
        assert await notices(capture) == {}
    await capture.run("alter table other alter age type text")
    assert "column age has a new type" in (await notices(capture))["public.other"]


@pytest.mark.parametrize(
    ("form", "column", "place"), [("table", "id", "keys"), ("debezium", "name", "envelopes")]
)
async def test_a_mask_that_would_leave_its_column_readable_is_refused(capture, form, column, place):
    capture.config["format"] = form
    capture.definition["transform"] = {"type": "mask", "fields": [column]}
    with pytest.raises(Refused, match=f"{column} of public.items .* {place}"):
        await capture.run(fill(1, 1))
    assert not capture.records()


@pytest.mark.parametrize(
    ("form", "name"), [("table", "Name"), ("table", "public.items.name"), ("debezium", "after.name")]
)
async def test_a_mask_that_misses_its_column_by_case_or_with_a_path_is_refused(capture, form, name):
    capture.config["format"] = form
    capture.definition["transform"] = {"type": "mask", "fields": [name]}
    with pytest.raises(Refused, match=f"'{name}' hides nothing"):
        await capture.run(fill(1, 1))
    assert not capture.records()
