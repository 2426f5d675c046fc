"""Older metadata is raised to the minimum feature level, but never while an older server is running."""

import pytest

from streamkeep_common.errors import UnavailableError, UnsupportedFeatureError, from_proto
from streamkeep_common.methods import EXCHANGE, SESSION
from streamkeep_common.minimum_level import MIN_FEATURE_LEVEL, UPGRADE_STEP
from streamkeep_coordinator.storage.directory import DataDirectory
from streamkeep_coordinator.storage.storage import Storage
from streamkeep_proto.v1.coordinator_pb2 import RegisterBroker, SessionRequest
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry, MetadataRecord, QuorumRecord
from streamkeep_proto.v1.raft_pb2 import RaftEntry, RaftEnvelope, RaftHello
from tests.simulator.simulation import run_simulation
from tests.support.metadata_records import feature_level
from tests.unit.coordinator.quorum.trio import Quorum, address

CLUSTER_ID = "c" * 22
TOPIC_ID = b"t" * 16
OLD_LEVEL = 3
TIMEOUT_S = 3.0
"""The default session timeout."""


def write_logs(quorum, level, topic):
    """Give the coordinators the directories of a cluster at that level, with a topic. Returns the quorum."""
    members, directories = QuorumRecord(cluster_epoch=1), []
    for node in quorum.nodes.values():
        directory = DataDirectory(node.disk, node.settings.data_dir, node.simulation.rng(f"id-{node.id}"))
        own = {"coordinator_id": node.id, "directory_id": directory.open(node.id).directory_id}
        members.members.add(**own, address=address(node.id), voter=True, max_feature_level=level)
        directories.append(directory)
    records = [
        MetadataRecord(cluster={"cluster_id": CLUSTER_ID}),
        feature_level(level),
        MetadataRecord(topic={"topic_id": TOPIC_ID, "name": topic}),
        MetadataRecord(setting={"topic_id": TOPIC_ID, "name": "retention_ms", "value": "-1"}),
        *([MetadataRecord(quorum=members)] if level > 1 else []),
    ]
    data = MetadataEntry(index=1, term=1, records=records).SerializeToString()
    entry = RaftEntry(index=1, term=1, data=data, quorum=members if level > 1 else None)
    for node, directory in zip(quorum.nodes.values(), directories, strict=True):
        storage = Storage(node.disk, node.settings.data_dir)
        storage.recover()
        directory.format(CLUSTER_ID, 1)
        storage.write(hard_state=(1, 1, 0), entries=[entry])
        directory.close()
    return members


def on_old_data(scenario, *, level=OLD_LEVEL, topic="orders", count=3, seed=1):
    async def run(simulation):
        quorum = Quorum(simulation, count)
        quorum.members = write_logs(quorum, level, topic).members
        await scenario(quorum)
        assert not [node.failures for node in quorum.nodes.values() if node.failures]

    run_simulation(seed, run)


def images(quorum):
    return [node.coordinator._images.committed for node in quorum.nodes.values() if node.is_running]


async def until_raised(quorum):
    async def is_raised():
        return {each.feature_level for each in images(quorum)} == {MIN_FEATURE_LEVEL}

    await quorum.until(is_raised)


async def refusal(quorum, method, first_message):
    channel = quorum.client.network.dial(address(await quorum.active()))
    try:
        stream = channel.open(method)
        await stream.send(first_message)
        return from_proto((await stream.receive()).error)
    finally:
        await channel.close()


async def broker_calls(quorum, *, lowest=OLD_LEVEL, highest=26, cluster_id=CLUSTER_ID):
    register = RegisterBroker(
        broker_id=7, cluster_id=cluster_id, min_feature_level=lowest, max_feature_level=highest
    )
    return await refusal(quorum, SESSION, SessionRequest(register=register))


async def coordinator_calls(quorum):
    receiver, sender = quorum.members[await quorum.active() - 1], quorum.members[2]
    hello = RaftHello(
        cluster_id=CLUSTER_ID,
        cluster_epoch=1,
        coordinator_id=sender.coordinator_id,
        directory_id=sender.directory_id,
        to_coordinator_id=receiver.coordinator_id,
        to_directory_id=receiver.directory_id,
        min_feature_level=OLD_LEVEL,
        max_feature_level=26,
    )
    return await refusal(quorum, EXCHANGE, RaftEnvelope(hello=hello))


async def start_two(quorum):
    for number in (1, 2):
        await quorum.nodes[number].start()


def test_a_coordinator_alone_at_level_1_does_not_start():
    async def scenario(quorum):
        with pytest.raises(UnsupportedFeatureError, match=r"level 1, .*`streamctl cluster upgrade`"):
            await quorum.start()

    on_old_data(scenario, level=1, count=1)


@pytest.mark.parametrize("level", [2, OLD_LEVEL, MIN_FEATURE_LEVEL - 1])
def test_nothing_is_served_until_the_level_has_been_raised(level):
    async def scenario(quorum):
        await quorum.start()
        active = await quorum.active()
        for response in (await quorum.create("new"), await quorum.list_topics(at=active % 3 + 1)):
            assert isinstance(from_proto(response.error), UnavailableError)
        await until_raised(quorum)
        assert [each.name for each in (await quorum.list_topics(at=active)).topics] == ["orders"]

    on_old_data(scenario, level=level)


@pytest.mark.parametrize(
    ("calls", "error"), [(broker_calls, UnavailableError), (coordinator_calls, UnsupportedFeatureError)]
)
def test_an_older_server_that_keeps_calling_keeps_the_log_as_it_was(calls, error):
    async def scenario(quorum):
        await start_two(quorum)
        for _ in range(10):
            refused = await calls(quorum)
            assert isinstance(refused, error) and UPGRADE_STEP in str(refused)
            await quorum.client.clock.sleep(TIMEOUT_S - 0.1)
        # The second entry is the one with which every term begins.
        assert {(each.feature_level, each.index) for each in images(quorum)} == {(OLD_LEVEL, 2)}
        await until_raised(quorum)
        refused = await calls(quorum)
        assert isinstance(refused, UnsupportedFeatureError) and UPGRADE_STEP in str(refused)

    on_old_data(scenario)


@pytest.mark.parametrize(
    ("broker", "topic", "is_raised"),
    [
        ({"cluster_id": "o" * 22}, "orders", True),
        ({"highest": MIN_FEATURE_LEVEL}, "orders", True),
        ({"highest": MIN_FEATURE_LEVEL}, "__consumer_offsets", False),
        ({"lowest": MIN_FEATURE_LEVEL, "highest": MIN_FEATURE_LEVEL}, "__consumer_offsets", True),
    ],
    ids=["another cluster's", "0.8.0", "0.8.0 before a renaming", "today's before a renaming"],
)
def test_only_brokers_that_the_upgrade_would_harm_hold_it_back(broker, topic, is_raised):
    async def scenario(quorum):
        await quorum.start()
        for _ in range(6):
            await broker_calls(quorum, **broker)
            await quorum.client.clock.sleep(TIMEOUT_S / 2)
        assert {each.feature_level for each in images(quorum)} == {
            MIN_FEATURE_LEVEL if is_raised else OLD_LEVEL
        }

    on_old_data(scenario, topic=topic)


def test_a_new_active_coordinator_waits_for_the_whole_time_again():
    async def scenario(quorum):
        await quorum.start()
        first = await quorum.active()
        await quorum.client.clock.sleep(TIMEOUT_S - 0.5)
        await quorum.transfer(first % 3 + 1)
        await quorum.active(besides=first)
        await quorum.client.clock.sleep(TIMEOUT_S - 0.5)
        assert {each.feature_level for each in images(quorum)} == {OLD_LEVEL}
        await until_raised(quorum)

    on_old_data(scenario)


@pytest.mark.parametrize("victims", ["the active one", "all"])
@pytest.mark.parametrize("steps", [0, 1, 2, 4, 8, 16, 32])
def test_a_power_cut_while_the_raise_is_committed_renames_a_topic_exactly_once(steps, victims):
    async def scenario(quorum):
        await quorum.start()
        active = quorum.nodes[await quorum.active()]
        await quorum.client.clock.sleep(TIMEOUT_S - 0.1)
        while active.coordinator._images.proposed.feature_level == OLD_LEVEL:
            await quorum.client.clock.sleep(0.0002)
        await quorum.client.clock.sleep(steps * 0.0005)
        killed = list(quorum.nodes.values()) if victims == "all" else [active]
        for node in killed:
            node.kill(power_cut=True)
        for node in killed:
            await node.start()
        await until_raised(quorum)
        for image in images(quorum):
            (topic,) = image.topics.values()
            assert (topic.topic_id, topic.name) == (TOPIC_ID, "consumer_offsets.renamed")
            assert topic.overrides == {"retention_ms": "-1"}

    on_old_data(scenario, topic="__consumer_offsets", seed=steps)
