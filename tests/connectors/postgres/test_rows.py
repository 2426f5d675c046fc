"""What inserts, updates, deletes and schema changes look like in the topics."""

import asyncio
import json

import pytest

from streamkeep import Admin
from streamkeep.connect.connectors.postgres.replication import assembler
from tests.connectors.postgres.capture import Capture, eventually, fill

TOASTED = "alter table items add body text, alter body set storage external"
BODY = "x" * 5000


@pytest.mark.parametrize("identity", ["default", "full"])
async def test_a_topic_has_the_rows_and_then_each_change_once(capture, identity):
    await capture.run(f"alter table items replica identity {identity}", fill(1, 2))
    await capture.run(
        fill(3, 3), "update items set name = null where id = 1", f"begin; {fill(4, 4)}; rollback"
    )
    await capture.run("delete from items where id = 2", "update items set id = 9 where id = 3")
    assert capture.history() == "r1 r2 c3 u1 d2 d3 c9"
    assert not capture.differences()


async def test_records_name_their_transaction_in_a_compacted_topic(capture, db):
    await capture.run()
    [(xid, began_ms)] = db.sql(
        f"{fill(1, 1)} returning txid_current(), floor(extract(epoch from now()) * 1000)"
    )
    await capture.run()
    [record] = capture.records()
    headers = dict(record.headers)
    assert (int(headers["xid"]), headers["snapshot"]) == (xid, b"false")
    assert began_ms <= record.timestamp_ms == int(headers["committed_ms"]) < began_ms + 60_000
    async with Admin(capture.cluster.bootstrap) as admin:
        assert (await admin.describe_topic_settings(record.topic))["cleanup_policy"].value == "compact"


@pytest.mark.parametrize(
    ("change", "key"),
    [
        ("add primary key (name) include (id)", b"item 1"),
        ("add primary key (name, id)", b'{"id":1,"name":"item 1"}'),
        (
            "alter name set not null, add constraint u unique (name); "
            "alter table items replica identity using index u",
            b"item 1",
        ),
    ],
)
async def test_snapshot_and_stream_agree_on_the_key(capture, change, key):
    await capture.run(f"alter table items drop constraint items_pkey, {change}", fill(1, 1))
    await capture.run("delete from items")
    assert [record.key for record in capture.records()] == [key, key]


@pytest.mark.parametrize("identity", ["default", "full"])
async def test_an_unchanged_toast_value_is_in_the_record(capture, identity):
    await capture.run(
        f"{TOASTED}, replica identity {identity}",
        f"insert into items select n, '', '{BODY}' || n from generate_series(1, 150) n",
    )
    await capture.run("update items set id = 0 where id = 1", "update items set name = 'new'")
    assert all(value["body"].startswith(BODY) for value in capture.values() if value)
    assert not capture.differences()


async def test_the_toast_value_of_a_row_that_is_gone_is_left_out_and_not_null(capture):
    await capture.run(TOASTED, f"insert into items values (1, '', '{BODY}')")
    await capture.run("update items set name = 'new'", "delete from items")
    assert capture.values()[1:] == [{"id": 1, "name": "new"}, None]


async def test_a_toast_value_is_not_read_before_its_transaction_is_visible(capture, db):
    await capture.run(TOASTED, f"insert into items values (1, '', 'old{BODY}')")
    db.sql("alter system set synchronous_standby_names = 'absent'", "select pg_reload_conf()", "checkpoint")
    change = f"update items set body = 'new{BODY}'; update items set name = 'new'"
    async with capture.running():
        commit = asyncio.create_task(asyncio.to_thread(db.sql, change))
        try:
            await eventually(
                lambda: db.sql("select 1 from pg_stat_activity where query ~ '^select transactionid'")
            )
        finally:
            db.sql("alter system reset synchronous_standby_names", "select pg_reload_conf()")
        await commit
        await capture.caught_up()


async def test_each_record_has_the_columns_of_its_time(capture):
    capture.config["on_stale_copy"] = "warn"
    await capture.run("alter table items add twice int generated always as (id * 2) stored", fill(1, 1))
    await capture.run(
        "alter table items add price int default 5; insert into items values (2)",
        "alter table items alter price type numeric(5, 2), drop name; insert into items values (3)",
        "alter table items rename price to cost; insert into items values (4)",
    )
    assert capture.values() == [
        {"id": 1, "name": "item 1"},
        {"id": 2, "name": None, "price": 5},
        {"id": 3, "price": "5.00"},
        {"id": 4, "cost": "5.00"},
    ]


async def test_partitions_are_one_table_and_heirs_are_not(capture):
    capture.config["tables"].append("parts")
    await capture.run(
        "create table parts (id int primary key, name text) partition by range (id)",
        "create table low partition of parts for values from (0) to (10); insert into parts values (1)",
        "create table heir () inherits (items); insert into heir values (1)",
    )
    await capture.run(
        "create table high partition of parts default", "update parts set id = 20", "delete from heir"
    )
    assert (capture.history("parts"), capture.history()) == ("r1 d1 c20", "")


async def test_names_and_keys_are_never_taken_for_sql(capture):
    table, key = '"Größe ""%s""; $1"', '"k\'%s"'
    capture.config["tables"] = [table]
    capture.db.sql(
        f"create table {table} ({key} text primary key, n int, given text)",
        f"alter table {table} alter given set storage external",
        rf"insert into {table} select '''\%s$1' || n, 0, '{BODY}' from generate_series(1, 30) n",
    )
    await capture.run_one_batch()
    await capture.run(f"update {table} set n = 1")
    values = capture.values("Gr__e___s____1-5f61eee8")
    assert [value["given"] for value in values if value["n"] == 1] == [BODY] * 30


async def test_a_large_transaction_resumes_within_changes_that_share_an_lsn(capture, db, monkeypatch):
    monkeypatch.setattr(assembler, "MAX_TRANSACTION_BYTES", 10_000)
    await capture.run()
    with db.connect() as connection, connection.cursor().copy("copy items from stdin") as copy:
        copy.write("".join(f"{n}\t{'x' * 200}\n" for n in range(3000)))
    await capture.run_one_batch()
    assert 0 < len(capture.records()) < 3000
    await capture.run()
    assert capture.history().split() == [f"c{n}" for n in range(3000)]


async def test_a_transaction_is_stored_whole(capture, db):
    await capture.run()
    db.sql(fill(1, 7000))
    await capture.run_one_batch()
    assert len(capture.records()) == 7000


async def test_debezium_envelope(capture, db):
    capture.config["format"] = "debezium"
    await capture.run("alter table items replica identity full", fill(1, 2))
    await capture.run(
        "update items set name = 'new' where id = 1", "delete from items where id = 1", "truncate items"
    )
    old, new = {"id": 1, "name": "item 1"}, {"id": 1, "name": "new"}
    assert [each and (each["op"], each["before"], each["after"]) for each in capture.values()] == [
        ("r", None, old),
        ("r", None, {"id": 2, "name": "item 2"}),
        ("u", old, new),
        ("d", new, None),
        None,
        ("d", {"id": 2}, None),
        None,
    ]
    assert json.loads(capture.records()[0].key) == {"id": 1}
    assert (
        capture.values()[0]["source"].items() >= {"db": db.name, "table": "items", "snapshot": "true"}.items()
    )


@pytest.mark.parametrize("encoding", ["LATIN1", "SQL_ASCII"])
async def test_text_is_utf8_in_any_database(streamkeep_cluster, postgres, encoding):
    capture = Capture(streamkeep_cluster, postgres.create_database(f"template template0 encoding {encoding}"))
    await capture.run("create table items (größe text primary key)", "insert into items values ('ä')")
    await capture.run("insert into items values ('ö')")
    await capture.delete()
    assert capture.values() == [{"größe": "ä"}, {"größe": "ö"}]
