"""Data directories that an earlier release wrote open whole: `write_data.py` made them with that release."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from google.protobuf.json_format import ParseDict

from streamkeep import Admin, Producer, TopicPartition
from streamkeep_common.image import MIN_FEATURE_LEVEL
from streamkeep_common.seams import Channel
from streamkeep_common.seams.real.network import GrpcNetwork
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.broker_pb2 import ProducerInfo
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from tests.compat.write_data import expected_partition, unpack
from tests.support.broker import clients
from tests.support.processes.cluster import Cluster
from tests.support.processes.server_process import ServerProcess

pytestmark = pytest.mark.process

RELEASES = [folder.parent for folder in Path(__file__).parent.glob("*/data.tar.xz")]
HOUR_MS = 3_600_000


@dataclass
class Opened:
    """Today's processes on a release's data, and what that release said of them."""

    cluster: Cluster
    admin: Admin
    topics: dict[str, TopicInfo]
    partitions: list[dict[str, Any]]
    cluster_id: str

    @asynccontextmanager
    async def leader(self, partition: dict[str, Any]) -> AsyncIterator[tuple[bytes, Channel]]:
        """The topic's id and the way to who leads, for clients that speak the protocol by hand."""
        topic = await self.admin.describe_topic(partition["topic"])
        number = topic.partitions[partition["partition"]].leader
        channel = GrpcNetwork().dial(self.cluster.brokers[number].address)
        try:
            yield topic.topic_id, channel
        finally:
            await channel.close()


@pytest.fixture(params=RELEASES, ids=lambda release: release.name)
async def opened(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Opened]:
    release: Path = request.param
    told = json.loads((release / "expected.json").read_text())
    unpack(release / "data.tar.xz", tmp_path)
    brokers = max(replica for each in told["topics"] for replica in each["partitions"][0]["replicas"])
    cluster = Cluster(tmp_path, brokers=brokers, broker_flags={"compaction-check-ms": "100"})
    written_ms = max(int(each["last_append_time_ms"]) for each in told_producers(told["partitions"]))
    then = ["-m", "tests.compat.broker_then", str(written_ms + HOUR_MS)]
    cluster.brokers = {
        number: ServerProcess(then, each.name, each.folder, each.flags)
        for number, each in cluster.brokers.items()
    }
    async with cluster, Admin(cluster.bootstrap) as admin:
        await admin.wait_for_brokers(brokers)
        await admin.wait_until_in_sync()
        topics = {each["name"]: ParseDict(each, TopicInfo()) for each in told["topics"]}
        yield Opened(cluster, admin, topics, told["partitions"], told["cluster_id"])


def told_producers(partitions: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [producer for partition in partitions for producer in partition["producers"]]


async def test_everything_that_was_stored_is_there(opened: Opened) -> None:
    admin = opened.admin
    described = await admin.describe_cluster()
    assert described.cluster_id == opened.cluster_id
    assert described.feature_level >= MIN_FEATURE_LEVEL
    topics = {topic.name: topic for topic in await admin.describe_topics()}
    assert topics.keys() == opened.topics.keys(), "deleted topics stay deleted"
    for name, before in opened.topics.items():
        assert topics[name].topic_id == before.topic_id
        assert settings(topics[name]).items() >= settings(before).items()
        assert replicas(topics[name]) == replicas(before)
    for before in opened.partitions:
        here = TopicPartition(before["topic"], before["partition"])
        assert await expected_partition(opened.cluster.bootstrap, admin, *here) == before
    assert [each for each in await admin.verify_replicas() if not each.identical] == []
    await check_leader_epochs(opened)


def settings(topic: TopicInfo) -> dict[str, tuple[str, bool]]:
    return {each.name: (each.value, each.is_default) for each in topic.settings}


def replicas(topic: TopicInfo) -> list[tuple[list[int], list[bytes]]]:
    return [(list(each.replicas), list(each.directory_ids)) for each in topic.partitions]


async def check_leader_epochs(opened: Opened) -> None:
    """A reader that has read more of an epoch than the log has is told where the two part (KIP-320)."""
    partition = next(each for each in opened.partitions if len(epoch_ends(each)) > 1)
    epoch, end = min(epoch_ends(partition).items())
    async with opened.leader(partition) as (topic_id, channel):
        reader = clients.Fetcher(channel)
        await reader.start(topic_id, offset=end + 5, last_read_epoch=epoch)
        error = (await reader.until_error()).error
    assert error.code == errors_pb2.OFFSET_OUT_OF_RANGE
    assert f"was cut at offset {end}: records of leader epoch {epoch}" in error.message


def epoch_ends(partition: dict[str, Any]) -> dict[int, int]:
    return {epoch: offset + 1 for offset, epoch, *_ in partition["records"]}


async def test_producers_and_topics_go_on(opened: Opened) -> None:
    """What a producer of then sends again is known, what it sends next is taken, and a gap is seen."""
    written = [each for each in opened.partitions if each["producers"]]
    partition = min(written, key=lambda each: len(each["producers"]))
    producer = ParseDict(partition["producers"][0], ProducerInfo())
    last = producer.last_sequence
    own = {"producer_id": producer.producer_id, "timestamp_ms": producer.last_append_time_ms}
    async with opened.leader(partition) as (topic_id, channel):
        for sequence, expected in [
            (last, (errors_pb2.NONE, producer.last_offset)),
            (last + 2, (errors_pb2.OUT_OF_ORDER_SEQUENCE, -1)),
            (last + 1, (errors_pb2.NONE, partition["end"])),
        ]:
            batch = clients.make_batch([b"later"], sequence=sequence, **own)
            item = clients.item(topic_id, batch, partition=partition["partition"])
            (result,) = await clients.Producer(channel).produce(item)
            assert (result.error.code, result.base_offset) == expected
    await opened.admin.create_topic("deleted", partitions=1)
    then_ms = producer.last_append_time_ms  # the brokers' clocks are set back, and refuse today's time
    async with Producer(opened.cluster.bootstrap) as writer:
        assert (await (await writer.send("deleted", b"new", timestamp_ms=then_ms))).offset == 0
        delivery = await writer.send(
            partition["topic"], b"new", timestamp_ms=then_ms, partition=partition["partition"]
        )
        assert (await delivery).offset == partition["end"] + 1


@pytest.mark.parametrize("opened", [Path(__file__).parent / "0.1.0"], ids=["0.1.0"], indirect=True)
async def test_a_topic_of_then_can_be_compacted(opened: Opened) -> None:
    """It has every codec, tombstones, and records without a key, which go."""
    admin, compact = opened.admin, {"cleanup_policy": "compact", "max_compaction_lag_ms": "1"}
    await admin.alter_topic_settings("codecs", set=compact)
    (before,) = (each for each in opened.partitions if each["topic"] == "codecs")
    last = {record[3]: record for record in before["records"] if record[3] is not None}
    expected = before | {"records": sorted(last.values())}
    async with asyncio.timeout(120):
        while await expected_partition(opened.cluster.bootstrap, admin, "codecs", 0) != expected:
            await asyncio.sleep(0.2)
    assert [each.identical for each in await admin.verify_replicas(["codecs"])] == [True]
