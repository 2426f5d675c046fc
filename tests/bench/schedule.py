"""`make bench ONLY=schedule`: what a large schedule costs a queue, on three brokers.

Jobs of 100 bytes are due at random within 30 days, and each is followed by an immediate one. With `--fixed`,
all are due three days after they are sent, and only the host's memory is measured. The topic's `retain_for`
names the queue.
"""

import argparse
import asyncio
import logging
import random
import tempfile
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from itertools import count, pairwise
from pathlib import Path
from statistics import median

from streamkeep import Admin, Client, Producer, QueueConsumer
from streamkeep.producer.due import due_of
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.bench.queues import VALUE, Stopwatch, against
from tests.support.processes.cluster import Cluster
from tests.trials.later_jobs import now_s
from tests.trials.memory import resident_mib

FULL = "full"
EMPTY = next(
    name for each in count() if partition_of_group(name := f"empty-{each}") == partition_of_group(FULL)
)
"""A queue on the same host, which has no jobs for later."""
SENT_AT_ONCE = 200
MONTH_S = 30 * 86_400
BURST = 200_000
WATCH_S = 60


class Stage:
    def __init__(self, cluster, client, producer):
        self.cluster, self.client, self.producer, self.admin = cluster, client, producer, Admin(client)
        self.late_s, self.immediate_at_s = [], []

    async def host(self):
        topic = await self.admin.describe_topic(OFFSETS_TOPIC)
        return self.cluster.brokers[topic.partitions[partition_of_group(FULL)].leader]

    async def note(self, job):
        if due_ms := due_of(job.headers):
            self.late_s.append(now_s() - due_ms / 1_000)
        elif job.value == b"tick":
            self.immediate_at_s.append(now_s())

    @asynccontextmanager
    async def working(self):
        async with QueueConsumer(self.client, FULL, queue=FULL) as queue:
            running = asyncio.create_task(queue.run(self.note, concurrency=50))
            yield
        await running

    async def load(self, jobs, *, is_fixed):
        rng, start_s = random.Random(1), now_s()
        async with self.working():
            for first in range(0, jobs, SENT_AT_ONCE):
                if is_fixed:
                    sent = await self.producer.send_many(FULL, [VALUE] * SENT_AT_ONCE, due=timedelta(days=3))
                else:
                    times_s = (start_s + rng.random() * MONTH_S for _ in range(SENT_AT_ONCE))
                    due = [each for at_s in times_s for each in (datetime.fromtimestamp(at_s, UTC), None)]
                    sent = await self.producer.send_many(FULL, [VALUE] * len(due), due=due)
                if not is_fixed or first % (10 * SENT_AT_ONCE) == 0:
                    await sent
            await self.producer.flush()
            await asyncio.sleep(1)
            while (info := await self.admin.describe_queue(FULL)).backlog + info.leased:
                await asyncio.sleep(0.5)
        return info.waiting

    async def rate(self, name):
        """Return how many jobs a second a worker takes from a backlog of immediate ones."""
        for _ in range(0, BURST, 10_000):
            await (await self.producer.send_many(name, [VALUE] * 10_000))
        watch = Stopwatch(BURST)

        async def handle(job):
            if not job.headers and watch.tick():
                queue.stop()

        async with QueueConsumer(self.client, name, queue=name) as queue:
            await queue.run(handle, concurrency=50)
            return watch.result()[0]

    async def tick(self):
        while True:
            await self.producer.send(FULL, b"tick")
            await asyncio.sleep(0.02)

    async def watch(self, *, kills_host):
        """Return the lateness of the jobs that come due, and the longest pause of the immediate ones."""
        async with self.working():
            ticking = asyncio.create_task(self.tick())
            await asyncio.sleep(3)
            self.late_s, self.immediate_at_s = [], [now_s()]
            if kills_host:
                await (await self.host()).kill()
            await asyncio.sleep(WATCH_S)
            await cancel_and_wait(ticking)
            times_s = [*self.immediate_at_s, now_s()]
        return self.late_s, max(later - earlier for earlier, later in pairwise(times_s))


async def show_speed(stage, rounds):
    ratios = [await stage.rate(FULL) / await stage.rate(EMPTY) for _ in range(rounds)]
    spread, ratio = f"{min(ratios):.2f} to {max(ratios):.2f}", median(ratios)
    print(
        f"immediate jobs: {ratio:.2f} of the rate without a schedule ({spread}) {against(ratio >= 0.9, 0.9)}"
    )
    for kills_host, target_s in ((False, 1), (True, 60)):
        late_s, pause_s = await stage.watch(kills_host=kills_host)
        latest_s, when = (
            max(late_s, default=0),
            "after the host is killed" if kills_host else "on a healthy host",
        )
        verdict = against(late_s and latest_s <= target_s, f"{target_s} s")
        print(f"{len(late_s)} due jobs {when}: at most {latest_s:.2f} s late {verdict}", flush=True)
    print(f"immediate jobs resume after {pause_s:.2f} s {against(pause_s <= 2, '2 s')}")


async def measure(folder, options):
    async with (
        Cluster(folder, brokers=3) as cluster,
        Client(cluster.bootstrap) as client,
        Producer(client) as producer,
    ):
        stage = Stage(cluster, client, producer)
        for name in (FULL, EMPTY):
            await stage.admin.create_topic(name, partitions=3, settings={"retain_for": name})
            await stage.admin.create_queue(name, name)
        host = await stage.host()
        before_mib = resident_mib(host.pid)
        waiting = await stage.load(options.jobs, is_fixed=options.fixed)
        grown_mib = resident_mib(host.pid, "VmHWM") - before_mib
        verdict = against(grown_mib <= 128, "128 MiB")
        print(f"{waiting:,} jobs wait: the host grew by at most {grown_mib:.0f} MiB {verdict}", flush=True)
        if not options.fixed:
            await show_speed(stage, options.rounds)
            print(f"the new host has used {resident_mib((await stage.host()).pid, 'VmHWM'):.0f} MiB")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--fixed", action="store_true")
    logging.disable(logging.ERROR)
    with tempfile.TemporaryDirectory() as home:
        asyncio.run(measure(Path(home), parser.parse_args()))


if __name__ == "__main__":
    main()
