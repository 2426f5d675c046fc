"""The task is killed at each await of its first start in turn."""

from contextlib import asynccontextmanager

import pytest

from streamkeep.connect.testing import kill_at_every_await
from tests.connectors.postgres.capture import ITEMS, SLOT, Capture, fill


@pytest.mark.timeout(600)
async def test_each_row_is_copied_once_and_no_slot_is_left_behind(streamkeep_cluster, db):
    db.sql(ITEMS, fill(1, 20))

    @asynccontextmanager
    async def scenario():
        capture = Capture(streamkeep_cluster, db)
        yield capture.definition
        assert capture.history().split() == [f"r{n}" for n in range(1, 21)]
        await capture.delete()
        assert db.sql(SLOT) == []

    kills = await kill_at_every_await(streamkeep_cluster.bootstrap, scenario)
    print(f"killed at {kills} awaits")
    assert kills > 20
