"""The source gives up on a server that has gone silent, and then continues."""

import asyncio

import pytest

from streamkeep.connect import Unavailable, testing
from streamkeep.connect.connectors.postgres import source
from tests.connectors.postgres.capture import ITEMS, Capture, eventually, fill
from tests.connectors.silent_relay import SilentRelay
from tests.connectors.verifying import differences


@pytest.fixture(autouse=True)
def short_limits(monkeypatch):
    monkeypatch.setattr(source, "SILENCE_LIMIT_S", 1)
    monkeypatch.setattr(source, "HEALTH_INTERVAL_S", 0.2)


async def test_a_server_that_goes_silent_is_given_up(streamkeep_cluster, db):
    capture = Capture(streamkeep_cluster, db)
    await capture.run(ITEMS, fill(1, 1))

    def has_rows(count):
        return lambda: len(streamkeep_cluster.records(f"{capture.name}.public.items")) == count

    async with SilentRelay(db.server.port).listening() as relay:
        capture.config["dsn"] = f"{relay.before(db.url)}?connect_timeout=2"
        async with testing.running(streamkeep_cluster.bootstrap, capture.definition) as run:
            db.sql(fill(2, 2))
            await eventually(has_rows(2))
            relay.is_silent = True
            db.sql(fill(3, 3))
            await run.wait_for("retrying")
            relay.is_silent = False
            await eventually(has_rows(3))


@pytest.mark.parametrize(
    "moment",
    [b"IDENTIFY_SYSTEM", b"CREATE_REPLICATION_SLOT", b"START_REPLICATION", b"EXPORT_SNAPSHOT", b"from pages"],
    ids=["identity", "slot", "stream", "snapshot", "rows"],
)
async def test_a_server_that_goes_silent_during_the_start_or_a_copy_is_given_up(
    streamkeep_cluster, db, moment
):
    capture = Capture(streamkeep_cluster, db)
    db.sql(ITEMS, fill(1, 100))
    async with SilentRelay(db.server.port).listening() as relay:
        relay.silent_after = moment
        capture.config["dsn"] = f"{relay.before(db.url)}?connect_timeout=2"
        async with testing.running(streamkeep_cluster.bootstrap, capture.definition) as run:
            await eventually(lambda: relay.is_silent)
            await run.wait_for("retrying")
            relay.is_silent = False
            await eventually(lambda: len(streamkeep_cluster.records(f"{capture.name}.public.items")) == 100)


@pytest.mark.parametrize(
    ("command", "moment"),
    [(testing.check, b"IDENTIFY_SYSTEM"), (None, b"pg_current_wal_flush_lsn"), (None, b"from pages")],
    ids=["check", "verify-position", "verify-rows"],
)
async def test_a_command_gives_up_on_a_silent_server(streamkeep_cluster, db, command, moment):
    capture = Capture(streamkeep_cluster, db)
    await capture.run(ITEMS, fill(1, 1))
    async with SilentRelay(db.server.port).listening() as relay:
        relay.silent_after = moment
        capture.config["dsn"] = relay.before(db.url)
        with pytest.raises(Unavailable, match="silent"):
            if command:
                await command(streamkeep_cluster.bootstrap, capture.definition)
            else:
                await differences(streamkeep_cluster, capture.definition)


async def test_a_new_slot_and_verify_outwait_the_limit_while_the_server_answers(streamkeep_cluster, db):
    capture = Capture(streamkeep_cluster, db)
    db.sql(ITEMS, fill(1, 1))
    long_waits = (
        "select count(*) from pg_stat_activity where datname = current_database() "
        f"and wait_event_type = 'Lock' and now() - query_start > '{2 * source.SILENCE_LIMIT_S} s'"
    )

    async def held_up_by(statement, work):
        with db.connect() as other, other.transaction():
            other.execute(statement)
            task = asyncio.create_task(work)
            await eventually(lambda: task.done() or db.value(long_waits))
        return await task

    await held_up_by("select pg_current_xact_id()", capture.run())
    assert capture.history() == "r1"
    assert await held_up_by("lock items", differences(streamkeep_cluster, capture.definition)) == {}
