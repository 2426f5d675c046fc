"""`make bench-tls`: a cluster with TLS, passwords and ACLs beside one without, in one run, as ratios.

Rounds are interleaved, the first is dropped, and the median of the others counts.
"""

import argparse
import asyncio
import statistics
import time
from collections import defaultdict

from streamkeep import Acl, Admin, Client, Consumer, Password, Producer, Tls
from streamkeep.testing import Cluster

GOAL = 0.7
VALUES = [b"x" * 100] * 5_000


async def send(client, topic, records):
    async with Producer(client) as producer:
        for _ in range(records):
            await producer.send(topic, VALUES[0])


async def send_many(client, topic, records):
    async with Producer(client) as producer:
        for _ in range(0, records, len(VALUES)):
            await producer.send_many(topic, VALUES)


async def iterate(client, topic, records):
    async with Consumer(client) as consumer:
        await consumer.assign([(topic, 0)])
        async for record in consumer:
            if record.offset + 1 == records:
                return


async def batches(client, topic, records):
    async with Consumer(client) as consumer:
        await consumer.assign([(topic, 0)])
        async for batch in consumer.batches():
            records -= len(batch.values)
            if records <= 0:
                return


OPERATIONS = {send: 1, send_many: 4, iterate: 2, batches: 5}
"""With multiples of `--records`, so that each runs for a second or more. The time includes connecting."""


async def client_of(cluster):
    if cluster.tls is None:
        return Client(cluster.bootstrap)
    user = Password("bench", "correct horse")
    async with Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        await admin.create_user(user.user, user.password)
        await admin.add_acls([Acl("User:bench", each, "topic", "*") for each in ("read", "write", "delete")])
    return Client(cluster.bootstrap, tls=Tls(ca_file=cluster.tls.ca_file), credentials=user)


async def one_round(cluster, client, records):
    topic = await cluster.topic()
    for operation, multiple in OPERATIONS.items():
        began = time.perf_counter()
        await operation(client, topic, records * multiple)
        yield operation, records * multiple / (time.perf_counter() - began)
    await Admin(client).delete_topic(topic)


async def measure(brokers, rounds, records):
    rates = defaultdict(list)
    async with (
        Cluster(brokers=brokers, processes=True) as plain,
        Cluster(brokers=brokers, secure=True) as secure,
        await client_of(plain) as plain_client,
        await client_of(secure) as secure_client,
    ):
        for _ in range(rounds + 1):
            for name, cluster, client in (("plain", plain, plain_client), ("tls", secure, secure_client)):
                async for operation, rate in one_round(cluster, client, records):
                    rates[operation, name].append(rate)
    return {key: statistics.median(each[1:]) for key, each in rates.items()}


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.bench.tls", description=__doc__)
    parser.add_argument("--brokers", type=int, default=3, help="each has a replica (default 3)")
    parser.add_argument("--rounds", type=int, default=5, help="counted rounds (default 5)")
    parser.add_argument("--records", type=int, default=500_000, help="of 100 B for `send` (default 500,000)")
    rates = asyncio.run(measure(**vars(parser.parse_args())))
    print(f"{'':10}{'TLS':>14}{'plaintext':>14}{'ratio':>8}")
    ratios = {each: rates[each, "tls"] / rates[each, "plain"] for each in OPERATIONS}
    for each, ratio in ratios.items():
        figures = f"{rates[each, 'tls']:>12,.0f}/s{rates[each, 'plain']:>12,.0f}/s{ratio:>7.2f}x"
        print(f"{each.__name__:10}{figures}{'' if ratio >= GOAL else '  MISSED'}")


if __name__ == "__main__":
    main()
