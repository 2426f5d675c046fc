"""The sink gives up on a database that has gone silent, and loses and repeats nothing."""

import asyncio
from contextlib import closing

import pytest

from streamkeep.connect import Unavailable, testing
from tests.connectors.postgres.capture import eventually
from tests.connectors.silent_relay import SilentRelay


@pytest.fixture
def target(db):
    return db


@pytest.fixture
async def relay(delivery, target):
    target.sql("create table items (id int, name text)")
    async with SilentRelay(target.server.port).listening() as started:
        # The relay must be able to read the statements.
        options = "connect_timeout=2" if target.url.startswith("postgres") else "ssl_disabled=true"
        delivery.config |= {
            "url": f"{started.before(target.url)}?{options}",
            "mode": "insert",
            "timeout_s": 1,
        }
        yield started


async def test_a_server_that_never_greets_is_given_up(delivery, relay):
    relay.is_silent = True
    with pytest.raises(Unavailable, match="timeout"):
        await delivery.run((1, {"id": 1}))


@pytest.mark.parametrize("moment", [None, b"second", b"COMMIT"], ids=["idle", "writing", "committing"])
async def test_a_server_that_goes_silent_is_given_up_and_then_gets_each_row_once(delivery, relay, moment):
    await delivery.send((1, {"id": 1, "name": "first"}))
    async with testing.running(delivery.cluster.bootstrap, delivery.definition) as run:
        await eventually(delivery.rows)
        relay.is_silent, relay.silent_after = moment is None, moment
        await delivery.send((2, {"id": 2, "name": "second"}), (3, {"id": 3, "name": "third"}))
        assert "timeout" in (await run.wait_for("retrying")).error
        relay.is_silent = False
        await eventually(lambda: len(delivery.rows()) >= 3)
    assert delivery.rows() == [(1, "first"), (2, "second"), (3, "third")]


@pytest.mark.usefixtures("relay")
async def test_adding_a_column_may_take_longer_than_the_timeout(delivery, target):
    delivery.config["auto_create"] = True
    with closing(target.connect()) as reader, reader.cursor() as cursor:
        cursor.execute("begin")
        cursor.execute("select * from items")  # Its lock makes the ALTER wait.
        asyncio.get_running_loop().call_later(4, cursor.execute, "rollback")
        await delivery.run((1, {"id": 1, "name": "a", "added": 2}))
    assert delivery.rows() == [(1, "a", 2)]


@pytest.mark.parametrize("moment", ["immediate", "deferred"], ids=["writing", "committing"])
@pytest.mark.usefixtures("relay")
async def test_a_postgresql_that_is_at_work_may_take_longer_than_the_timeout(delivery, target, moment):
    target.sql(
        "create function slow() returns trigger language plpgsql "
        "as 'begin perform pg_sleep(2.5); return null; end'",
        f"create constraint trigger slow after insert on items initially {moment} "
        "for each row execute function slow()",
    )
    await delivery.run((1, {"id": 1, "name": "a"}))
    assert delivery.rows() == [(1, "a")]
