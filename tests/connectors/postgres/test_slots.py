"""Slots that are in use, lost or growing."""

import asyncio
from contextlib import ExitStack, closing, contextmanager

import psycopg
import pytest

from streamkeep import Admin
from streamkeep.connect import Refused
from streamkeep.testing import Cluster
from tests.connectors.postgres.capture import ITEMS, SLOT, Capture, details_of, eventually, fill
from tests.connectors.postgres_server import Database, PostgresServer
from tests.support.mirrors import mirror_once


@contextmanager
def other_reader(db, application):
    slot = db.value(SLOT)
    parameters = {
        "replication": "database",
        "application_name": application,
        "options": "-c wal_sender_timeout=0",
    }
    with closing(psycopg.connect(db.url, **parameters)) as connection:
        command = f"START_REPLICATION SLOT {slot} LOGICAL 0/0 (proto_version '1', publication_names '{slot}')"
        assert connection.pgconn.exec_(command.encode()).status == psycopg.pq.ExecStatus.COPY_BOTH
        yield


def write_wal(db, megabytes):
    db.sql(f"select pg_logical_emit_message(true, '', repeat('x', {megabytes << 20}))")


@pytest.fixture
async def started(capture, db):
    await capture.run(fill(1, 2))
    await eventually(lambda: db.sql(f"{SLOT} and not active"))
    return capture


async def test_a_slot_in_use_is_waited_for(started, db):
    db.sql(fill(3, 3))
    with ExitStack() as stranger:
        stranger.enter_context(other_reader(db, "stranger"))
        async with started.running() as run:
            assert "in use by process" in (await run.wait_for("retrying")).error
            stranger.close()
            await started.caught_up()


async def test_the_session_of_the_previous_task_is_ended(started, db):
    with other_reader(db, db.value(SLOT)):
        await started.run(fill(3, 3))
    assert started.history() == "r1 r2 c3"


async def test_the_slot_of_somebody_else_is_neither_taken_nor_dropped(capture, db):
    capture.config["slot"] = "theirs"
    with pytest.raises(Refused, match="is not this connector's"):
        await capture.run("select pg_create_logical_replication_slot('theirs', 'pgoutput')")
    await capture.delete()
    assert db.value(SLOT) == "theirs"


@pytest.mark.parametrize(
    ("damage", "complaint"),
    [
        ("select pg_drop_replication_slot('{0}')", "does not exist"),
        ("select pg_replication_slot_advance('{0}', pg_current_wal_lsn())", "something else has read"),
        ("drop publication {0}", "publication was dropped"),
    ],
)
async def test_a_lost_slot_stops_the_connector_until_a_new_copy_is_allowed(started, db, damage, complaint):
    db.sql("delete from items where id = 1", damage.format(db.value(SLOT)))
    for _ in range(2):
        with pytest.raises(Refused, match=complaint):
            await started.run()
    started.config["on_lost_slot"] = "snapshot"
    await started.run()
    await started.run(fill(3, 3))
    assert started.history() == "r1 r2 d1 r2 c3"


async def test_another_server_is_noticed(started):
    with PostgresServer() as other:
        other.main.sql(f"create database {started.db.name}")
        namesake = Database(other, started.db.name)
        namesake.sql(ITEMS)
        started.config["dsn"] = namesake.url
        with pytest.raises(Refused, match="a different database"):
            await started.run()


async def test_wal_of_other_databases_is_released_without_a_heartbeat(started, db):
    def is_released():
        db.sql("checkpoint")
        return db.sql(f"{SLOT} and restart_lsn >= '{written}'")

    async with started.running():
        write_wal(db.server.main, 8)
        written = db.value("select pg_current_wal_lsn()")
        await eventually(is_released)
    await started.run(fill(3, 3))
    assert started.history() == "r1 r2 c3"


async def test_a_held_reader_stays_connected_and_confirms_only_what_is_stored(started, db):
    started.config["dsn"] += "?options=-cwal_sender_timeout%3D2s"
    before_commit = db.value(f"{fill(3, 3)} returning pg_current_wal_insert_lsn()")
    outlived = "select 1 from pg_stat_replication where reply_time > backend_start + '2.5s'"

    async def hold(_batch):
        await eventually(lambda: db.sql(outlived))
        return False

    await started.run_watched(hold)
    assert db.sql(f"{SLOT} and confirmed_flush_lsn <= '{before_commit}'")


async def test_a_filling_disk_is_shown_and_the_limit_costs_the_slot_but_no_rows(streamkeep_cluster):
    with PostgresServer(max_slot_wal_keep_size="16MB") as server:
        capture, db = Capture(streamkeep_cluster, server.main), server.main
        await capture.run(ITEMS, fill(1, 2))
        with db.connect() as forgotten:
            forgotten.execute(f"begin; {fill(9, 9)}")
            write_wal(db, 10)
            async with capture.running() as run:
                await eventually(lambda: details_of(run).get("warnings"))
                details = details_of(run)
        assert "more than half" in details["warnings"][0]
        assert details["retained_wal_bytes"] > 10 << 20 > details["safe_wal_bytes"]
        assert details["oldest_transaction_s"] is not None
        write_wal(db, 20)
        with pytest.raises(Refused, match="max_slot_wal_keep_size"):
            await capture.run("delete from items where id = 1", "checkpoint")
        capture.config["on_lost_slot"] = "snapshot"
        await capture.run()
        assert not capture.differences()


async def test_the_server_can_be_restarted_under_a_reader(started, db):
    async with started.running():
        db.sql(fill(3, 3))
        await started.caught_up()
        await asyncio.to_thread(db.server.stop)
        db.server.start()
        db.sql(fill(4, 4))
        await started.caught_up()
    assert started.history() == "r1 r2 c3 c4"


async def test_after_a_failover_of_the_cluster_the_refusal_names_it_and_the_way_on(db):
    with Cluster() as east, Cluster() as west:
        capture = Capture(east, db)
        await capture.run("drop table if exists items", ITEMS, fill(1, 2))
        await mirror_once(east.bootstrap, west.bootstrap)
        await capture.run(fill(3, 3), "delete from items where id = 1")
        async with Admin(west.bootstrap) as admin:
            report = await admin.failover("dr")
        assert any("PostgreSQL" in each for each in report.warnings)
        capture.cluster = west
        with pytest.raises(Refused, match=r"a failover has moved.*connect run FILE on_lost_slot=snapshot"):
            await capture.run(fill(4, 4))
        capture.config["on_lost_slot"] = "snapshot"
        await capture.run()
        assert not capture.differences()
        del capture.config["on_lost_slot"]
        await eventually(lambda: db.sql(f"{SLOT} and not active"))
        db.sql(fill(5, 5))
        db.sql(f"select pg_replication_slot_advance('{db.value(SLOT)}', pg_current_wal_lsn())")
        with pytest.raises(Refused, match="something else has read"):
            await capture.run()
        await capture.delete()
