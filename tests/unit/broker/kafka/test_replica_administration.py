"""Replica assignments, reassignments, elections and the quorum through the Kafka protocol."""

from streamkeep_broker.kafka.wire import quorum, replicas, topics
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.metadata import METADATA, MetadataRequest, MetadataRequestTopic
from tests.support.kafka.batches import fetch, kafka_batch, produce, rows_by_offset
from tests.support.kafka.simulated import run_kafka_world


def three_brokers(test):
    return lambda: run_kafka_world(lambda world: test(world, world.connect()), brokers=3)


async def create(client, assignments, name="t", **fields):
    listed = [
        topics.CreatableReplicaAssignment(partition_index=number, broker_ids=brokers)
        for number, brokers in assignments.items()
    ]
    request = topics.CreateTopicsRequest(
        topics=[topics.CreatableTopic(name=name, assignments=listed, **fields)]
    )
    return (await client.call(topics.CREATE_TOPICS, request)).topics[0].error_code


async def grow(client, count, *assignments):
    listed = [topics.CreatePartitionsAssignment(broker_ids=each) for each in assignments]
    topic = topics.CreatePartitionsTopic(name="t", count=count, assignments=listed)
    response = await client.call(topics.CREATE_PARTITIONS, topics.CreatePartitionsRequest(topics=[topic]))
    return response.results[0].error_code


async def layout(client):
    (topic,) = (await client.call(METADATA, MetadataRequest(topics=[MetadataRequestTopic(name="t")]))).topics
    return [(each.leader_id, each.replica_nodes) for each in topic.partitions]


async def reassign(client, targets, **fields):
    listed = [replicas.ReassignablePartition(partition_index=at, replicas=to) for at, to in targets.items()]
    request = replicas.AlterPartitionReassignmentsRequest(
        topics=[replicas.ReassignableTopic(name="t", partitions=listed)], **fields
    )
    response = await client.call(replicas.ALTER_PARTITION_REASSIGNMENTS, request)
    return response.error_code or [each.error_code for each in response.responses[0].partitions]


async def ongoing(client):
    request = replicas.ListPartitionReassignmentsRequest()
    response = await client.call(replicas.LIST_PARTITION_REASSIGNMENTS, request)
    listed = (each for topic in response.topics for each in topic.partitions)
    return response.error_code or [(each.adding_replicas, each.removing_replicas) for each in listed]


async def elect(client, partitions, kind=replicas.PREFERRED_ELECTION):
    listed = None if partitions is None else [replicas.ElectableTopic(topic="t", partitions=partitions)]
    request = replicas.ElectLeadersRequest(election_type=kind, topic_partitions=listed)
    response = await client.call(replicas.ELECT_LEADERS, request)
    assert not response.error_code
    results = response.replica_election_results
    return {each.partition_id: each.error_code for topic in results for each in topic.partition_result}


@three_brokers
async def test_new_partitions_get_the_assigned_replicas_or_are_refused(world, client):
    for wrong in ({1: [1]}, {0: []}, {0: [1, 1]}, {0: [9]}, {0: [1], 1: [1, 2]}):
        assert await create(client, wrong) == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert await create(client, {0: [1]}, num_partitions=1) == ErrorCode.INVALID_REQUEST
    assert not await create(client, {1: [1, 3], 0: [3, 2]})
    for wrong in ([[1]], [[1, 2], [2, 1]]):
        assert await grow(client, 3, *wrong) == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    world.brokers[2].cut_power()
    await world.sleep(15)

    assert await create(client, {0: [2]}, "down") == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert not await grow(client, 3, [2, 3])
    assert await layout(client) == [(3, [3, 2]), (1, [1, 3]), (3, [2, 3])]


@three_brokers
async def test_a_reassignment_changes_the_replication_factor_and_keeps_the_records(world, client):
    await create(client, {0: [1], 1: [1]})
    await world.sleep(1)
    await produce(client, "t", kafka_batch([b"kept"]))
    forbidden = await reassign(client, {0: [2, 3]}, allow_replication_factor_change=False)
    assert forbidden == [ErrorCode.INVALID_REPLICATION_FACTOR]
    assert await reassign(client, {0: [2, 3], 1: [9], -1: [1]}) == [
        ErrorCode.NONE,
        ErrorCode.INVALID_REPLICA_ASSIGNMENT,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ]
    await world.sleep(5)

    (leader, moved), unchanged = await layout(client)
    assert (await ongoing(client), moved, unchanged) == ([], [2, 3], (1, [1]))
    assert rows_by_offset((await fetch(world.connect(leader), "t")).records)[0].value == b"kept"


@three_brokers
async def test_a_reassignment_in_progress_is_listed_replaced_and_cancelled(world, client):
    await create(client, {0: [1]})
    for other in ("broker-2", "broker-3"):
        world.fabric.cut_both("broker-1", other)

    assert (await reassign(client, {0: [2]}), await ongoing(world.connect(3))) == ([0], [([2], [1])])
    assert await reassign(client, {0: [9]}) == [ErrorCode.INVALID_REPLICA_ASSIGNMENT]
    assert await ongoing(client) == [([2], [1])]
    assert (await reassign(client, {0: [3]}), await ongoing(client)) == ([0], [([3], [1])])
    assert (await reassign(client, {0: None}), await layout(client)) == ([0], [(1, [1])])
    assert await reassign(client, {0: None}) == [ErrorCode.NO_REASSIGNMENT_IN_PROGRESS]


@three_brokers
async def test_a_broker_that_is_cut_off_does_not_claim_that_nothing_is_being_moved(world, client):
    await ongoing(client)
    for number in world.coordinators:
        world.fabric.cut_both("broker-1", f"coordinator-{number}")

    assert await ongoing(client) == ErrorCode.REQUEST_TIMED_OUT


@three_brokers
async def test_preferred_leaders_are_elected_where_that_is_needed_and_possible(world, client):
    await create(client, {0: [1, 2], 1: [1, 2], 2: [3, 1], 3: [3, 1]})
    assert await reassign(client, {3: [3]}) == [0]
    world.brokers[3].cut_power()
    await world.sleep(15)
    assert await reassign(client, {0: [2, 1]}) == [0]

    unavailable = dict.fromkeys((2, 3), ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE)
    assert await elect(client, None) == {0: ErrorCode.NONE, **unavailable}
    assert (await layout(client))[0] == (2, [2, 1])
    assert await elect(client, [0, 9]) == {
        0: ErrorCode.ELECTION_NOT_NEEDED,
        9: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
    assert await elect(client, None, replicas.UNCLEAN_ELECTION) == {
        3: ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE
    }


def test_the_quorum_is_described_as_the_metadata_partition():
    async def story(world):
        asked = [quorum.QuorumPartition(partition_index=number) for number in (0, 1)]
        topic = quorum.QuorumTopic(topic_name=quorum.METADATA_TOPIC, partitions=asked)
        return await world.connect().call(
            quorum.DESCRIBE_QUORUM, quorum.DescribeQuorumRequest(topics=[topic])
        )

    response = run_kafka_world(story, coordinators=3)

    found, missing = response.topics[0].partitions
    voters = {each.replica_id: each.log_end_offset for each in found.current_voters}
    assert list(voters) == [each.node_id for each in response.nodes] == [1, 2, 3]
    assert voters[found.leader_id] >= found.high_watermark > 0
    assert missing.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
