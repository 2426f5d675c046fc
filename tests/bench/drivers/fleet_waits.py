"""Small writes for which the caller waits: a lone record, a transaction's commit, and offset commits.

usage: fleet_waits.py streamkeep|kafka BOOTSTRAP

Prints one JSON line. This script also runs in Kafka's environment and with the SDK of an earlier release.
"""

import asyncio
import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, closing

NAME = f"waits-{os.getpid()}"
RECORD_BYTES = 100
LONE_RECORDS = 400
GROUPS = [f"{NAME}-{number}" for number in range(32)]
COMMIT_S = 2


async def measure_streamkeep(bootstrap):
    from drive_streamkeep import sync
    from transact_streamkeep import latencies

    from streamkeep import Admin, Client, Consumer, Producer

    async def commit_until(member, end_s):
        count = 0
        while time.perf_counter() < end_s:
            count += 1
            await member.commit({(NAME, 0): count})
        return count

    async with Client(bootstrap) as client, Admin(client) as admin, AsyncExitStack() as stack:
        await admin.create_topic(NAME, partitions=1)
        await admin.wait_until_in_sync(NAME)
        members = [await stack.enter_async_context(Consumer(client, group=group)) for group in GROUPS]
        await asyncio.gather(*(each.subscribe(NAME) for each in members))
        while not all(each.assignment() for each in members):
            await asyncio.sleep(0.1)
        end_s = time.perf_counter() + COMMIT_S
        commits = sum(await asyncio.gather(*(commit_until(each, end_s) for each in members)))
    record = await sync(bootstrap, NAME, RECORD_BYTES, LONE_RECORDS)
    async with Producer(bootstrap, transactional_id=NAME) as producer:
        return record, await latencies(producer, NAME, b"x" * RECORD_BYTES), commits


def measure_kafka(bootstrap):
    from confluent_kafka import Consumer, Producer, TopicPartition
    from confluent_kafka.admin import AdminClient, NewTopic
    from drive_kafka import sync
    from transact_kafka import PRODUCER, latencies

    def commit_for_a_while(group):
        with closing(Consumer({**cluster, "group.id": group})) as member:
            member.committed([TopicPartition(NAME, 0)], 60)
            count, end_s = 0, time.perf_counter() + COMMIT_S
            while time.perf_counter() < end_s:
                count += 1
                member.commit(offsets=[TopicPartition(NAME, 0, count)], asynchronous=False)
            return count

    cluster = {"bootstrap.servers": bootstrap}
    admin = AdminClient(cluster)
    admin.create_topics([NewTopic(NAME, 1, 3)])[NAME].result()
    record = sync(bootstrap, NAME, RECORD_BYTES, LONE_RECORDS)
    with ThreadPoolExecutor(len(GROUPS)) as threads:
        commits = sum(threads.map(commit_for_a_while, GROUPS))
    producer = Producer({**cluster, **PRODUCER, "transactional.id": NAME})
    producer.init_transactions()
    return record, latencies(producer, NAME, b"x" * RECORD_BYTES), commits


if __name__ == "__main__":
    system, bootstrap = sys.argv[1:]
    measured = measure_kafka(bootstrap) if system == "kafka" else asyncio.run(measure_streamkeep(bootstrap))
    record, transaction, commits = measured
    figures = {
        "a lone record's acknowledgement, p50 in ms": record["p50"],
        "a transaction's commit, p50 in ms": transaction["commit p50"],
        f"offset commits a second, {len(GROUPS)} groups": commits / COMMIT_S,
    }
    print(json.dumps(figures))
