"""One round of the transactions benchmark for each JSON command: rates in records a second, times in ms."""

import asyncio
import json
import sys
import time

from drive_streamkeep import percentiles

from streamkeep import Admin, Consumer, Producer

COMMITS = 200


async def produce(bootstrap, topic, chunks, *, flushes):
    async with Producer(bootstrap) as producer:
        began = time.perf_counter()
        for values in chunks:
            await producer.send_many(topic, values)
            if flushes:
                await producer.flush()
        await producer.flush()
        return time.perf_counter() - began


async def transact(producer, topic, chunks):
    began = time.perf_counter()
    for values in chunks:
        async with producer.transaction() as transaction:
            await transaction.send_many(topic, values)
    return time.perf_counter() - began


async def read(bootstrap, topic, records, isolation):
    async with Consumer(bootstrap, isolation=isolation) as consumer:
        await consumer.assign([(topic, 0)])
        batches = consumer.batches()
        got = len(await anext(batches))
        began = time.perf_counter()
        while got < records:
            got += len((await anext(batches)).values)
        return time.perf_counter() - began


async def transform(bootstrap, producer, source, target, *, records, each):
    async with Consumer(bootstrap, group=target) as consumer:
        await consumer.subscribe(source)
        batches, done, began = consumer.batches(), 0, None
        while done < records:
            values = []
            while len(values) < min(each, records - done):
                values += (await anext(batches)).values
                began = began or time.perf_counter()
            async with producer.transaction() as transaction:
                await transaction.send_many(target, [value.upper() for value in values])
                transaction.commit_offsets(consumer)
            done += len(values)
        return time.perf_counter() - began


async def latencies(producer, topic, value):
    """Of the commit alone, after the record was acknowledged, and of the whole transaction."""
    times = {"commit": [], "transaction": []}
    for _ in range(COMMITS):
        began = time.perf_counter()
        async with producer.transaction() as transaction:
            await transaction.send(topic, value)
            await producer.flush()
            sent = time.perf_counter()
        times["commit"].append((time.perf_counter() - sent) * 1e3)
        times["transaction"].append((time.perf_counter() - began) * 1e3)
    return {f"{name} {rank}": ms for name, taken in times.items() for rank, ms in percentiles(taken).items()}


async def one_round(bootstrap, *, name, replicas, transactions, each, size):
    topics = plain, source, target = [f"{name}-{part}" for part in ("plain", "source", "target")]
    chunks, records = [[b"x" * size] * each] * transactions, transactions * each
    async with Admin(bootstrap) as admin, Producer(bootstrap, transactional_id=name) as producer:
        for topic in topics:
            await admin.create_topic(topic, partitions=1, replication_factor=replicas)
        times = await latencies(producer, target, b"x" * size)
        seconds = {
            "plain": await produce(bootstrap, plain, chunks, flushes=False),
            "flushed": await produce(bootstrap, plain, chunks, flushes=True),
            "transactions": await transact(producer, source, chunks),
        }
        for isolation in ("read_uncommitted", "read_committed"):
            seconds[isolation] = await read(bootstrap, source, records, isolation)
        seconds["transform"] = await transform(
            bootstrap, producer, source, target, records=records, each=each
        )
    return times | {figure: records / took for figure, took in seconds.items()}


if __name__ == "__main__":
    for line in sys.stdin:
        print(json.dumps(asyncio.run(one_round(sys.argv[1], **json.loads(line)))), flush=True)
