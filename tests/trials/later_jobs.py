"""`make trial NAME=later-jobs`: jobs with due times, through kills, a switchover and a restore.

    python -m tests.trials.later_jobs JOBS SECONDS

The jobs are due at random times within SECONDS, and jobs without a due time are sent all the while. The queue
starts in the east, is switched over to the west, and is restored from the west's backup in the north. In each
cluster, workers and the queue's host are killed with -9.
"""

import asyncio
import logging
import os
import random
import signal
import sys
from collections import Counter
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime

from streamkeep import Admin, Producer, QueueConsumer
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.support.cli.program import STREAMCTL
from tests.support.processes.cluster import Cluster
from tests.trials.mirroring.regions import caught_up, run_trial, two_regions

NAME = "jobs"
WORKERS = 3
LEAD_S = 45
"""How long after the start the first job is due, by when most have been sent."""
SENT_AT_ONCE = 1_000
PATIENCE_S = 900

rng = random.Random(1)


def now_s():
    return RealClock().now_ms() / 1_000


async def work(bootstrap, path):
    """Append a line for each job: its value, which ends with its due time, and the time."""
    log = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)

    async def handle(job):
        os.write(log, b"%s %f\n" % (job.value, now_s()))

    async with QueueConsumer(bootstrap, NAME, queue=NAME) as queue:
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, queue.stop)
        await queue.run(handle, concurrency=10)


class Region:
    """The workers and the steady sender of one cluster."""

    def __init__(self, name, cluster, admin, checks):
        self.name, self.cluster, self.admin, self.checks = name, cluster, admin, checks
        self.sent, self.workers, self._is_stopping = set(), [], False
        self.logs = {}
        """The file of each worker that has been started."""

    async def streamctl(self, *words):
        process = await asyncio.create_subprocess_exec(*STREAMCTL, *words, "-b", self.cluster.bootstrap)
        assert await process.wait() == 0, f"{words} failed"

    async def enable_bucket(self):
        (bucket := self.cluster.folder / "bucket").mkdir()
        await self.streamctl("tier", "enable", bucket.as_uri())
        return bucket.as_uri()

    @asynccontextmanager
    async def running(self):
        self.workers = [await self._start_worker() for _ in range(WORKERS)]
        await self.until(lambda info: len(info.members) == WORKERS)
        sending = asyncio.create_task(self._send_steadily())
        try:
            yield sending
            await self.stop_sending(sending)
        finally:
            await cancel_and_wait(sending)
            for each in self.workers:
                with suppress(ProcessLookupError):
                    each.terminate()
            await asyncio.gather(*(each.wait() for each in self.workers))

    async def stop_sending(self, sending):
        self._is_stopping = True
        await sending
        await asyncio.sleep(1)  # The host hears of new records with a delay.
        await self.until(lambda info: not (info.backlog or info.is_incomplete))

    async def _start_worker(self):
        log = self.cluster.folder / f"runs-{len(self.logs)}"
        log.touch()
        arguments = "worker", self.cluster.bootstrap, log
        worker = await asyncio.create_subprocess_exec(sys.executable, "-m", __spec__.name, *arguments)
        self.logs[worker] = log
        return worker

    async def _send_steadily(self):
        async with Producer(self.cluster.bootstrap) as producer:
            while not self._is_stopping:
                name = f"plain-{self.name}-{len(self.sent)}"
                await producer.send_and_wait(NAME, f"{name} {now_s()}".encode())
                self.sent.add(name)
                await asyncio.sleep(0.05)

    async def until(self, condition):
        async with asyncio.timeout(PATIENCE_S):
            while not condition(info := await self.admin.describe_queue(NAME)):
                await asyncio.sleep(0.5)
        return info

    async def kill_workers_and_host(self):
        """Kill them once another thousand jobs have finished, so that the schedule is running."""
        before = await self.admin.describe_queue(NAME)
        await self.until(lambda info: info.acknowledged > before.acknowledged + 1_000 or not info.waiting)
        for number in rng.sample(range(WORKERS), 2):
            self.workers[number].kill()
            await self.workers[number].wait()
            self.workers[number] = await self._start_worker()
        partition = (await self.admin.describe_topic(OFFSETS_TOPIC)).partitions[partition_of_group(NAME)]
        await (host := self.cluster.brokers[partition.leader]).kill()
        await asyncio.sleep(1)
        await self.cluster.start(host)
        await self.admin.pause_queue(NAME)  # On a slow machine, no jobs would be left for the next cluster.
        await self.admin.wait_until_in_sync(OFFSETS_TOPIC, NAME, timeout_ms=PATIENCE_S * 1_000)
        info = await self.until(lambda info: len(info.members) == WORKERS)
        await self.admin.resume_queue(NAME)
        self.checks.note(f"killed two workers and the host in the {self.name}; {info.waiting:,} jobs wait")

    async def expect_counts_of(self, before, how):
        after = await self.admin.describe_queue(NAME)
        self.checks.expect(
            after.waiting == before.waiting + before.leased > 0 and after.acknowledged == before.acknowledged,
            f"{how} with {after.waiting:,} waiting and {after.acknowledged:,} acknowledged jobs",
        )

    def runs(self):
        """Yield each run's job, due time and time, and whether its worker lived to acknowledge it."""
        for worker, log in self.logs.items():
            for name, due_s, ran_s in map(str.split, log.read_text().splitlines()):
                yield name, float(due_s), float(ran_s), worker.returncode == 0


async def send_later_jobs(bootstrap, count, span_s):
    start_s, sent = now_s() + LEAD_S, []
    async with Producer(bootstrap) as producer:
        for first in range(0, count, SENT_AT_ONCE):
            numbers = range(first, min(count, first + SENT_AT_ONCE))
            times_s = [round(start_s + rng.random() * span_s, 2) for _ in numbers]
            values = [b"later-%d %.2f" % each for each in zip(numbers, times_s, strict=True)]
            due = [datetime.fromtimestamp(each, UTC) for each in times_s]
            sent.append(await producer.send_many(NAME, values, due=due))
            await asyncio.sleep(0)
        for deliveries in sent:
            await deliveries


def judge(checks, regions, count):
    seen, acknowledged, tally = set(), set(), Counter()
    for region in regions:
        finished = set()
        for name, due_s, ran_s, is_acknowledged in region.runs():
            seen.add(name)
            tally.update(runs=1, early=ran_s < due_s, again=name in acknowledged)
            if is_acknowledged:
                finished.add(name)
        acknowledged |= finished
    later, plain = (
        {f"later-{number}" for number in range(count)},
        {name for each in regions for name in each.sent},
    )
    missing, early = len(later - seen), tally["early"]
    checks.expect(not (missing or early), f"{count:,} jobs with due times: {missing} missing, {early} early")
    checks.expect(plain <= seen, f"{len(plain):,} jobs without: {len(plain - seen)} missing")
    checks.expect(not tally["again"], f"{tally['again']} jobs that finished before a copy ran again after it")
    checks.note(f"{tally['runs'] - len(seen)} runs were repetitions after kills")


async def in_east_and_west(regions, east, west, count, span_s):
    """Return the URL of the west's backup, and the queue's description at that time."""
    _, url = await east.enable_bucket(), await west.enable_bucket()
    await east.streamctl("topic", "create", NAME, "--partitions", "3", "--set", f"retain_for={NAME}")
    await east.admin.create_queue(NAME, NAME)
    await regions.link.start()
    await send_later_jobs(east.cluster.bootstrap, count, span_s)
    async with east.running():
        await east.until(lambda info: info.waiting + info.leased + info.acknowledged >= count)
        for _ in range(2):
            await east.kill_workers_and_host()
    await caught_up(west.admin, [NAME])
    report = await regions.command("switchover", regions.link.file)
    east.checks.expect(not report["warnings"], f"the switchover's warnings: {report['warnings']}")
    await west.expect_counts_of(await east.admin.describe_queue(NAME), "switched over")
    await regions.link.close()
    await east.cluster.close()
    await west.streamctl("cluster", "defaults", "--set", "tier=on", "--yes")
    async with west.running():
        await west.kill_workers_and_host()
    await west.streamctl("backup", "create")
    return url, await west.admin.describe_queue(NAME)


async def trial(folder, checks, count, span_s):
    async with two_regions(folder, ["*"], 3) as regions:
        east = Region("east", regions.east, regions.east_admin, checks)
        west = Region("west", regions.west, regions.west_admin, checks)
        url, backed_up = await in_east_and_west(regions, east, west, count, span_s)
    (folder / "north").mkdir()
    async with Cluster(folder / "north", brokers=3) as cluster, Admin(cluster.bootstrap) as admin:
        north = Region("north", cluster, admin, checks)
        await north.streamctl("backup", "restore", url, "--yes")
        await north.expect_counts_of(backed_up, "restored")
        async with north.running() as sending:
            await north.kill_workers_and_host()
            await north.stop_sending(sending)
            info = await north.until(lambda info: not info.waiting + info.leased)
        total = count + sum(len(each.sent) for each in (east, west, north))
        checks.expect(
            info.acknowledged == total,
            f"{info.acknowledged:,} acknowledgements for {total:,} jobs; {info.dead} dead",
        )
    judge(checks, (east, west, north), count)


if __name__ == "__main__":
    if sys.argv[1] == "worker":
        logging.disable(logging.WARNING)
        asyncio.run(work(*sys.argv[2:]))
    else:
        run_trial(trial, int(sys.argv[1]), float(sys.argv[2]))
