"""The workloads of the scale benchmark. Each takes a rig and a count, and adds to the rig's figures."""

from __future__ import annotations

import asyncio
import os
import random
import time
import urllib.request
from contextlib import AsyncExitStack

from streamctl.commands.rebalance.layout import Partition
from streamctl.commands.rebalance.planner import plan as plan_rebalance
from streamkeep import AtTime, Producer
from streamkeep_broker.kafka.wire import groups as wire
from streamkeep_broker.kafka.wire.metadata import METADATA, MetadataRequest
from streamkeep_common.methods import INIT_PRODUCER, PRODUCE
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.real.network import GrpcNetwork
from streamkeep_coordinator.metadata.placement.placement import Placement
from streamkeep_proto.v1.broker_pb2 import InitProducerRequest, PartitionBatch, ProduceRequest
from streamkeep_proto.v1.coordinator_pb2 import NewTopic
from tests.support.kafka.raw_client import RawClient
from tests.support.placed_cluster import PlacedCluster
from tests.support.record_batches import encode_batch

BATCHES = 300
ROLLS = 20
SEGMENT_BYTES = 4_096


async def write(producer, topic, value=b"x" * 100, partition=None):
    await (await producer.send(topic, value, partition=partition))


async def partitions(rig, count):
    with rig.cpu("create, s"):
        await rig.admin.create_topic("wide", partitions=count)
        await rig.in_sync()
        async with Producer(rig.bootstrap) as producer:
            await asyncio.gather(*(write(producer, "wide", partition=each) for each in range(count)))
    await rig.idle("idle")
    rig.memory()
    rig.open_files()
    async with Producer(rig.bootstrap) as producer:
        await write(producer, "wide")
        with rig.cpu("one small batch, ms", scale=1000 / BATCHES):
            for number in range(BATCHES):
                await write(producer, "wide", partition=number % count)
    async with rig.sdk_consumer("wide", count):
        await rig.idle("idle with an SDK consumer of all")
    with rig.kafka_consumer("wide", count):
        await rig.idle("idle with a Kafka consumer of all")
    await restarts(rig)


async def restarts(rig):
    with rig.cpu("failover, each survivor, s", [rig.cluster.brokers[2], rig.cluster.brokers[3]]):
        await rig.first.kill()
        while (await rig.admin.describe_cluster()).brokers[0].leaders:
            await asyncio.sleep(0.05)
        await rig.admin.list_topic_offsets(["wide"], "latest")
    await rig.start_again("restart after kill -9")
    await rig.first.stop()
    await rig.start_again("restart after SIGTERM")


async def topics(rig, count):
    with rig.cpu("create, s"):
        await rig.admin.create_topics([NewTopic(name=f"t{each}", partitions=1) for each in range(count)])
        await rig.in_sync()
        await rig.admin.list_offsets({(f"t{each}", 0): "latest" for each in range(count)})
    began_s = time.process_time()
    with rig.cpu("first write to each, coordinator, s", [rig.cluster.coordinator]):
        async with Producer(rig.bootstrap) as producer:
            for each in range(count):
                await producer.send(f"t{each}", b"x")
    rig.figures["first write to each, producer, s"] = time.process_time() - began_s
    await rig.idle("idle")
    rig.memory()
    async with RawClient(rig.kafka_address) as client:
        for name, times in (("first", 1), ("repeated", 10)):
            with rig.cpu(f"Kafka Metadata for all, {name}, ms", [rig.first], scale=1000 / times):
                for _ in range(times):
                    await client.call(METADATA, MetadataRequest(topics=None))


async def groups(rig, count):
    async def scrape():
        while True:
            url = f"http://{rig.first.flags['metrics-listen']}/metrics"
            await asyncio.to_thread(lambda url=url: urllib.request.urlopen(url).read())
            await asyncio.sleep(rig.idle_s / 2)

    await rig.admin.create_topic("t", partitions=20)
    for each in range(count):
        await rig.admin.alter_group_offsets(f"g{each}", {("t", number): 0 for number in range(20)})
    async with asyncio.TaskGroup() as tasks:
        scraping = tasks.create_task(scrape())
        await rig.idle("idle while scraped")
        scraping.cancel()
    rig.memory()
    await rig.first.stop()
    await rig.start_again("restart", rig.admin.list_groups)


async def clients(rig, count):
    await rig.admin.create_topic("t", partitions=1)
    async with AsyncExitStack() as stack:
        for _ in range(count):
            await write(await stack.enter_async_context(Producer(rig.bootstrap)), "t")
        await rig.idle("SDK producers")
    async with AsyncExitStack() as stack:
        for _ in range(count):
            await stack.enter_async_context(rig.sdk_consumer("t", 1))
        await rig.idle("SDK consumers")
    async with AsyncExitStack() as stack:
        for _ in range(count):
            stack.enter_context(rig.kafka_consumer("t", 1))
        await rig.idle("Kafka consumers")


async def roll(rig, name, count):
    """Each record fills a segment."""
    async with Producer(rig.bootstrap) as producer:
        with rig.cpu(name, scale=1000 / count):
            for _ in range(count):
                await write(producer, "t", os.urandom(SEGMENT_BYTES))


async def segments(rig, count):
    await rig.admin.create_topic("t", partitions=1, settings={"segment_bytes": SEGMENT_BYTES})
    await roll(rig, "roll, ms", count)
    await rig.first.stop()
    await rig.start_again("restart")
    with rig.cpu("first lookup by time, ms", scale=1000):
        await rig.admin.list_offsets({("t", 0): AtTime(RealClock().now_ms())})


async def producers(rig, count):
    await rig.admin.create_topic("t", partitions=1)
    topic_id = (await rig.admin.describe_topic("t")).topic_id
    channel = GrpcNetwork().dial(rig.first.address)
    stream = channel.open(PRODUCE)
    for first in range(0, count, 100):
        asked = (channel.call(INIT_PRODUCER, InitProducerRequest(), timeout_s=60) for _ in range(100))
        for number, each in enumerate(await asyncio.gather(*asked), start=first + 1):
            now_ms = RealClock().now_ms()
            batch = encode_batch(
                values=[b"x"],
                timestamps_ms=now_ms,
                producer_id=each.producer_id,
                producer_epoch=0,
                base_sequence=0,
            )
            batches = [PartitionBatch(topic_id=topic_id, batch=batch)]
            await stream.send(ProduceRequest(request_id=number, batches=batches))
        while (await rig.admin.list_offsets({("t", 0): "latest"}))["t", 0].offset < first + 100:
            await asyncio.sleep(0.01)
    stream.cancel()
    await channel.close()
    rig.memory()
    await rig.admin.alter_topic_settings("t", set={"segment_bytes": SEGMENT_BYTES})
    await roll(rig, "segment roll, ms", ROLLS)


async def member(client, generations):
    """Join, sync and send heartbeats, and join again when told to, as Kafka's clients do."""
    own = {"group_id": "fleet", "member_id": ""}
    protocols = [wire.JoinGroupRequestProtocol(name="range", metadata=b"")]
    about = {"session_timeout_ms": 45_000, "rebalance_timeout_ms": 300_000, "protocol_type": "bench"}
    while True:
        generations.pop(client, None)
        joined = await client.call(
            wire.JOIN_GROUP, wire.JoinGroupRequest(**own, **about, protocols=protocols)
        )
        own["member_id"] = joined.member_id
        sender = {**own, "generation_id": joined.generation_id}
        if (
            joined.error_code
            or (await client.call(wire.SYNC_GROUP, wire.SyncGroupRequest(**sender))).error_code
        ):
            continue
        generations[client] = joined.generation_id
        await asyncio.sleep(3)
        while not (await client.call(wire.HEARTBEAT, wire.HeartbeatRequest(**sender))).error_code:
            await asyncio.sleep(3)


async def members(rig, count):
    """They start within four seconds."""
    await rig.admin.create_topic("t", partitions=1)
    await rig.admin.alter_group_offsets("warm-up", {("t", 0): 0})
    generations, running = {}, []
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
        with rig.cpu("forming the group, s"):
            for _ in range(count):
                client = await stack.enter_async_context(RawClient(rig.kafka_address))
                running.append(tasks.create_task(member(client, generations)))
                await asyncio.sleep(4 / count)
            while len(generations) < count or len(set(generations.values())) > 1:
                await asyncio.sleep(0.1)
        rig.figures["generations"] = max(generations.values())
        for each in running:
            each.cancel()


async def brokers(rig, _count):
    """240 partitions get 200 keyed records a second."""
    await rig.admin.create_topic("t", partitions=240)
    await rig.in_sync()
    await rig.idle("idle")
    records = int(200 * rig.idle_s)
    async with Producer(rig.bootstrap) as producer:
        await asyncio.gather(*(write(producer, "t", partition=each) for each in range(240)))
        with rig.cpu("one record, each broker, ms", scale=1000 / records):
            for number in range(records):
                await producer.send("t", b"x" * 100, key=b"%d" % number)
                await asyncio.sleep(1 / 200)
    rig.memory()


def plan(count):
    """No servers: 30 brokers in three racks have topics of 100 partitions, and get three more brokers."""
    cluster, rng, placed = PlacedCluster("abc" * 10), random.Random(1), []
    placement, began_s = Placement(cluster.image), time.process_time()
    for topic in range(max(count // 100, 1)):
        placement.switch_topic(())
        size = int(rng.lognormvariate(16, 2))
        placed += [Partition(f"t{topic}", each, placement.place(3).replicas, size) for each in range(100)]
    placed_s = time.process_time()
    for rack in "abc":
        cluster.add(rack)
    plan_rebalance(cluster.image.brokers.values(), placed)
    return {"placing them, s": placed_s - began_s, "planning a rebalance, s": time.process_time() - placed_s}
