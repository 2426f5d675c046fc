"""Applications that check what they read. Each runs in a process of its own, whose memory is measured."""

import asyncio
import json
import sys
from contextlib import aclosing, closing

from streamkeep import QueueConsumer
from streamkeep.streams import App, View
from tests.trials.size.data import Data, key_of
from tests.trials.size.writer import batches_of

MIB = 2**20
REPLAY_BYTES_PER_S = 2 * MIB

app = App("counter")
app.stream("visits", key=bytes, value=bytes).count().to("counts")


async def view(bootstrap, data):
    with View(bootstrap, "counts", key=bytes, value=int) as counts:
        assert len(counts) == data.keys, f"the view has {len(counts):,} keys"
        updated = data.records - data.keys
        for number in range(data.keys):
            assert counts[key_of(number)] == 1 + (number < updated), f"key {number} has a wrong count"


async def work(bootstrap, data):
    deliveries, left = bytearray(data.records), data.records
    async with QueueConsumer(bootstrap, data.topic, queue="workers") as queue:
        while left:
            jobs = await queue.take()
            for job in jobs:
                assert job.value == data.value(0, job.offset), f"job {job.offset} has changed"
                left -= not deliveries[job.offset]
                deliveries[job.offset] += 1
            await jobs.ack()
    print(f"{data.records - deliveries.count(1):,} jobs were repeated")


async def check(bootstrap, data):
    await data.check(bootstrap)


async def replay(bootstrap, data, mib):
    ends = [0] * data.partitions
    async with aclosing(batches_of(bootstrap, data.topic)) as batches:
        while sum(ends) * data.value_bytes < mib * MIB:
            batch = await anext(batches)
            data.check_batch(batch, ends)
            await asyncio.sleep(len(batch.values) * data.value_bytes / REPLAY_BYTES_PER_S)


async def replay_with_kafka(bootstrap, data, kafka_bootstrap, mib):
    from confluent_kafka import Consumer, TopicPartition

    ends = [0] * data.partitions
    with closing(Consumer({"bootstrap.servers": kafka_bootstrap, "group.id": "replay"})) as consumer:
        consumer.assign([TopicPartition(data.topic, each, 0) for each in range(data.partitions)])
        while sum(ends) * data.value_bytes < mib * MIB:
            messages = consumer.consume(500, 1)
            for each in messages:
                assert not each.error(), each.error()
                partition, offset = each.partition(), ends[each.partition()]
                assert (each.offset(), each.value()) == (offset, data.value(partition, offset))
                ends[partition] += 1
            await asyncio.sleep(len(messages) * data.value_bytes / REPLAY_BYTES_PER_S)


if __name__ == "__main__":
    fields, *arguments = json.loads(sys.argv[3])
    asyncio.run(globals()[sys.argv[1]](sys.argv[2], Data(*fields), *arguments))
