"""Hours of light traffic with default settings: `make trial NAME=endurance MINUTES=120`.

Three coordinators and three brokers run without a restart, so that a leak has time to show. Producers write
to a tiered and a compacted topic. A transactional copier, a queue and a librdkafka group read the first.
Every minute the metrics are scraped, and new clients create, use and delete a topic. In the end no record may
be missing anywhere, the copy must be exact, and the replicas must agree. `make soak` is the one with faults.
"""

import asyncio
import itertools
import logging
import shutil
import sys
import tempfile
import time
from collections import Counter
from contextlib import closing
from pathlib import Path

import confluent_kafka
import psutil

from streamkeep import Admin, Consumer, Producer, QueueConsumer, StreamkeepError
from tests.support.waiting import DEADLINE_S, eventually, until
from tests.trials.size.servers import default_cluster, kafka_bootstrap, scrape
from tests.trials.size.writer import Writer, batches_of, number_of

REPORT_EVERY_S = 20 * 60
VISIT_EVERY_S = 60
PAUSE_S = 3


class Endurance:
    def __init__(self, cluster, admin):
        self._cluster, self._admin, self._bootstrap = cluster, admin, cluster.bootstrap
        self._events = Writer(self._bootstrap, "events", burst=15, pause_s=PAUSE_S)
        self._table = Writer(self._bootstrap, "table", burst=40, pause_s=2 * PAUSE_S)
        self._jobs, self._read_by_kafka = Counter(), Counter()
        self._errors = Counter()
        self._visits = itertools.count()
        self._began_s = time.perf_counter()

    async def run(self, duration_s):
        await self._create_topics()
        async with asyncio.TaskGroup() as tasks:
            programs = (self._copy, self._work, self._read_with_librdkafka, self._visit)
            running = [tasks.create_task(self._keep_running(each)) for each in programs]
            async with self._events.running(), self._table.running():
                for at_s in (*range(0, duration_s, REPORT_EVERY_S), duration_s):
                    await asyncio.sleep(self._began_s + at_s - time.perf_counter())
                    await self._report()
            await self._check()
            for task in running:
                task.cancel()

    async def _create_topics(self):
        bucket = self._cluster.folder / "bucket"
        bucket.mkdir()
        await self._admin.wait_for_brokers(3)
        await self._admin.enable_tier(bucket.as_uri())
        await self._admin.create_topic("events", partitions=3, settings={"tier": "on"})
        await self._admin.create_topic("table", partitions=1, settings={"cleanup_policy": "compact"})
        await self._admin.create_topic("copies", partitions=1)

    async def _keep_running(self, program):
        """Start the program again whenever it ends or fails, as a supervisor would."""
        while not asyncio.current_task().cancelling():
            try:
                await program()
            except StreamkeepError as error:
                self._errors[f"{program.__name__.strip('_')}: {type(error).__name__}"] += 1
                await asyncio.sleep(PAUSE_S)

    async def _copy(self):
        async with (
            Producer(self._bootstrap, transactional_id="copier") as producer,
            Consumer(self._bootstrap, group="copiers") as consumer,
        ):
            await consumer.subscribe("events")
            while batches := await consumer.next_batches():
                async with producer.transaction(consumer) as transaction:
                    await transaction.send_many("copies", [x for batch in batches for x in batch.values])
                await asyncio.sleep(2 * PAUSE_S)

    async def _work(self):
        async def handle(job):
            self._jobs[number_of(job.value)] += 1

        async with QueueConsumer(self._bootstrap, "events", queue="workers") as queue:
            await queue.run(handle, concurrency=20)

    async def _read_with_librdkafka(self):
        options = {"group.id": "kafka", "auto.offset.reset": "earliest", "log_level": 2}
        options["bootstrap.servers"] = kafka_bootstrap(self._cluster)
        with closing(confluent_kafka.Consumer(options)) as consumer:
            consumer.subscribe(["events"])
            while True:
                for message in consumer.consume(10_000, 0):
                    if message.error():
                        self._errors[f"librdkafka: {message.error().name()}"] += 1
                    else:
                        self._read_by_kafka[number_of(message.value())] += 1
                await asyncio.sleep(PAUSE_S)

    async def _visit(self):
        name = f"visit-{next(self._visits)}"
        await self._admin.create_topic(name, partitions=1)
        async with Producer(self._bootstrap, transactional_id=name) as producer, producer.transaction() as tx:
            await tx.send(name, name.encode())
        async with Consumer(self._bootstrap, group=name) as consumer:
            await consumer.subscribe(name)
            [batch] = await consumer.next_batches()
            assert list(batch.values) == [name.encode()]
            await consumer.commit()
        await self._admin.delete_topic(name)
        for server in self._cluster.servers:
            await scrape(server)
        await asyncio.sleep(VISIT_EVERY_S)

    async def _report(self):
        heading = f"after {(time.perf_counter() - self._began_s) / 60:.0f} min"
        print(f"{heading:16}RSS MiB  open files  threads  time series  CPU s")
        for server in self._cluster.servers:
            assert server.is_running(), f"{server.name} has exited"
            process = psutil.Process(server.pid)
            print(
                f"{server.name:16}{process.memory_info().rss / 2**20:7.1f}{process.num_fds():12}"
                f"{process.num_threads():9}{len(await scrape(server)):13}{sum(process.cpu_times()[:4]):7.0f}"
            )
        print(self._events, self._table, sep="\n")
        print(f"errors of the other clients: {dict(self._errors) or 'none'}\n", flush=True)

    async def _check(self):
        events = await self._events.check()
        kept = await self._table.check(is_compacted=True)
        print(f"events has {len(events):,} records, and compaction has left {len(kept):,} in table")

        async def is_copied():
            batches = batches_of(self._bootstrap, "copies")
            copies = [number_of(value) async for batch in batches for value in batch.values]
            assert sorted(copies) == sorted(events), f"{len(copies):,} copies of {len(events):,} records"

        async def replicas_agree():
            partitions = await self._admin.verify_replicas(["events", "table", "copies"])
            assert all(each.identical for each in partitions), partitions

        await eventually(is_copied)
        for name, seen in (("the queue", self._jobs), ("librdkafka", self._read_by_kafka)):
            await until(lambda seen=seen: seen.keys() == events, DEADLINE_S)
            print(f"{name} got every record, with {seen.total() - len(seen):,} repetitions")
        await eventually(replicas_agree)
        print("nothing was lost, the transactional copy is exact, and the replicas agree", flush=True)


async def run(folder, duration_s):
    async with (
        default_cluster(folder, coordinators=3, brokers=3) as cluster,
        Admin(cluster.bootstrap) as admin,
    ):
        await Endurance(cluster, admin).run(duration_s)


def main(minutes="120"):
    folder = Path(tempfile.mkdtemp(prefix="streamkeep-endurance-"))
    print(f"logs and data are in {folder}, and stay there after a failure", flush=True)
    logging.basicConfig(filename=folder / "clients.log", format="%(asctime)s %(name)s %(message)s")
    asyncio.run(run(folder, round(float(minutes) * 60)))
    shutil.rmtree(folder)


if __name__ == "__main__":
    main(*sys.argv[1:])
