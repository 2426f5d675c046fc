"""PostgreSQL to a topic on three replicas and on to a consumer, beside pg_recvlogical; and the sql sink.

Streams are timed from the first insert to the last row consumed, and their writer does not wait for fsync.
A row waits for the previous Streamkeep transaction to commit and then for its own, each of which also writes
the source's offset to a second partition.
"""

import asyncio
import statistics
import subprocess
import tempfile
from pathlib import Path
from time import perf_counter

import psutil
import psycopg

from streamkeep import Consumer
from streamkeep.connect.testing import run_once
from streamkeep.testing import Cluster
from tests.bench.drivers.cpu_use import PEER_CPU
from tests.connectors.connector_process import ConnectorProcess
from tests.connectors.postgres_server import PostgresServer

ROWS = 200_000
TIMED_INSERTS = 1_000
TOPIC = "bench.public.orders"
ORDERS = (
    "create table orders (id bigserial primary key, customer int, total numeric, note text, at timestamptz)"
)
INSERT = "insert into orders (customer, total, note, at) select n, 19.99, md5(n::text), now()"


def inserts(per_transaction):
    return [f"{INSERT} from generate_series(1, {per_transaction}) n"] * (ROWS // per_transaction)


async def receive(consumer, count):
    received = 0
    while received < count:
        received += sum(len(batch.values) for batch in await consumer.next_batches())
    return received


async def snapshot_rate(consumer):
    """From the first rows on, so without the start of the process."""
    left = ROWS - await receive(consumer, 1)
    began_s = perf_counter()
    return await receive(consumer, left) / (perf_counter() - began_s)


async def stream_rate(db, consumer, per_transaction):
    """From the first insert to the last row consumed. The writer's fsyncs must not set the pace."""
    statements = ["set synchronous_commit = off", *inserts(per_transaction)]
    began_s = perf_counter()
    await asyncio.gather(asyncio.to_thread(db.sql, *statements), receive(consumer, ROWS))
    return ROWS / (perf_counter() - began_s)


async def latencies_ms(db, consumer, count, rate=200):
    sent, arrived = [], []

    async def write():
        async with await psycopg.AsyncConnection.connect(db.url, autocommit=True) as connection:
            for number in range(1, count + 1):
                sent.append(perf_counter())
                await connection.execute(f"{INSERT} from generate_series(1, 1) n")
                await asyncio.sleep(sent[0] + number / rate - perf_counter())

    async def read():
        while len(arrived) < count:
            arrived.extend(await receive(consumer, 1) * [perf_counter()])

    await asyncio.gather(write(), read())
    return [(end - start) * 1000 for start, end in zip(sent, arrived, strict=True)]


def recvlogical_rate(db):
    """What the server can send: the first rows, undecoded, into /dev/null."""
    db.sql(
        "create publication peer for table orders",
        "select pg_create_logical_replication_slot('peer', 'pgoutput')",
        *inserts(100),
    )
    options = ["-o", "proto_version=1", "-o", "publication_names=peer", "-F", "0", "-f", "/dev/null"]
    command = [db.server.programs / "pg_recvlogical", "-d", db.url, "-S", "peer", "--start", *options]
    checkpointer = db.value("select pid from pg_stat_activity where backend_type = 'checkpointer'")
    with PEER_CPU.timing("pg_recvlogical and the servers", [psutil.Process(checkpointer).ppid()]):
        began_s = perf_counter()
        subprocess.run([*command, "-E", db.value("select pg_current_wal_lsn()")], check=True)
        return ROWS / (perf_counter() - began_s)


async def sink_rate(db, cluster):
    db.sql("create table mirror (like orders including indexes)")
    config = {"url": db.url, "table": "mirror"}
    began_s = perf_counter()
    await run_once(
        cluster.bootstrap, {"name": "mirror", "connector": "sql", "topics": [TOPIC], "config": config}
    )
    return db.value("select count(*) from mirror") / (perf_counter() - began_s)


async def measure(db, cluster, folder):
    db.sql(ORDERS)
    peer = recvlogical_rate(db)

    def show(what, rate):
        print(f"{what:40}{rate:9,.0f} rows/s  {rate / peer:.2f} x pg_recvlogical", flush=True)

    async def show_latency(what):
        percentiles = statistics.quantiles(await latencies_ms(db, consumer, TIMED_INSERTS), n=100)
        print(f"{what:40}p50 {percentiles[49]:.1f} ms, p99 {percentiles[98]:.1f} ms", flush=True)

    show("pg_recvlogical", peer)
    PEER_CPU.report()
    cluster.create_topic(TOPIC, replication_factor=3, settings={"cleanup_policy": "compact"})
    async with Consumer(cluster.bootstrap) as consumer:
        await consumer.assign([(TOPIC, 0)])
        with ConnectorProcess(folder, cluster.bootstrap, "bench", dsn=db.url, tables=["orders"]):
            show("snapshot", await snapshot_rate(consumer))
            await show_latency("insert to consumer")
            for size in (100, ROWS):
                show(f"stream, {size:,} rows a transaction", await stream_rate(db, consumer, size))
            await show_latency("the same, right after those rows")
    show("sql sink, upserts", await sink_rate(db, cluster))


def main():
    with (
        PostgresServer(fsync="on", max_wal_size="1GB") as server,
        Cluster(brokers=3, processes=True) as cluster,
        tempfile.TemporaryDirectory() as folder,
    ):
        asyncio.run(measure(server.main, cluster, Path(folder)))


if __name__ == "__main__":
    main()
