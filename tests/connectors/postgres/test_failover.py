"""A standby takes over. Needs the PostgreSQL 17 or later that `servers.sh` installs."""

import pytest

from streamkeep.connect import Refused
from tests.connectors.postgres.capture import ITEMS, Capture, details_of, eventually, fill
from tests.connectors.postgres_server import NEWEST, PostgresServer
from tests.connectors.silent_relay import SilentRelay

SYNCING = {"sync_replication_slots": "on", "hot_standby_feedback": "on", "wal_receiver_status_interval": "1s"}


@pytest.fixture
def primary():
    with PostgresServer(NEWEST) as server:
        server.main.sql(ITEMS, fill(1, 1))
        yield server


@pytest.fixture
def standby(primary):
    with PostgresServer(NEWEST, standby_of=primary, **SYNCING) as server:
        yield server


@pytest.fixture
def capture(streamkeep_cluster, primary, standby):
    capture = Capture(streamkeep_cluster, primary.main)
    capture.config["dsn"] = primary.main.url.replace("@", f"@127.0.0.1:{standby.port},")
    return capture


def fail_over(capture, primary, standby):
    primary.kill()
    standby.main.sql("select pg_promote()")
    capture.db = standby.main


async def test_the_reader_goes_on_at_the_promoted_standby(capture, primary, standby):
    primary.main.sql("alter system set synchronized_standby_slots = 'standby'", "select pg_reload_conf()")
    async with capture.running() as run:
        await eventually(lambda: details_of(run).get("failover") == "ready", 90)
        await capture.caught_up()
        primary.main.sql(fill(2, 2))
        await capture.caught_up()
        primary.main.sql(fill(3, 3))
        await eventually(lambda: standby.main.value("select max(id) from items") == 3)
        fail_over(capture, primary, standby)
        standby.main.sql(fill(4, 4))
        await capture.caught_up()
    await capture.run(fill(5, 5))
    assert capture.history() == "r1 c2 c3 c4 c5"


async def test_a_promoted_standby_that_lacks_captured_changes_is_noticed(capture, primary, standby):
    async with capture.running() as run:
        await eventually(lambda: "synchronized_standby_slots" in details_of(run).get("failover", ""), 90)
    standby.stop()
    await capture.run(fill(2, 2))
    primary.kill()
    standby.start()
    fail_over(capture, primary, standby)
    with pytest.raises(Refused, match="lagging standby"):
        await capture.run(fill(3, 2000))
    capture.config["on_lost_slot"] = "snapshot"
    await capture.run()
    assert not capture.differences()


async def test_a_standby_that_goes_silent_does_not_hold_up_the_reader(capture, primary, standby):
    await capture.run()
    async with SilentRelay(standby.port).listening() as relay:
        relay.silent_after = b"pg_replication_slots"
        capture.config["dsn"] = primary.main.url.replace(
            f":{primary.port}", f":{primary.port},127.0.0.1:{relay.port}"
        )
        await capture.run(fill(2, 2))
        assert relay.is_silent
    assert capture.history() == "r1 c2"
