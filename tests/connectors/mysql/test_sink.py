"""The whole sink on MySQL and MariaDB, where it also keeps the promises that it makes for other databases."""

import pytest

from streamkeep.connect import Refused, testing
from tests.connectors.postgres.capture import eventually
from tests.connectors.sql import test_kills
from tests.connectors.sql.delivery import ITEMS
from tests.connectors.sql.test_writing import *  # noqa: F403 - pytest runs them with this folder's fixtures


async def test_no_row_is_missing_or_written_twice(streamkeep_cluster, target, monkeypatch):
    await test_kills.test_no_row_is_missing_or_written_twice(streamkeep_cluster, target, monkeypatch)


async def test_a_wrong_password_is_refused(delivery, target):
    delivery.config["url"] = target.url.replace("root@", "root:not-the-password@")
    with pytest.raises(Refused, match="cannot log in"):
        await delivery.run((1, {"name": "a"}))


async def test_a_missing_right_and_a_crash_are_waited_out(delivery, target):
    grant = f"on {target.name}.* to sink"
    target.sql(ITEMS, "create user sink identified by 'secret'", f"grant select, insert, create {grant}")
    delivery.config["url"] = target.url.replace("root@", "sink:secret@")
    delivery.keep_dead_letters()
    await delivery.send((1, {"name": "a"}))
    async with testing.running(delivery.cluster.bootstrap, delivery.definition) as run:
        assert "denied" in (await run.wait_for("retrying")).error
        target.sql(f"grant update, delete {grant}")
        await eventually(delivery.rows)
        target.server.kill()
        await delivery.send((2, {"name": "b"}))
        await run.wait_for("retrying")
        target.server.start()
        await eventually(lambda: len(delivery.rows()) == 2)


async def test_check_warns_of_a_collation_that_merges_keys(delivery, target, caplog):
    target.sql("create table items (id varchar(9) primary key)")
    await testing.check(delivery.cluster.bootstrap, delivery.definition)
    assert "letter case" in caplog.text
