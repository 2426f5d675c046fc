"""A mirror topic on a simulated cluster, and a scripted link that writes hand-made frames to it."""

import asyncio

from streamkeep import Consumer, errors
from streamkeep._cluster.connections import Purpose
from streamkeep.admin.mirror_topics import alter_mirrors, create_mirror
from streamkeep_common import methods
from streamkeep_common.errors import raise_if_error
from streamkeep_common.records.compacted import Stamp, compacted_frame
from streamkeep_common.records.frame import stamp
from streamkeep_common.records.markers import marker_batch
from streamkeep_common.seams import RpcError
from streamkeep_proto.v1.broker_pb2 import (
    READ_UNCOMMITTED,
    DescribeLogDirsRequest,
    ListOffsetsRequest,
    PartitionBatch,
    ProduceRequest,
)
from streamkeep_proto.v1.coordinator_pb2 import MirrorChange, NewTopic
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR, TOPIC_WRITABLE
from streamkeep_proto.v1.mirroring_pb2 import MirrorAppendRequest, MirrorPush, MirrorStart
from streamkeep_proto.v1.replication_pb2 import HashReplicasRequest
from tests.support.record_batches import encode_batch

SOURCE_EPOCH = 77
PATIENCE_S = 60


def batch_of(values, *, producer_id=1, producer_epoch=0, sequence=0, time_ms=1_000, **more):
    return encode_batch(
        values=values,
        timestamps_ms=time_ms,
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        base_sequence=sequence,
        **more,
    )


def framed(batch, offset):
    """The batch as the source stores it. It was appended in 2100, so its producer never expires."""
    stamps = {"leader_epoch": SOURCE_EPOCH, "append_time_ms": 4_102_444_800_000, "log_append_time": False}
    return stamp(batch, batch.records, base_offset=offset, **stamps) + batch.records


def frame(offset, *values, **options):
    return framed(batch_of(values, **{"sequence": offset, **options}), offset)


def numbered(first, end, tag=b"v"):
    """One frame for each offset, with values such as v7."""
    return b"".join(frame(offset, tag + b"%d" % offset) for offset in range(first, end))


def values(first, end, tag=b"v"):
    return {offset: tag + b"%d" % offset for offset in range(first, end)}


def marker(offset, producer_id, producer_epoch, *, commit):
    return framed(marker_batch(producer_id, producer_epoch, commit=commit, now_ms=1_000), offset)


def compacted(first, end, offset, key, value, *, flags=0):
    """A frame that the source has compacted down to one record."""
    record = {"offsets": [offset], "keys": [key], "values": [value], "timestamps_ms": [1_000]}
    return compacted_frame(first, end, Stamp(SOURCE_EPOCH, 1_000, flags), **record)


async def eventually(attempt):
    """Repeat `attempt` until it neither fails an assertion nor meets an error that passes by itself."""
    deadline = asyncio.get_running_loop().time() + PATIENCE_S
    while True:
        try:
            return await attempt()
        except (AssertionError, RpcError, errors.StreamkeepError) as error:
            is_final = isinstance(error, errors.StreamkeepError) and not error.retriable
            if is_final or asyncio.get_running_loop().time() > deadline:
                raise
        await asyncio.sleep(0.1)


class Writer:
    """One subscription on its own MirrorAppend stream. `end` is the log end that the broker last reported."""

    def __init__(self, stream):
        self.stream, self.end = stream, None

    async def send(self, frames=b"", **fields):
        push = MirrorPush(**{"subscription": 1, "previous_end_offset": self.end, "frames": frames, **fields})
        await self.stream.send(MirrorAppendRequest(pushes=[push]))

    async def push(self, frames=b"", **fields):
        await self.send(frames, **fields)
        return await self.result()

    async def result(self):
        while not (response := await self.stream.receive()).results:
            pass
        (result,) = response.results
        raise_if_error(result.error)
        self.end = result.end_offset
        return result


class Topic:
    """Partition 0 of a topic on a `tests.simulator.transactions.stage.Stage`."""

    def __init__(self, stage, name):
        self.stage, self.name, self.client = stage, name, stage.client

    @classmethod
    async def mirror(cls, stage, *, cuts=(), replicas=0, **settings):
        change = MirrorChange(state=TOPIC_MIRROR, link="east-west", peer_cluster_id="east", cuts=cuts)
        new = NewTopic(name="m", partitions=1, replication_factor=replicas, settings=settings, mirror=change)
        await create_mirror(stage.client, new)
        return cls(stage, "m")

    async def info(self):
        return await self.stage.admin.describe_topic(self.name)

    async def alter(self, state=TOPIC_MIRROR, **fields):
        info = await self.info()
        change = MirrorChange(
            topic_id=info.topic_id,
            expected_version=info.mirror.version,
            state=state,
            link="east-west",
            **fields,
        )
        return (await alter_mirrors(self.client, [change]))[0]

    async def cut(self, offset, kind, state=TOPIC_MIRROR):
        await self.alter(state, cuts=[{"offset": offset, "kind": kind}])

    async def promote(self, end):
        await self.alter(TOPIC_WRITABLE, promotions=[{"offset": end}])

    async def leader(self):
        async def find():
            leader = (await self.info()).partitions[0].leader
            assert leader
            assert self.stage.cluster.brokers[leader].machine is not None
            return leader

        return await eventually(find)

    async def followers(self):
        leader = await self.leader()
        return [each for each in (await self.info()).partitions[0].replicas if each != leader]

    async def _open(self, method):
        channel = self.client.connections.channel(f"broker-{await self.leader()}:7201", Purpose.PRODUCE)
        return channel.open(method)

    async def subscribe(self, version=None):
        async def attempt():
            info = await self.info()
            writer = Writer(await self._open(methods.MIRROR_APPEND))
            start = MirrorStart(subscription=1, topic_id=info.topic_id)
            start.mirror_version = info.mirror.version if version is None else version
            await writer.stream.send(MirrorAppendRequest(start=[start]))
            try:
                await writer.result()
            except errors.UnknownTopicError as error:  # the broker has not heard of the new topic yet
                raise AssertionError from error
            return writer

        return await eventually(attempt)

    async def produce(self, batch):
        """Send one batch as a producer would in the current leader epoch, and return its offset."""

        async def attempt():
            info = await self.info()
            stream = await self._open(methods.PRODUCE)
            epoch = info.partitions[0].leader_epoch
            item = PartitionBatch(topic_id=info.topic_id, batch=batch, leader_epoch=epoch)
            await stream.send(ProduceRequest(batches=[item]))
            while not (response := await stream.receive()).results:
                pass
            stream.cancel()
            raise_if_error(response.results[0].error)
            return response.results[0].base_offset

        return await eventually(attempt)

    async def read(self, **options):
        """The values that a new reader finds, by offset."""
        async with Consumer(self.client, **options) as consumer:
            await consumer.assign([(self.name, 0)])
            ends = await consumer.end_offsets([(self.name, 0)])
            return {record.offset: record.value async for record in consumer.records(until=ends)}

    async def offset(self, position, isolation=READ_UNCOMMITTED):
        async def attempt():
            request = ListOffsetsRequest(
                partitions=[{"topic_id": (await self.info()).topic_id, "position": position}],
                isolation=isolation,
            )
            (listed,) = (await self._call(await self.leader(), methods.LIST_OFFSETS, request)).offsets
            raise_if_error(listed.error)
            return listed.offset

        return await eventually(attempt)

    async def replica(self, broker):
        (directory,) = (await self._call(broker, methods.DESCRIBE_LOG_DIRS, DescribeLogDirsRequest())).dirs
        found = [each for each in directory.replicas if each.topic == self.name]
        assert found
        return found[0]

    async def in_sync(self):
        """Wait until all replicas are in sync and have the same bytes, and return their log end."""

        async def attempt():
            info = await self.info()
            (partition,) = info.partitions
            assert set(partition.isr) == set(partition.replicas)
            request = HashReplicasRequest(
                replicas=[{"topic_id": info.topic_id, "from_offset": -1, "to_offset": -1}]
            )
            found = [await self._call(each, methods.HASH_REPLICAS, request) for each in partition.replicas]
            (first, *others) = (each.replicas[0] for each in found)
            assert not first.error.code
            assert first.high_watermark == first.log_end_offset
            assert all(
                (each.sha256, each.log_end_offset) == (first.sha256, first.to_offset) for each in others
            )
            return first.log_end_offset

        return await eventually(attempt)

    async def _call(self, broker, method, request):
        return await self.client.call_broker(f"broker-{broker}:7201", method, request)
