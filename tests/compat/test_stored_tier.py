"""The objects and backups that an earlier release wrote to its bucket are read and restored whole."""

import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from streamctl.main import cli
from streamkeep import Admin, Client, Consumer
from streamkeep.backup import Archive, open_bucket, restore_backup
from streamkeep_common.image import MIN_FEATURE_LEVEL
from tests.compat.write_data import unpack
from tests.compat.write_tier import BACKED_UP, COMMITTED_OFFSET, GROUP, LATER, TOPIC
from tests.support.processes.cluster import Cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.process

RELEASES = [archive.parent for archive in Path(__file__).parent.glob("*/tier.tar.xz")]

before_bucket_recovery = pytest.mark.parametrize(
    "bucket",
    [each for each in RELEASES if each.name in ("level-14", "0.2.0")],
    ids=lambda each: each.name,
    indirect=True,
)
"""Selects the releases whose directories do not name their bucket."""


@pytest.fixture(params=RELEASES, ids=lambda release: release.name)
def bucket(request, tmp_path):
    unpack(request.param / "tier.tar.xz", tmp_path)
    return (tmp_path / "bucket").as_uri()


async def values(bootstrap):
    async with Consumer(bootstrap) as consumer:
        await consumer.assign({(TOPIC, 0): "earliest"})
        return [each.value async for each in consumer.records(until=await consumer.end_offsets([(TOPIC, 0)]))]


async def test_a_released_cluster_reads_its_bucket_and_its_disk_as_one_log(bucket, tmp_path):
    async with Cluster(tmp_path) as cluster, Admin(cluster.bootstrap) as admin:
        await admin.enable_tier(bucket, moved=True)
        assert await values(cluster.bootstrap) == BACKED_UP + LATER
        verified = await admin.verify_tier(deep=True)
        assert verified.objects and not verified.faults


async def test_a_released_journal_brings_back_what_a_power_cut_took_from_the_segment(bucket, tmp_path):
    [segment] = [
        each for each in tmp_path.glob(f"broker-1/{TOPIC}-0.*/*.log") if LATER[0] in each.read_bytes()
    ]
    segment.write_bytes(b"")
    async with Cluster(tmp_path) as cluster, Admin(cluster.bootstrap) as admin:
        await admin.enable_tier(bucket, moved=True)
        assert await values(cluster.bootstrap) == BACKED_UP + LATER


@before_bucket_recovery
async def test_a_released_cluster_that_is_recovered_waits_until_it_is_told_where_its_bucket_is(
    bucket, tmp_path
):
    cluster = Cluster(tmp_path)
    recover = ["coordinator", "recover", "--force-new-cluster", "--yes", "--data-dir"]
    said = CliRunner().invoke(cli, [*recover, str(tmp_path / "coordinator-1")])
    assert said.exit_code == 0 and "raises its feature level" in said.stderr, said.stderr
    async with cluster, Admin(cluster.bootstrap) as admin:
        assert (await admin.describe_cluster()).feature_level == MIN_FEATURE_LEVEL
        assert (await admin.describe_tier()).is_held
        await admin.enable_tier(bucket, moved=True)
        assert await values(cluster.bootstrap) == BACKED_UP + LATER


@before_bucket_recovery
@pytest.mark.parametrize("was_tiered", [True, False])
async def test_a_rebuild_from_released_logs_counts_no_record_as_deleted_until_it_is_told(
    bucket, tmp_path, was_tiered
):
    shutil.rmtree(data_dir := tmp_path / "coordinator-1")
    where = "--data-dir", str(data_dir), "--address", "127.0.0.1:1"
    said = CliRunner().invoke(cli, ["coordinator", "rebuild", *where, "--yes", str(tmp_path / "broker-1")])
    assert said.exit_code == 0 and "--set tier=off" in " ".join(said.stderr.split()), said.stderr
    async with Cluster(tmp_path) as cluster, Admin(cluster.bootstrap) as admin:

        async def waits():
            assert [each.state for each in (await admin.describe_tier()).partitions] == ["waiting"]

        async def has(wanted):
            assert await values(cluster.bootstrap) == wanted

        await eventually(waits)
        assert (await admin.list_offsets({(TOPIC, 0): "earliest"}))[TOPIC, 0].offset == 0
        if was_tiered:
            await admin.enable_tier(bucket)
            await has(BACKED_UP + LATER)
        else:
            await admin.alter_topic_settings(TOPIC, set={"tier": "off"})
            await eventually(lambda: has(LATER))


async def test_a_released_backup_is_restored_into_a_new_cluster(bucket, tmp_path):
    (folder := tmp_path / "new").mkdir()
    async with Cluster(folder) as cluster, Client(cluster.bootstrap) as client:
        async with Archive(open_bucket(bucket)) as archive:
            await restore_backup(client, archive)
        assert await values(client) == BACKED_UP
        async with Consumer(client, group=GROUP) as consumer:
            await consumer.assign([(TOPIC, 0)])
            assert (await consumer.committed())[TOPIC, 0].offset == COMMITTED_OFFSET
