"""Replicas of a compacted partition: each compacts for itself, and whoever leads can be followed from
anywhere."""

from __future__ import annotations

from tests.simulator.clock import EPOCH_MS
from tests.support.broker.clients import Producer, item
from tests.support.broker.compacted_table import read_columns
from tests.support.record_batches import encode_batch
from tests.unit.broker.cluster import TOPIC, Cluster, Node, replicated

SETTINGS = {"cleanup_policy": "compact", "segment_bytes": "16384", "min_cleanable_ratio": "0.01"}


async def write(cluster: Cluster, first: int, batches: int) -> dict[bytes, bytes]:
    """Batches of three records over ten keys, acknowledged by all in sync; the last value of each key."""
    channel = cluster.channel(cluster.leader)
    producer, latest = Producer(channel), {}
    for number in range(first, first + batches):
        records = {b"key %d" % (key % 10): b"%d %d" % (number, key) * 10 for key in range(number, number + 3)}
        latest |= records
        batch = encode_batch(
            keys=list(records),
            values=list(records.values()),
            timestamps_ms=EPOCH_MS,
            producer_id=1,
            producer_epoch=0,
            base_sequence=3 * number,
        )
        (result,) = await producer.produce(item(TOPIC, batch))
        assert not result.error.code, result.error.message
    await channel.close()
    return latest


async def compact(node: Node) -> None:
    """All but what is written now."""
    log = node.partition.log
    assert log.begin_segment()
    node.broker.logs.request_flush(log)
    await node.cluster.until(lambda: len(log.sealed_segments()) == len(log.segments) - 1)
    await node.machine.spawn(node.broker.logs.cleaner.clean_due())


async def last_values(node: Node) -> dict[bytes | None, bytes | None]:
    latest = {}
    for columns in await read_columns(node.partition.log):
        latest |= dict(zip(columns.keys or [], columns.values, strict=True))
    return latest


@replicated
async def test_a_follower_that_comes_back_goes_on_within_what_was_joined_meanwhile(cluster: Cluster) -> None:
    """Its log ends where a batch ended, and that batch is part of a larger one now."""
    await cluster.start(broker={"compaction_check_ms": "3600000"}, **SETTINGS)
    await write(cluster, 0, 100)
    away = cluster.followers[0]
    await cluster.until(lambda: away.partition.log.log_end_offset == 300)
    await away.stop()
    latest = await write(cluster, 100, 200)
    leader = cluster.leader
    await compact(leader)
    assert leader.partition.log.compacted.cleaned_end == 900
    await away.start()
    await cluster.in_sync()
    await cluster.until(lambda: away.partition.log.log_end_offset == 900)
    assert away.metric("log_cuts_total") == 0
    for node in cluster.nodes.values():
        assert await last_values(node) == latest
    await compact(away)
    assert await last_values(away) == latest


async def put(cluster: Cluster, number: int, value: bytes | None) -> None:
    """The key `gone`, three times, as the batch with that number."""
    channel = cluster.channel(cluster.leader)
    batch = encode_batch(
        keys=[b"gone"] * 3,
        values=[value] * 3,
        timestamps_ms=EPOCH_MS,
        producer_id=1,
        producer_epoch=0,
        base_sequence=3 * number,
    )
    (result,) = await Producer(channel).produce(item(TOPIC, batch))
    assert not result.error.code, result.error.message
    await channel.close()


async def drop_tombstones(cluster: Cluster, node: Node) -> None:
    """One pass meets them, the next one drops them."""
    await compact(node)
    await cluster.client.clock.sleep(2)
    await write(cluster, 400, 1)
    await compact(node)


@replicated
async def test_a_follower_that_lacks_a_dropped_tombstone_is_copied_anew(cluster: Cluster) -> None:
    """Else it would keep what was deleted, and show it again once it leads."""
    await cluster.start(broker={"compaction_check_ms": "3600000"}, **SETTINGS, delete_retention_ms="1000")
    await write(cluster, 0, 99)
    await put(cluster, 99, b"1")
    away = cluster.followers[0]
    await cluster.until(lambda: away.partition.log.log_end_offset == 300)
    await away.stop()
    await put(cluster, 100, None)
    await write(cluster, 101, 299)
    leader = cluster.leader
    await drop_tombstones(cluster, leader)
    end = leader.partition.log.log_end_offset
    assert leader.partition.log.compacted.dropped_end > 300
    await away.start()
    await cluster.in_sync()
    await cluster.until(lambda: away.partition.log.log_end_offset == end)
    assert away.metric("log_cuts_total") == 1
    assert await last_values(away) == await last_values(leader)
    assert away.partition.log.compacted.dropped_end == leader.partition.log.compacted.dropped_end
    await away.stop()
    await away.start()
    assert away.partition.log.compacted.dropped_end == leader.partition.log.compacted.dropped_end
