"""Who may write to a topic in each of its states, and what MirrorAppend stores."""

import math

import pytest

from streamkeep import Producer, errors
from streamkeep._cluster.routing import group_host
from streamkeep.admin.mirror_topics import add_mirror_partitions, alter_mirror_settings
from streamkeep_common import methods
from streamkeep_common.records import Codec
from streamkeep_common.records.frame import produced_values, records_crc
from streamkeep_proto.v1.broker_pb2 import COMPACTED_END, EARLIEST, ISOLATION_UNSPECIFIED, LATEST
from streamkeep_proto.v1.errors_pb2 import STALE_MIRROR_VERSION, UNKNOWN_MIRROR_VERSION
from streamkeep_proto.v1.groups_pb2 import CommitOffsetsRequest
from streamkeep_proto.v1.metadata_pb2 import (
    CUT_DIVERGED,
    CUT_RESTART,
    TOPIC_FROZEN,
    TOPIC_MIRROR,
    TOPIC_PROMOTING,
    TOPIC_WRITABLE,
)
from tests.simulated.mirror_topics.mirror import (
    Topic,
    batch_of,
    compacted,
    eventually,
    frame,
    framed,
    marker,
    numbered,
    values,
)
from tests.simulator.transactions.stage import staged, write_both


@staged(brokers=3)
async def test_a_mirror_keeps_offsets_gaps_and_transaction_outcomes_on_all_replicas(stage):
    topic = await Topic.mirror(stage, cuts=[{"offset": 100, "kind": CUT_RESTART}])
    writer = await topic.subscribe()
    assert writer.end == 100
    await writer.push(compacted(100, 110, 105, b"k", b"kept") + frame(110, b"a", b"b", codec=Codec.GZIP))
    transactions = [
        frame(111 + each, b"t%d" % each, producer_id=each + 1, transactional=True) for each in (1, 2)
    ]
    result = await writer.push(b"".join(transactions) + marker(114, 2, 1, commit=False))
    assert (result.end_offset, result.last_stable_offset) == (115, 113)
    await writer.push(marker(115, 3, 1, commit=True), skip_to_offset=200)
    await writer.push(frame(200, b"last"), log_start_offset=105)
    assert await topic.read() == {105: b"kept", 110: b"a", 111: b"b", 113: b"t2", 200: b"last"}
    assert [await topic.offset(each) for each in (EARLIEST, COMPACTED_END, LATEST)] == [105, 200, 201]
    assert await topic.in_sync() == 201


@staged()
async def test_only_the_newest_subscription_appends_and_none_after_the_promotion(stage):
    topic = await Topic.mirror(stage)
    first, second = await topic.subscribe(), await topic.subscribe()
    with pytest.raises(errors.ProducerFencedError):
        await first.push(frame(0, b"late"))
    await second.push(numbered(0, 2))
    await topic.promote(2)
    assert await topic.produce(batch_of([b"local"])) == 2
    with pytest.raises(errors.NotLeaderError):
        await second.push(frame(3, b"late"), previous_end_offset=3)
    with pytest.raises(errors.StaleMirrorVersionError):
        await topic.subscribe(version=1)
    with pytest.raises(errors.InvalidRequestError, match="not a mirror"):
        await topic.subscribe()
    assert await topic.read() == {**values(0, 2), 2: b"local"}


def forged(**fields):
    """A frame at offset 1 whose checksums are right, although its header or its records are not."""
    batch = batch_of([b"x", b"y"])
    for name, value in fields.items():
        setattr(batch, name, value)
    batch.records_crc32c = records_crc(produced_values(batch), batch.records)
    return framed(batch, 1)


@staged()
async def test_a_bad_push_ends_its_subscription_and_stores_nothing(stage):
    topic = await Topic.mirror(stage)
    open_transaction = frame(0, b"open", transactional=True)
    await (await topic.subscribe()).push(open_transaction)
    good = frame(1, b"x")
    for error, push in [
        (errors.OffsetOutOfRangeError, {"frames": good, "previous_end_offset": 0}),
        (errors.InvalidBatchError, {"frames": good + frame(3, b"gap")}),
        (errors.CorruptBatchError, {"frames": good[:-1] + b"y"}),
        (errors.CorruptBatchError, {"frames": good + good[:50]}),
        (errors.InvalidBatchError, {"frames": forged(records=b"\xff\xff")}),
        (errors.InvalidBatchError, {"frames": forged(record_count=1, last_offset_delta=0)}),
        (errors.InvalidBatchError, {"frames": forged(last_offset_delta=5)}),
        (errors.InvalidBatchError, {"frames": forged(attributes=1 << 5)}),
        (errors.InvalidBatchError, {"frames": forged(attributes=1 << 20)}),
        (errors.InvalidRequestError, {"skip_to_offset": 2**62}),
        (errors.InvalidRequestError, {"abort_open_transactions": True}),
    ]:
        writer = await topic.subscribe()
        assert writer.end == 1
        with pytest.raises(error):
            await writer.push(**push)
    assert (await topic.subscribe()).end == 1


@staged()
async def test_only_the_link_changes_a_mirror(stage):
    topic = await Topic.mirror(stage)
    await (await topic.subscribe()).push(frame(0, b"copied"))
    with pytest.raises(errors.ReadOnlyTopicError, match="link east-west copies from cluster east"):
        await topic.produce(batch_of([b"looks like a retry of the copied batch"]))
    async with Producer(stage.client) as producer:
        with pytest.raises(errors.ReadOnlyTopicError):
            await (await producer.send("m", b"local"))
    for change in (
        stage.admin.add_partitions("m", 2),
        stage.admin.alter_topic_settings("m", set={"retention_ms": 5_000}),
    ):
        with pytest.raises(errors.ReadOnlyTopicError):
            await change
    assert isinstance((await stage.admin.delete_records({("m", 0): 1}))["m", 0], errors.ReadOnlyTopicError)
    await stage.admin.alter_topic_settings("m", set={"min_insync_replicas": 1})
    await alter_mirror_settings(stage.client, "m", 1, {"retention_ms": "5000"})
    assert (await add_mirror_partitions(stage.client, "m", 1, 2)).partitions == 2
    with pytest.raises(errors.StaleMirrorVersionError):
        await add_mirror_partitions(stage.client, "m", 2, 3)
    assert await topic.read() == {0: b"copied"}


@staged()
async def test_a_frozen_topic_answers_retries_and_refuses_new_batches_until_it_thaws(stage):
    topic = Topic(stage, "in")
    stored = batch_of([b"stored"], producer_id=900)
    assert await topic.produce(stored) == 0
    await topic.alter(TOPIC_FROZEN, peer_cluster_id="west")
    assert await topic.produce(stored) == 0
    for sequence in (1, 2):
        with pytest.raises(errors.ReadOnlyTopicError, match=r"frozen.*cluster west"):
            await topic.produce(batch_of([b"new"], producer_id=900, sequence=sequence))
    await topic.alter(TOPIC_WRITABLE)
    assert await topic.produce(stored) == 0
    assert await topic.produce(batch_of([b"new"], producer_id=900, sequence=1)) == 1


@staged(brokers=3)
async def test_a_former_source_answers_the_retries_of_its_own_producers_only(stage):
    """A producer that was disconnected during a switchover must learn that its batch was stored."""
    topic = Topic(stage, "in")
    stored, cut = batch_of([b"stored"], producer_id=900), batch_of([b"cut"], producer_id=901)
    assert [await topic.produce(each) for each in (stored, cut)] == [0, 1]
    await topic.alter(TOPIC_FROZEN)
    await topic.cut(1, CUT_DIVERGED)
    await (await topic.subscribe()).push(frame(1, b"copied", producer_id=902, sequence=0))
    refused = [cut, batch_of([b"new"], producer_id=900, sequence=1), batch_of([b"new"], producer_id=902)]

    async def check():
        assert await topic.produce(stored) == 0
        for batch in refused:
            with pytest.raises(errors.ReadOnlyTopicError):
                await topic.produce(batch)

    await check()
    leader = await topic.leader()
    stage.cluster.brokers[leader].kill()
    await stage.cluster.start_broker(leader)
    await check()
    assert isinstance((await stage.admin.delete_records({("in", 0): 1}))["in", 0], errors.ReadOnlyTopicError)


@staged()
async def test_a_frozen_log_lets_open_transactions_end_and_then_stands_still(stage):
    topic, producer = Topic(stage, "out"), await stage.producer()
    async with producer.transaction() as transaction:
        await write_both(transaction, b"open")
        await topic.alter(TOPIC_FROZEN)
        await topic.offset(LATEST)
    assert await stage.read() == [b"open", b"open"]
    end = await topic.offset(LATEST)
    transaction = await producer.begin_transaction()
    with pytest.raises(errors.ReadOnlyTopicError):
        await write_both(transaction, b"refused")
    await transaction.abort()
    assert await topic.offset(LATEST) == end


@staged()
async def test_a_local_marker_is_answered_but_not_stored_in_a_mirror(stage):
    topic, producer = Topic(stage, "out"), await stage.producer()
    transaction = await producer.begin_transaction()
    await write_both(transaction, b"open")
    await topic.alter(TOPIC_FROZEN)
    await topic.alter(TOPIC_MIRROR)
    assert (await topic.subscribe()).end == 1
    await transaction.abort()
    assert (await stage.admin.describe_transaction("tx")).record.participants.ByteSize() == 0
    assert (await topic.subscribe()).end == 1


@staged(retention_check_ms="1000")
async def test_retention_spares_a_mirror_until_it_is_promoted(stage):
    topic = await Topic.mirror(stage, retention_ms="1000")
    await (await topic.subscribe()).push(numbered(0, 3))
    await stage.sleep(5)
    assert await topic.offset(EARLIEST) == 0
    await topic.promote(3)
    await stage.sleep(5)
    assert await topic.offset(EARLIEST) == 3


@pytest.mark.parametrize("kept", [0, 3], ids=["empty", "expired records"])
def test_skipped_offsets_are_retained_like_records_written_at_the_failover(kept):
    """Otherwise a group that has read everything finds its offset below the log start."""

    @staged(retention_check_ms="1000")
    async def story(stage):
        topic = await Topic.mirror(stage, retention_ms="5000")
        await (await topic.subscribe()).push(numbered(0, kept))
        await stage.sleep(6)
        await topic.alter(TOPIC_PROMOTING, branches=[{"offset": kept}])
        await (await topic.subscribe()).push(skip_to_offset=10_000_000)
        await topic.promote(10_000_000)
        await stage.sleep(3)
        assert await topic.offset(EARLIEST) <= kept
        await stage.sleep(5)
        assert await topic.offset(EARLIEST) == 10_000_000

    story()


@staged()
async def test_a_promoting_topic_aborts_its_open_transactions_and_skips_offsets(stage):
    topic = await Topic.mirror(stage)
    await (await topic.subscribe()).push(
        frame(0, b"open", producer_id=5, transactional=True) + frame(1, b"plain")
    )
    assert await stage.admin.list_open_transactions([("m", 0)]) == [], "a copied transaction does not hang"
    await topic.alter(TOPIC_PROMOTING)
    for _attempt in range(2):
        writer = await topic.subscribe()
        result = await writer.push(abort_open_transactions=True, skip_to_offset=10_000_000)
        assert result.end_offset == result.last_stable_offset == 10_000_000
    await topic.promote(10_000_000)
    assert await topic.offset(LATEST, ISOLATION_UNSPECIFIED) == 2, "an old consumer waits for a record"
    assert await topic.produce(batch_of([b"new"], producer_id=5)) == 10_000_000
    assert await topic.read() == {1: b"plain", 10_000_000: b"new"}


@staged()
async def test_a_commit_with_another_mirror_version_is_refused(stage):
    topic = await Topic.mirror(stage)
    await topic.promote(0)
    await topic.produce(batch_of([b"x"]))
    topic_id = (await topic.info()).topic_id
    codes = []
    for version in (1, 2, 3):
        offsets = {"topic_id": topic_id, "mirror_version": version, "partitions": [{"offset": version}]}
        request = CommitOffsetsRequest(group="g", topics=[offsets])
        response = await group_host(stage.client, "g").call(methods.COMMIT_OFFSETS, request, timeout_s=30)
        codes.append([each.error.code for each in response.failures])
    assert codes == [[STALE_MIRROR_VERSION], [], [UNKNOWN_MIRROR_VERSION]]
    assert await stage.offsets() == {0: 2}


@staged()
async def test_the_lag_keeps_growing_while_the_link_is_dead_and_ends_with_the_promotion(stage):
    def lags():
        lines = stage.cluster.metrics[1].render().decode().splitlines()
        prefix = 'streamkeep_mirror_lag_seconds{link="east-west"} '
        return [float(line.removeprefix(prefix)) for line in lines if line.startswith(prefix)]

    async def has_no_lag():
        assert not lags()

    topic = await Topic.mirror(stage)
    writer = await topic.subscribe()
    await writer.push(lag_ms=2_000)
    assert lags() == [pytest.approx(2, abs=0.5)]
    writer.stream.cancel()
    await stage.sleep(10)
    assert lags() == [pytest.approx(12, abs=0.5)]
    stage.cluster.brokers[1].kill()
    await stage.cluster.start_broker(1)
    writer = await topic.subscribe()
    assert lags() == [math.inf], "a new leader must not end the alert"
    await writer.push(lag_ms=3_000)
    assert lags() == [pytest.approx(3, abs=0.5)]
    await topic.promote(0)
    await eventually(has_no_lag)
