"""Cuts, promotion and compaction of mirrors, while brokers lose power and leaders change."""

import random
from pathlib import Path
from unittest.mock import patch

import pytest

from streamkeep import errors
from streamkeep_broker.log import log_rebuilder
from streamkeep_broker.log.full_truncation import order_full_truncation
from streamkeep_common.records.frame import TOMBSTONES_DROPPED
from streamkeep_proto.v1.broker_pb2 import EARLIEST, LATEST
from streamkeep_proto.v1.metadata_pb2 import (
    CUT_DIVERGED,
    CUT_RESTART,
    CUT_TAIL,
    TOPIC_FROZEN,
    TOPIC_PROMOTING,
    TOPIC_WRITABLE,
)
from tests.simulated.mirror_topics.mirror import (
    Topic,
    batch_of,
    compacted,
    eventually,
    frame,
    marker,
    numbered,
    values,
)
from tests.simulator.transactions.stage import play, staged

DATA = Path("/data")
COMPACTED = {"cleanup_policy": "compact", "segment_bytes": "4096", "min_cleanable_ratio": "0.01"}


async def power_cycle(stage, *brokers):
    for each in brokers:
        stage.cluster.brokers[each].cut_power()
    for each in brokers:
        await stage.cluster.start_broker(each)


async def move(stage, topic, *replicas):
    async def has_moved():
        assert list((await topic.info()).partitions[0].replicas) == list(replicas)

    (await stage.admin.reassign_partitions({("m", 0): replicas})).outcomes.values_or_raise()
    await eventually(has_moved)


@pytest.mark.parametrize("kind", [CUT_TAIL, CUT_RESTART], ids=["tail", "restart"])
def test_a_cut_holds_whenever_all_brokers_lose_power_during_it(kind):
    async def story(stage):
        topic = await Topic.mirror(stage, segment_bytes="4096")
        kept, writer = {}, await topic.subscribe()
        for delay_ms in (0, 1, 2, 4, 7, 11, 16, 30):
            first = writer.end
            await writer.push(numbered(first, first + 80))
            await topic.cut(first + 5, kind)
            await stage.sleep(delay_ms / 1000)
            await power_cycle(stage, 1, 2, 3)
            kept = {**kept, **values(first, first + 5)} if kind == CUT_TAIL else {}
            writer = await topic.subscribe()
            assert writer.end == await topic.in_sync() == first + 5
            assert await topic.read() == kept

    play(story, brokers=3)


@staged(brokers=3)
async def test_a_cut_is_not_applied_again_to_later_records(stage):
    topic = await Topic.mirror(stage)
    await (await topic.subscribe()).push(numbered(0, 10))
    await topic.cut(4, CUT_TAIL)
    await (await topic.subscribe()).push(numbered(4, 8, b"new"))
    for host in stage.cluster.brokers.values():
        host.cut_power()
    directory = next(name for name in host.disk.list_directory(DATA) if name.startswith("m-"))
    for host in stage.cluster.brokers.values():
        host.disk.flip_bit(DATA / directory / "mirror", 3, 1)
    for each in (1, 2, 3):
        await stage.cluster.start_broker(each)
    assert (await topic.subscribe()).end == await topic.in_sync() == 8
    assert await topic.read() == {**values(0, 4), **values(4, 8, b"new")}


@staged(brokers=3)
async def test_a_replica_that_slept_through_several_cuts_applies_them_before_it_leads(stage):
    topic = await Topic.mirror(stage, unclean_leader_election="on")
    await (await topic.subscribe()).push(numbered(0, 10))
    sleeper, other = await topic.followers()
    leader = await topic.leader()
    stage.cluster.brokers[sleeper].cut_power()
    await topic.cut(3, CUT_TAIL)
    await (await topic.subscribe()).push(numbered(3, 9, b"new"))
    await topic.cut(7, CUT_DIVERGED)
    assert (await topic.subscribe()).end == 7
    for each in (leader, other):
        stage.cluster.brokers[each].cut_power()
    await stage.cluster.start_broker(sleeper)
    await stage.admin.alter_topic_settings("m", set={"min_insync_replicas": 1})
    assert (await topic.subscribe()).end == 3
    assert await topic.read() == values(0, 3)
    for each in (leader, other):
        await stage.cluster.start_broker(each)
    assert await topic.in_sync() == 3


@staged(brokers=2, retention_check_ms="1000")
async def test_an_old_cut_does_not_move_an_empty_log_back_after_a_reassignment(stage):
    topic = await Topic.mirror(stage, replicas=1, cuts=[{"offset": 50, "kind": CUT_RESTART}])
    writer = await topic.subscribe()
    await writer.push(numbered(50, 60))
    await writer.push(log_start_offset=60)
    other = 3 - await topic.leader()
    await move(stage, topic, other)
    await power_cycle(stage, other)
    assert (await topic.subscribe()).end == 60


@staged(brokers=3)
async def test_a_cut_waits_for_room_on_a_full_disk(stage):
    topic = await Topic.mirror(stage)
    await (await topic.subscribe()).push(numbered(0, 10))
    disk = stage.cluster.brokers[await topic.leader()].disk
    disk.set_capacity(disk.used())
    await topic.cut(4, CUT_TAIL)
    await stage.sleep(3)
    disk.set_capacity(1 << 30)
    assert (await topic.subscribe()).end == await topic.in_sync() == 4


@staged()
async def test_a_cut_reopens_a_transaction_whose_marker_it_removes(stage):
    topic = await Topic.mirror(stage)
    await (await topic.subscribe()).push(frame(0, b"torn", transactional=True) + marker(1, 1, 1, commit=True))
    assert await topic.read() == {0: b"torn"}
    await topic.cut(1, CUT_TAIL, TOPIC_PROMOTING)
    assert (await (await topic.subscribe()).push(abort_open_transactions=True)).last_stable_offset == 2
    assert await topic.read() == {}


@pytest.mark.parametrize("seed", range(2))
def test_random_cuts_and_power_cuts_leave_exactly_the_records_that_were_not_voided(seed):
    rng = random.Random(seed)

    async def crash(stage):
        await stage.sleep(rng.choice([0, 0.001, 0.003, 0.01, 0.05]))
        victims = rng.sample([1, 2, 3], rng.choice([1, 1, 3]))
        for each in victims:
            host = stage.cluster.brokers[each]
            rng.choice([host.kill, host.cut_power])()
        await stage.sleep(rng.choice([0, 5]))
        for each in victims:
            await stage.cluster.start_broker(each)

    async def story(stage):
        topic = await Topic.mirror(stage, segment_bytes="4096")
        expected, end = {}, 0
        for turn in range(6):
            writer, tag = await topic.subscribe(), b"turn %d at " % turn
            assert writer.end == end
            await writer.push(numbered(end, end + 50, tag))
            expected |= values(end, end + 50, tag)
            end += 50
            await writer.send(numbered(end, end + 5, b"in flight"))
            for _ in range(rng.choice([1, 1, 2])):
                kind = rng.choice([CUT_TAIL, CUT_TAIL, CUT_DIVERGED, CUT_RESTART])
                end = rng.randint(0, end + 100 * (kind == CUT_RESTART))
                expected = {
                    key: value for key, value in expected.items() if key < end and kind != CUT_RESTART
                }
                await topic.cut(end, kind)
                await crash(stage)
        assert await topic.in_sync() == end
        assert await topic.read() == expected

    play(story, brokers=3)


# --- producer ids collide ---


@pytest.mark.parametrize("trouble", ["none", "restart", "failover", "retention"])
def test_a_new_producer_is_never_mistaken_for_a_copied_one(trouble):
    async def disturb(stage, topic):
        if trouble == "retention":
            await stage.admin.delete_records({("m", 0): await topic.offset(LATEST)})
            await stage.sleep(10)  # until the new log start is checkpointed
        if trouble == "failover":
            leader = await topic.leader()
            stage.cluster.brokers[leader].cut_power()
            assert await topic.leader() != leader
            await stage.cluster.start_broker(leader)
        elif trouble != "none":
            await power_cycle(stage, 1, 2, 3)
        await topic.in_sync()

    async def story(stage):
        topic = await Topic.mirror(stage)
        copied = frame(0, b"copied") + frame(1, b"would fence", producer_id=2, producer_epoch=9, sequence=0)
        await (await topic.subscribe()).push(copied + frame(2, b"copied", producer_id=3, sequence=0))
        await topic.promote(3)
        await disturb(stage, topic)
        batches = [batch_of([b"new"], producer_id=each) for each in (1, 2)]
        assert [await topic.produce(each) for each in batches] == [3, 4]
        await disturb(stage, topic)
        assert [await topic.produce(each) for each in batches] == [3, 4], "retries are still duplicates"
        assert await topic.produce(batch_of([b"new"], producer_id=3)) == 5
        with pytest.raises(errors.UnknownProducerError):
            await topic.produce(batch_of([b"new"], producer_id=4, sequence=1))

    play(story, brokers=3)


@staged()
async def test_a_former_source_forgets_the_producers_that_it_copied_after_a_failback(stage):
    topic = Topic(stage, "in")
    await topic.produce(batch_of([b"own"], producer_id=7, producer_epoch=3))
    await topic.alter(TOPIC_FROZEN)
    await topic.cut(1, CUT_DIVERGED)
    await (await topic.subscribe()).push(frame(1, b"copied", producer_id=7, sequence=0))
    await topic.alter(TOPIC_WRITABLE, promotions=[{"offset": 2}, {"partition": 1}])
    assert await topic.produce(batch_of([b"new"], producer_id=7)) == 2


# --- compaction stops at the restore point ---


def updates(first, end):
    """One frame for each offset, all with the same key. About 35 fit into a segment."""
    return b"".join(frame(offset, b"v%d" % offset, keys=[b"k"]) for offset in range(first, end))


@staged(brokers=3, compaction_check_ms="1000")
async def test_no_replica_compacts_beyond_the_limit_so_a_failover_finds_the_values_of_the_point(stage):
    async def compacted_ends():
        return [(await topic.replica(each)).compacted_end for each in (1, 2, 3)]

    async def all_have_compacted():
        assert all(await compacted_ends())

    topic = await Topic.mirror(stage, **COMPACTED)
    writer = await topic.subscribe()
    for first in range(0, 200, 10):
        await writer.push(updates(first, first + 10))
    await stage.sleep(4)
    assert await compacted_ends() == [0, 0, 0]
    await writer.push(compaction_limit=100)
    await eventually(all_have_compacted)
    await power_cycle(stage, 1, 2, 3)
    await topic.subscribe()
    await stage.sleep(4)
    assert max(await compacted_ends()) <= 100
    await topic.cut(100, CUT_TAIL, TOPIC_PROMOTING)
    assert (await topic.subscribe()).end == 100
    found = await topic.read()
    assert found[99] == b"v99"
    assert 0 not in found


@staged(brokers=3)
async def test_cutting_off_frames_that_the_source_compacted_keeps_the_records_below(stage):
    topic = await Topic.mirror(stage, **COMPACTED)
    await (await topic.subscribe()).push(updates(0, 5) + compacted(5, 20, 19, b"k", b"beyond the point"))
    await topic.cut(5, CUT_TAIL, TOPIC_PROMOTING)
    assert (await topic.subscribe()).end == await topic.in_sync() == 5
    assert await topic.read() == values(0, 5)


@staged(brokers=3)
async def test_a_divergence_within_the_compacted_part_empties_the_log(stage):
    topic = await Topic.mirror(stage, **COMPACTED)
    await (await topic.subscribe()).push(compacted(0, 5, 0, b"a", b"v") + compacted(5, 20, 19, b"k", b"lost"))
    await topic.cut(5, CUT_DIVERGED)
    assert (await topic.subscribe()).end == await topic.in_sync() == await topic.offset(EARLIEST) == 0


@staged(brokers=3)
async def test_a_compacted_frame_that_was_never_replicated_is_neither_committed_nor_fatal(stage):
    async def leader_has_flushed():
        assert (await topic.replica(leader)).flushed_end_offset == 20

    topic = await Topic.mirror(stage, **COMPACTED)
    writer = await topic.subscribe()
    await writer.push(updates(0, 5))
    leader, followers = await topic.leader(), await topic.followers()
    for each in followers:
        stage.cluster.brokers[each].kill()
    await writer.send(compacted(5, 20, 19, b"k", b"only on the leader"))
    await eventually(leader_has_flushed)
    await power_cycle(stage, leader)
    await eventually(leader_has_flushed)
    assert (await topic.replica(leader)).high_watermark <= 5
    stage.cluster.brokers[leader].cut_power()
    for each in followers:
        await stage.cluster.start_broker(each)
    assert (await topic.subscribe()).end == 5
    with patch.object(log_rebuilder, "order_full_truncation", wraps=order_full_truncation) as emptied:
        await stage.cluster.start_broker(leader)
        assert await topic.in_sync() == 5
    assert not emptied.called


@staged(brokers=3)
async def test_an_in_sync_follower_keeps_its_log_although_the_source_has_dropped_tombstones(stage):
    async def leader_has_the_frame():
        assert (await topic.replica(leader)).log_end_offset == 20

    topic = await Topic.mirror(stage, **COMPACTED)
    writer = await topic.subscribe()
    await writer.push(updates(0, 5))
    leader, (follower, _) = await topic.leader(), await topic.followers()
    stage.cluster.fabric.cut(f"broker-{leader}", f"broker-{follower}")
    await writer.send(compacted(5, 20, 19, b"k", b"v", flags=TOMBSTONES_DROPPED))
    await eventually(leader_has_the_frame)
    await topic.alter()
    await stage.sleep(0.1)
    with patch.object(log_rebuilder, "order_full_truncation", wraps=order_full_truncation) as emptied:
        stage.cluster.fabric.heal()
        assert await topic.in_sync() == 20
    assert not emptied.called
