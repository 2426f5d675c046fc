"""What is wrong with the database is never blamed on a record."""

import re

import psycopg
import pytest

from streamkeep.connect import Refused, Unavailable, testing
from streamkeep.connect.connectors.sql.engine import translated_errors
from streamkeep.connect.errors import TooSlow
from tests.connectors.postgres.capture import eventually
from tests.connectors.postgres_server import PASSWORD
from tests.connectors.sql.delivery import ITEMS


@pytest.fixture
def target(db):
    db.sql(ITEMS)
    return db


async def test_a_wrong_password_is_refused(delivery, db):
    delivery.config["url"] = db.url_of("postgres", "not-the-password")
    with pytest.raises(Refused, match="password authentication failed"):
        await delivery.run((1, {"name": "a"}))


@pytest.mark.parametrize(
    ("config", "complaint"),
    [
        ({"url": "no url"}, "not a URL"),
        ({"url": "sqlite://"}, "names no file"),
        ({"url": "nosuchdatabase://"}, "driver"),
        ({"table": "absent"}, "auto_create"),
        ({"table": "keyless"}, "no primary key"),
        ({"key": ["absent"]}, "no writable column 'absent'"),
    ],
)
async def test_check_names_a_wrong_setting(delivery, db, config, complaint):
    db.sql("create table keyless (n int)")
    delivery.config.update(config)
    with pytest.raises((Refused, Unavailable), match=complaint):
        await testing.check(delivery.cluster.bootstrap, delivery.definition)


async def test_the_printed_sql_grants_what_is_missing(delivery, db):
    db.sql(f"create user {db.name} password '{PASSWORD}'", "revoke create on schema public from public")
    delivery.config["url"] = db.url_of(db.name)
    await delivery.send((1, {"name": "a"}))
    for right in ("CREATE", "SELECT, INSERT, UPDATE, DELETE"):
        with pytest.raises(Unavailable, match=f"GRANT {right}") as failure:
            await delivery.run()
        db.sql(*re.findall("GRANT .*;", str(failure.value)))
    await delivery.run()
    assert delivery.rows() == [(1, "a", None)]


async def test_a_full_disk_and_a_crash_are_waited_out(delivery, db):
    db.sql(
        "create function fail() returns trigger language plpgsql as 'begin raise disk_full; end'",
        "create trigger fail before insert on items execute function fail()",
    )
    delivery.keep_dead_letters()
    await delivery.send((1, {"name": "a"}))
    async with testing.running(delivery.cluster.bootstrap, delivery.definition) as run:
        assert "disk_full" in (await run.wait_for("retrying")).error
        db.sql("drop trigger fail on items")
        await eventually(delivery.rows)
        db.server.kill()
        await delivery.send((2, {"name": "b"}))
        await run.wait_for("retrying")
        db.server.start()
        await eventually(lambda: len(delivery.rows()) == 2)


async def test_what_only_postgresql_refuses_is_a_dead_letter(delivery, db):
    db.sql(
        "alter table items alter id add generated always as identity, alter name type varchar(3)",
        "alter table items add unique (name) deferrable initially deferred",
    )
    delivery.keep_dead_letters()
    delivery.config["auto_create"] = True
    names = ["a", "a", "\0", "too long", "b"]
    await delivery.run(*enumerate({"name": name} for name in names), (5, {"name": "c", "xmin": 1}))
    assert delivery.rows() == [(0, "a", None), (4, "b", None)]
    assert len(delivery.dead_letters()) == 4


async def test_a_backlog_is_written_in_parts_that_fit_the_statement_timeout(delivery, db):
    db.sql(
        "create function slow() returns trigger language plpgsql as 'begin perform pg_sleep(0.001); "
        "return new; end'",
        "create trigger slow before insert on items for each row execute function slow()",
        f"alter database {db.name} set statement_timeout = '1s'",
    )
    await delivery.run(*((number, {"name": "a"}) for number in range(1_500)))
    assert len(delivery.rows()) == 1_500


def test_a_transaction_timeout_shrinks_batches_although_its_rollback_fails():
    rollback = psycopg.OperationalError("the connection is lost")
    rollback.__context__ = psycopg.errors.lookup("25P04")("transaction timeout")
    with pytest.raises(TooSlow, match="transaction timeout"), translated_errors():
        raise rollback
