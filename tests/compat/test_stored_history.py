"""A cluster that an earlier release restored keeps its predecessor, and its backups their users."""

from pathlib import Path

import pytest

from streamkeep import Admin, Client, Consumer
from streamkeep.backup import Archive, BackupError, create_backup, open_bucket, restore_backup
from tests.compat import write_history as written
from tests.compat.write_data import unpack
from tests.support.processes.cluster import Cluster

pytestmark = pytest.mark.process

RELEASES = [archive.parent for archive in Path(__file__).parent.glob("*/history.tar.xz")]


@pytest.fixture(params=RELEASES, ids=lambda release: release.name)
def bucket(request, tmp_path):
    unpack(request.param / "history.tar.xz", tmp_path)
    return (tmp_path / "bucket").as_uri()


async def test_a_released_successor_continues_the_history_of_backups(bucket, tmp_path):
    async with Cluster(tmp_path) as cluster, Client(cluster.bootstrap) as client, Admin(client) as admin:
        status = await admin.describe_tier()
        assert (status.backup_interval_ms, status.last_attempt) == (written.BACKUP_INTERVAL_MS, "whole")
        await admin.enable_tier(bucket, moved=True)
        backup = await create_backup(client, users=True)
    (lost,) = {each.name for each in (tmp_path / "bucket").iterdir()} - {status.folder}
    assert backup.predecessor == lost


async def test_the_newest_backup_of_a_released_history_brings_back_records_users_and_defaults(
    bucket, tmp_path
):
    (folder := tmp_path / "new").mkdir()
    async with Cluster(folder) as cluster, Client(cluster.bootstrap) as client, Admin(client) as admin:
        async with Archive(open_bucket(bucket)) as archive:
            with pytest.raises(BackupError, match="only a rehearsal"):  # It was restored only just before.
                await restore_backup(client, archive)
            newest = await archive.find(topics=())
        async with Archive(open_bucket(newest.url)) as archive:
            report = await restore_backup(client, archive)
        assert report.defaults == {name: str(value) for name, value in written.DEFAULTS.items()}
        assert [each.name for each in (await admin.export_users()).users] == [written.USER]
        async with Consumer(client) as consumer:
            await consumer.assign({(written.TOPIC, 0): "earliest"})
            ends = await consumer.end_offsets([(written.TOPIC, 0)])
            values = [each.value async for each in consumer.records(until=ends)]
    assert values == [written.BEFORE_THE_LOSS, written.AFTER_THE_RESTORE]
