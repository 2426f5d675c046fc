"""Transactions beside Kafka's: rates, commit latency, memory, and the pause when a host dies."""

import asyncio
import time

from streamkeep import Admin, Client, Producer
from streamkeep_common.topics import TRANSACTIONS_TOPIC, partition_of_transactional_id
from tests.bench.driver import Driver
from tests.bench.drivers.cpu_use import describe
from tests.bench.report import Figures, resident_mib

RECORDS = 500_000
PER_TRANSACTION = 10_000
SIZE = 100
PRODUCERS = 1_000

RATES = {
    "plain": "produce, no transactions",
    "flushed": "the same, flush every 10,000",
    "transactions": "transactions of 10,000",
    "read_uncommitted": "read uncommitted",
    "read_committed": "read committed",
    "transform": "consume-transform-produce",
}
SHARES = [("transactions", "plain"), ("transactions", "flushed"), ("read_committed", "read_uncommitted")]


def run_round(driver, number, share):
    transactions = max(1, round(RECORDS * share / PER_TRANSACTION))
    return driver.run(name=f"tx-{number}", transactions=transactions, each=PER_TRANSACTION, size=SIZE)


def compare(kafka, ours, *, nodes, rounds, share):
    """Print all figures. With several nodes, one broker of ours is dead afterwards."""
    drivers = [
        Driver(ours.python, "transact_streamkeep.py", ours.bootstrap, replicas=nodes),
        Driver(kafka.python, "transact_kafka.py", kafka.bootstrap, replicas=nodes, servers=kafka.pids()),
    ]
    figures = [Figures(), Figures()]
    for number in range(rounds + 1):
        for driver, counted in zip(drivers, figures, strict=True):
            measured = run_round(driver, number, share)
            for name, figure in measured.items() if number else ():
                counted.add(name, figure)
    for driver in drivers:
        driver.close()
    report(*figures)
    ours.stop()
    ours.start()  # memory that earlier work has freed would hide the growth
    grown_mib = asyncio.run(open_transactions_mib(ours))
    print(f"{PRODUCERS:,} open transactions: all brokers together grew by {grown_mib:.1f} MiB")
    if nodes > 1:
        print(
            f"host killed during a commit: {asyncio.run(host_death_s(ours)):.2f} s until the next has ended"
        )


def report(mine, theirs):
    print(
        f"{f'{SIZE} B, 1 partition':36}{'Streamkeep':>14}{'Kafka':>14}{'ratio':>8}   spread (ours, Kafka's)"
    )
    for name, title in RATES.items():
        ours, other = mine.median(name), theirs.median(name)
        spread = f"{mine.spread(name):.2f}, {theirs.spread(name):.2f}"
        print(f"{title:36}{ours:>12,.0f}/s{other:>12,.0f}/s{ours / other:>7.2f}x   {spread}")
    for name in ("commit p50", "commit p99", "transaction p50", "transaction p99"):
        ours, other = mine.median(name), theirs.median(name)
        print(f"{f'one record: {name}':36}{ours:>11.2f} ms{other:>11.2f} ms{ours / other:>7.2f}x")
    for part, whole in SHARES:
        ours, other = (each.median(part) / each.median(whole) for each in (mine, theirs))
        print(f"{f'{part} / {whole}':36}{ours:>13.2f}x{other:>13.2f}x")
    for name, title in RATES.items():
        print(f"CPU use of Kafka, {title}: {describe(theirs.median(f'{name} cores'))}")


async def open_transactions_mib(ours):
    """Each producer has its own produce stream and an open transaction in the same partition."""
    async with Client(ours.bootstrap) as client, Admin(client) as admin:
        await admin.create_topic("tx-open", partitions=1)
        producers = [
            Producer(client, transactional_id=f"open-{number}", transaction_timeout_ms=600_000)
            for number in range(PRODUCERS + 1)
        ]

        transactions = []

        async def begin(producer):
            await producer.start()
            transaction = await producer.begin_transaction()
            transactions.append(transaction)
            await (await transaction.send("tx-open", b"x" * SIZE))

        await begin(producers[0])
        before_mib = resident_mib(ours.pids("broker"))
        for first in range(1, len(producers), 50):
            await asyncio.gather(*map(begin, producers[first : first + 50]))
        grown_mib = resident_mib(ours.pids("broker")) - before_mib
        assert (await admin.describe_producers("tx-open", 0, open_transactions_only=True)).total == len(
            producers
        )
        for transaction in transactions:
            await transaction.abort()
        await asyncio.gather(*(producer.close() for producer in producers))
        return grown_mib


async def host_death_s(ours):
    """From SIGKILL until the interrupted commit and one more transaction have ended."""
    async with (
        Admin(ours.bootstrap) as admin,
        Producer(ours.bootstrap, transactional_id="orphan") as producer,
    ):
        await admin.create_topic("tx-orphan", partitions=1)
        hosts = await admin.describe_topic(TRANSACTIONS_TOPIC)
        transaction = await producer.begin_transaction()
        await (await transaction.send("tx-orphan", b"first"))
        committing = asyncio.create_task(transaction.commit())
        await asyncio.sleep(0.001)
        began = time.perf_counter()
        ours.kill(hosts.partitions[partition_of_transactional_id("orphan")].leader)
        await committing
        async with producer.transaction() as transaction:
            await transaction.send("tx-orphan", b"second")
        return time.perf_counter() - began
