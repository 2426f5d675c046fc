"""A cluster of several coordinators, or one that was recovered by force, opens whole on today's code.

`write_cluster.py` had the releases write them, and say what they held.
"""

import asyncio
import base64
import json
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from streamctl.main import cli
from streamkeep import Admin
from streamkeep_broker.log.directories.inventory import take_inventory
from streamkeep_common.image import MIN_FEATURE_LEVEL, SnapshotBuilder
from streamkeep_common.image.apply import LOST_EPOCHS, LOST_PRODUCER_IDS
from streamkeep_common.seams.real.disk import RealDisk
from streamkeep_coordinator.metadata.rebuild import rebuild
from streamkeep_proto.v1.metadata_pb2 import HOLD_RECOVERY, MetadataSnapshot
from tests.compat import cluster_program
from tests.compat.mixed_cluster import MixedCluster, Release
from tests.compat.write_data import unpack
from tests.support.waiting import until

HERE = Path(__file__).parent
STORED = [
    f"{each.parent.name}/{each.stem}"
    for pattern in ("*/cluster.json", "*/recovered.json")
    for each in sorted(HERE.glob(pattern))
]
NEW_NAMES = {
    "__consumer_offsets": "consumer_offsets.renamed-2",
    "__transaction_state": "transaction_state.renamed",
}


def unpacked(stored, folder):
    """Put the data directories into the folder, and return what their release said of them."""
    unpack(HERE / f"{stored}.tar.xz", folder)
    return json.loads((HERE / f"{stored}.json").read_text())


def image_of(replay):
    builder = SnapshotBuilder()
    builder.add(MetadataSnapshot.FromString(base64.b64decode(replay["snapshot"])).records)
    return builder.finish(replay["numbers"]["index"])


def todays_servers(folder, told):
    cluster = MixedCluster(folder, stored_addresses=told["addresses"])
    del cluster.coordinators[len(told["addresses"]) :]
    for broker in cluster.brokers:
        broker.flags["journal-bytes"] = "1MiB"
    return cluster


async def check_contents(cluster, told):
    before = told["contents"]
    records = {NEW_NAMES.get(topic, topic): each for topic, each in before["records"].items()}
    found = await cluster_program.read(cluster.bootstrap, {group for group, *_ in before["offsets"]})
    assert found == before | {"level": MIN_FEATURE_LEVEL, "records": records}


@pytest.mark.parametrize("stored", STORED)
def test_a_log_replays_to_the_image_that_its_release_had(stored, tmp_path):
    for name, then in unpacked(stored, tmp_path)["images"].items():
        image = cluster_program.replayed(tmp_path / name)
        assert cluster_program.numbers(image) == then["numbers"]
        assert replace(image, terms=()) == replace(image_of(then), terms=())
        if stored.endswith("recovered"):
            assert image.next_producer_id > LOST_PRODUCER_IDS
            assert all(each.leader_epoch > LOST_EPOCHS for each in image.topic("orders").partitions)


@pytest.mark.process
@pytest.mark.parametrize("stored", STORED)
async def test_all_records_offsets_users_and_acls_are_there(stored, tmp_path):
    told = unpacked(stored, tmp_path)
    async with todays_servers(tmp_path, told) as cluster:
        await cluster.start(cluster.servers)
        await check_contents(cluster, told)
        await cluster_program.produce(cluster.bootstrap)
        async with Admin(cluster.bootstrap) as admin:  # The reserved names are free for their real use.
            (await admin.alter_group_offsets("new", {("orders", 0): 1})).values_or_raise()
    then = image_of(told["images"]["coordinator-1"])
    now = cluster_program.replayed(tmp_path / "coordinator-1")
    assert now.access == then.access, "the passwords are the same too"
    assert now.next_producer_id > then.next_producer_id


@pytest.mark.process
@pytest.mark.parametrize("moment", ["raising it to", "raised the feature level"], ids=["waiting", "raised"])
@pytest.mark.parametrize("release", ["0.1.0", "0.4.0", "0.7.0"])
async def test_killing_the_active_coordinator_during_the_first_start_loses_nothing(release, moment, tmp_path):
    told = unpacked(f"{release}/cluster", tmp_path)
    async with todays_servers(tmp_path, told) as cluster:

        async def kill_and_restart():
            await until(lambda: cluster.who_logged(moment))
            victims = cluster.who_logged(moment)
            await cluster.kill(victims)
            await cluster.start(victims)

        await cluster.start(cluster.coordinators)
        await asyncio.gather(cluster.start(cluster.brokers), kill_and_restart())
        await check_contents(cluster, told)


@pytest.mark.process
async def test_the_last_release_replays_an_upgrade_that_renamed_topics(tmp_path):
    """A cluster can go back to it, as long as it stays at the minimum level."""
    told = unpacked("0.1.0/cluster", tmp_path)
    async with todays_servers(tmp_path, told) as cluster:
        await cluster.start(cluster.coordinators)
        await until(lambda: cluster.who_logged("raised the feature level"))
        (active,) = cluster.who_logged("renaming topic __consumer_offsets to consumer_offsets.renamed-2")
    released = image_of(await Release("0.8.0", tmp_path).run("replay", tmp_path / active.name))
    assert replace(released, terms=()) == replace(cluster_program.replayed(tmp_path / active.name), terms=())
    assert set(NEW_NAMES.values()) <= set(released.topic_ids)


@pytest.mark.process
async def test_a_rebuild_does_not_take_a_renamed_topic_for_the_internal_one(tmp_path):
    told = unpacked("0.1.0/cluster", tmp_path)
    async with todays_servers(tmp_path, told) as cluster:
        await cluster.start(cluster.servers)
        await check_contents(cluster, told)
    rebuilt = rebuild([take_inventory(RealDisk(), tmp_path / each.name) for each in cluster.brokers])
    names = {NEW_NAMES.get(topic, topic) for topic in told["contents"]["records"]}
    assert {each.name for each in rebuilt.topics if not each.is_internal} == names
    assert rebuilt.signs_of_omission == []


@pytest.mark.process
@pytest.mark.parametrize("release", ["0.1.0", "0.7.0"])
async def test_recovering_an_old_log_awaits_the_longest_replica_and_holds_deletion(release, tmp_path):
    told = unpacked(f"{release}/cluster", tmp_path)
    recover = ["coordinator", "recover", "--force-new-cluster", "--yes", "--data-dir"]
    said = CliRunner().invoke(cli, [*recover, str(tmp_path / "coordinator-1")])
    assert said.exit_code == 0 and "raises its feature level" in said.stderr, said.stderr
    assert ("transaction_state.renamed" in said.stderr) == (release == "0.1.0")
    image = cluster_program.replayed(tmp_path / "coordinator-1")
    for topic in (each for each in image.topics.values() if not each.internal):
        assert topic.hold.cause == HOLD_RECOVERY
        for each in topic.partitions:
            assert (each.leader, each.last_members) == (0, each.replicas)
            assert each.leader_epoch > LOST_EPOCHS
    async with todays_servers(tmp_path, told | {"addresses": told["addresses"][:1]}) as cluster:
        await cluster.start(cluster.servers)
        await check_contents(cluster, told)
