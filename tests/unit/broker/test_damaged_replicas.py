"""Replicas that are found damaged: they are put aside and copied anew, and no damage is led."""

from __future__ import annotations

from unittest import mock

from streamkeep.consumer.partition_reader import PartitionReader
from streamkeep.topic_partition import TopicPartition
from streamkeep_broker.log.partition_log import Key, PartitionLog
from streamkeep_broker.log.segment import recent_frames
from streamkeep_common.errors import CorruptDataError, StorageFailedError
from streamkeep_common.image import apply
from streamkeep_common.methods import HASH_REPLICAS
from streamkeep_common.records import FRAME_HEADER_BYTES
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord, TopicRemovedRecord
from streamkeep_proto.v1.replication_pb2 import HashReplica, HashReplicasRequest
from tests.support.broker.clients import MIB, Fetcher
from tests.unit.broker.cluster import BROKERS, COORDINATOR, TOPIC, Cluster, replicated
from tests.unit.broker.damage import (
    HEADER_BYTE,
    PAYLOAD_BYTE,
    TAG_BYTE,
    leader_whose_damage_is_unheard,
    put_aside,
    segment,
    three_batches,
    whole,
)


@replicated
async def test_a_replica_that_is_found_damaged_at_its_start_is_copied_anew(cluster: Cluster) -> None:
    await cluster.start()
    await three_batches(cluster)
    node = cluster.followers[0]
    path = segment(node)
    node.kill()
    node.disk.flip_bit(path, PAYLOAD_BYTE, 3)
    await node.start()
    await whole(cluster, node)
    assert len(put_aside(node, ".damaged")) == 1
    assert [each.damaged for broker, each in cluster.coordinator.reports if broker == node.id] == [True]


@replicated
async def test_a_leader_whose_data_is_damaged_hands_over_and_copies_it_anew(cluster: Cluster) -> None:
    """A reader meets it; nobody is given the wrong bytes, and writes go on."""
    await cluster.start()
    await three_batches(cluster)
    node = cluster.leader
    node.disk.flip_bit(segment(node), HEADER_BYTE, 3)
    fetcher = Fetcher(cluster.channel(node))
    await fetcher.start(TOPIC)
    assert (await fetcher.until_error()).error.code == errors_pb2.CORRUPT_LOG
    await cluster.until(lambda: cluster.image.leader != node.id)
    assert await cluster.produce(b"d") < 0.2
    await whole(cluster, node)
    assert await cluster.consume() == [b"a", b"b", b"c", b"d"]


@replicated
async def test_a_leader_whose_records_are_damaged_is_found_out_when_somebody_begins_there(
    cluster: Cluster,
) -> None:
    """No header is wrong, so the bytes may be given out once; whoever refuses them asks again from there."""
    await cluster.start()
    await three_batches(cluster)
    node = cluster.leader
    node.disk.flip_bit(segment(node), PAYLOAD_BYTE, 3)
    fetcher = Fetcher(cluster.channel(node))
    await fetcher.start(TOPIC)
    assert (await fetcher.until_error()).error.code == errors_pb2.CORRUPT_LOG
    await cluster.until(lambda: cluster.image.leader != node.id)
    await whole(cluster, node)
    assert await cluster.consume() == [b"a", b"b", b"c"]


@replicated
async def test_a_batch_that_no_parser_finds_any_more_is_missed_by_its_reader_and_copied_anew(
    cluster: Cluster,
) -> None:
    """It was whole when the reader began, and is stepped over in what a broker sends as it stands."""
    await cluster.start()
    with mock.patch.object(recent_frames, "CAPACITY_BYTES", 0):  # so that the frames are read from the disk
        await three_batches(cluster)
    node = cluster.leader
    fetcher = Fetcher(cluster.channel(node))
    await fetcher.start(TOPIC, credit=1)
    reader = PartitionReader(TopicPartition("flights", 0), TOPIC, 0, MIB)
    while not fetcher.partitions:
        await fetcher.receive()
    frame_bytes = FRAME_HEADER_BYTES + len(fetcher.partitions[0].data.batches[0].records)
    node.disk.flip_bit(segment(node), 2 * frame_bytes + TAG_BYTE, 4)
    await fetcher.credit(MIB)
    while reader.failure is None:
        await fetcher.receive()
        for fetched in fetcher.partitions:
            reader.receive(fetched)
    assert isinstance(reader.failure, CorruptDataError)
    assert reader.fetch_offset == 2
    await fetcher.start(TOPIC, subscription=2, offset=reader.fetch_offset)
    assert (await fetcher.until_error(subscription=2)).error.code == errors_pb2.CORRUPT_LOG
    await cluster.until(lambda: cluster.image.leader != node.id)
    await whole(cluster, node)
    assert await cluster.consume() == [b"a", b"b", b"c"]


@replicated
async def test_whoever_compares_replicas_finds_damaged_records_and_has_them_copied_anew(
    cluster: Cluster,
) -> None:
    await cluster.start()
    await three_batches(cluster)
    node = cluster.followers[0]
    node.disk.flip_bit(segment(node), PAYLOAD_BYTE, 3)
    request = HashReplicasRequest(
        replicas=[HashReplica(topic_id=node.partition.log.topic_id, from_offset=-1, to_offset=-1)]
    )
    answer = await cluster.channel(node).call(HASH_REPLICAS, request, timeout_s=5)
    assert answer.replicas[0].error.code == errors_pb2.CORRUPT_LOG
    await cluster.until(lambda: bool(put_aside(node, ".damaged")))
    await whole(cluster, node)


@replicated
async def test_a_damaged_replica_that_is_back_in_sync_before_its_report_is_answered_is_copied_anew(
    cluster: Cluster,
) -> None:
    """However that came: its damage does not show at its end, so only its own word tells of it."""
    node = await leader_whose_damage_is_unheard(cluster)
    await cluster.until(lambda: cluster.image.leader != node.id)
    cluster.coordinator.stand(cluster.image, isr=BROKERS)
    await cluster.until(lambda: node.partition.partition_epoch == cluster.image.partition_epoch)
    cluster.coordinator.answers_reports.set()
    await cluster.until(lambda: bool(put_aside(node, ".damaged")))
    await whole(cluster, node)


@replicated
async def test_a_damaged_replica_that_nobody_counts_on_follows_nobody_before_it_has_begun_anew(
    cluster: Cluster,
) -> None:
    """By its end it would come into sync at once, and its log may be emptied just then."""
    node = await leader_whose_damage_is_unheard(cluster)
    await cluster.until(lambda: node.partition.leader not in (0, node.id))
    await cluster.client.clock.sleep(1)
    assert node.id not in cluster.image.isr
    assert not cluster.coordinator.proposals
    cluster.coordinator.answers_reports.set()
    await cluster.until(lambda: bool(put_aside(node, ".damaged")))
    await whole(cluster, node)


@replicated
async def test_a_damaged_replica_begins_anew_whichever_coordinator_answers(cluster: Cluster) -> None:
    """It waits for an answer: one that is lost with its coordinator is asked for again."""
    node = await leader_whose_damage_is_unheard(cluster)
    await cluster.until(lambda: node.partition.leader not in (0, node.id))
    await cluster.coordinator.stop()
    cluster.coordinator.answers_reports.set()
    await cluster.client.clock.sleep(1)
    await cluster.coordinator.start(COORDINATOR)
    await cluster.until(lambda: bool(put_aside(node, ".damaged")))
    await whole(cluster, node)


@replicated
async def test_a_damaged_replica_that_could_not_be_put_aside_is_tried_again(cluster: Cluster) -> None:
    await cluster.start()
    await three_batches(cluster)
    node = cluster.followers[0]
    node.kill()
    node.disk.flip_bit(segment(node), HEADER_BYTE, 3)
    cluster.coordinator.answers_reports.clear()
    await node.start()
    put_it_aside, tried = node.broker.logs.quarantine, []

    async def too_many_files(log: PartitionLog) -> None:
        tried.append(log)
        if len(tried) == 1:
            raise StorageFailedError("too many open files")
        await put_it_aside(log)

    node.broker.logs.quarantine = too_many_files  # type: ignore[method-assign]
    cluster.coordinator.answers_reports.set()
    await whole(cluster, node)
    assert len(tried) == 2


@replicated
async def test_an_answer_that_comes_while_a_replica_is_put_aside_does_not_put_it_aside_again(
    cluster: Cluster,
) -> None:
    await cluster.start()
    await three_batches(cluster)
    node = cluster.followers[0]
    node.kill()
    node.disk.flip_bit(segment(node), HEADER_BYTE, 3)
    cluster.coordinator.answers_reports.clear()
    await node.start()
    put_it_aside, tried = node.broker.logs.quarantine, []

    async def hear_it_again(log: PartitionLog) -> None:
        tried.append(log)
        node.broker.partitions.reconsider(log.key)
        await cluster.client.clock.sleep(1)
        await put_it_aside(log)

    node.broker.logs.quarantine = hear_it_again  # type: ignore[method-assign]
    cluster.coordinator.answers_reports.set()
    await whole(cluster, node)
    assert len(tried) == 1


@replicated
async def test_a_replica_that_is_taken_away_just_when_it_was_to_be_copied_anew_is_only_deleted(
    cluster: Cluster,
) -> None:
    """Both come with one message, so nothing else has a turn in between."""
    await cluster.start()
    await cluster.produce(b"a")
    node = cluster.followers[0]
    others = tuple(each for each in BROKERS if each != node.id)
    cluster.coordinator.refused[node.id] = None
    cluster.coordinator.stand(cluster.image, isr=others)
    await cluster.until(lambda: node.partition.partition_epoch == cluster.image.partition_epoch)
    await cluster.client.clock.sleep(1)  # no entry that knows the topic may come behind its removal
    cluster.coordinator._drop = lambda *_: True  # nor the new leader epoch that a report brings
    removal = MetadataRecord(topic_removed=TopicRemovedRecord(topic_id=TOPIC))
    image, partitions = node.broker.watch.image, node.broker.partitions
    reconsider, begun = partitions.reconsider, []

    def begin_anew_and_delete(key: Key) -> None:
        begun.append(key)
        reconsider(key)
        partitions.apply_entry(apply(image, [removal], image.index + 1)[1])

    partitions.reconsider = begin_anew_and_delete  # type: ignore[method-assign]
    node.machine.process.call(lambda: node.broker.replicas.reports.damaged(node.partition))
    await cluster.until(lambda: bool(begun) and not len(partitions))
    await cluster.client.clock.sleep(1)
    assert not put_aside(node, ".damaged")
