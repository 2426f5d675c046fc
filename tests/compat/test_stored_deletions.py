"""A deletion that an earlier release began is finished, and its deleted topics can be restored whole."""

from pathlib import Path

import pytest

from streamkeep import Admin, Client
from streamkeep.backup import Archive, open_bucket, restore_backup
from tests.compat.test_stored_state import read
from tests.compat.write_data import unpack
from tests.compat.write_deletions import CLOSED, DELETED, LAST_RECORDS, TRANSACTIONAL_ID
from tests.support.processes.cluster import Cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.process

RELEASES = [archive.parent for archive in Path(__file__).parent.glob("*/deletions.tar.xz")]


@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.name)
async def test_a_released_deletion_ends_with_every_record_in_the_bucket(release, tmp_path):
    unpack(release / "deletions.tar.xz", tmp_path)
    bucket = (tmp_path / "bucket").as_uri()
    async with Cluster(tmp_path) as cluster, Client(cluster.bootstrap) as client, Admin(client) as admin:

        async def is_removed():
            assert CLOSED not in [each.name for each in await admin.describe_topics()]

        assert (await admin.describe_topic(CLOSED)).closed_at_ms
        await admin.enable_tier(bucket, moved=True)
        await admin.abort_transaction(TRANSACTIONAL_ID)
        await eventually(is_removed)
        for topic in (DELETED, CLOSED):
            async with Archive(open_bucket(bucket)) as archive:
                await restore_backup(client, archive, topics=[topic])
            assert sorted(each.value for each in await read(client, topic)) == LAST_RECORDS
