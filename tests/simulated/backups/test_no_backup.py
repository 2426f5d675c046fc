"""A bucket without a backup may still have records, and a restore says how to get them."""

import pytest

from streamkeep.backup import BackupError
from tests.simulated.backups.test_later_uploads import upload
from tests.simulator.backups.world import with_a_bucket


@with_a_bucket
async def test_a_restore_that_finds_no_backup_offers_the_uploads(world):
    await world.create_topic("orders", 1, tier_upload_ms="1s")
    await upload(world, "orders", b"a")
    with pytest.raises(BackupError, match="has no backup") as raised:
        await world.restore()
    assert "uploads of orders" in raised.value.advice and "--topic" in raised.value.advice
    await world.restore(topics=["orders"])
    assert await world.west.values("orders") == [[b"a"]]
