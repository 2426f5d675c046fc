"""`make trial NAME=later-jobs`: jobs with due times, through kills and a switchover.

    python -m tests.trials.later_jobs JOBS SECONDS

The jobs are due at random times within SECONDS, and jobs without a due time are sent all the while. Workers
and the queue's host are killed with -9 in the east, everything moves to the west, and they are killed there.
"""

import asyncio
import logging
import os
import random
import signal
import sys
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from statistics import median

from streamkeep import Producer, QueueConsumer
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.trials.mirroring.regions import caught_up, run_trial, two_regions

NAME = "jobs"
WORKERS = 3
LEAD_S = 10
"""How long after the start the first job is due."""
PATIENCE_S = 600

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

    def __init__(self, name, cluster, admin, log):
        self.name, self.cluster, self.admin, self.log = name, cluster, admin, log
        self.sent, self.workers, self._is_stopping = set(), [], False

    @asynccontextmanager
    async def running(self, *, drains=False):
        self.workers = [await self._start_worker() for _ in range(WORKERS)]
        await self.until(lambda info: len(info.members) == WORKERS)
        sending = asyncio.create_task(self._send_steadily())
        try:
            yield
            await self._stop_sending(sending)
            await self.until(lambda info: not (drains and info.waiting + info.leased))
        finally:
            await cancel_and_wait(sending)
            for each in self.workers:
                with suppress(ProcessLookupError):
                    each.terminate()
            await asyncio.gather(*(each.wait() for each in self.workers))

    async def _stop_sending(self, sending):
        self._is_stopping = True
        await sending
        await asyncio.sleep(1)  # The host hears of new records with a delay.
        await self.until(lambda info: not (info.backlog or info.is_incomplete))

    def _start_worker(self):
        arguments = "worker", self.cluster.bootstrap, self.log
        return asyncio.create_subprocess_exec(sys.executable, "-m", __spec__.name, *arguments)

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
        for number in rng.sample(range(WORKERS), 2):
            self.workers[number].kill()
            await self.workers[number].wait()
            self.workers[number] = await self._start_worker()
        partition = (await self.admin.describe_topic(OFFSETS_TOPIC)).partitions[partition_of_group(NAME)]
        await (host := self.cluster.brokers[partition.leader]).kill()
        await asyncio.sleep(1)
        await self.cluster.start(host)
        await self.admin.wait_until_in_sync(OFFSETS_TOPIC, NAME, timeout_ms=PATIENCE_S * 1_000)
        return await self.until(lambda info: len(info.members) == WORKERS)


async def send_later_jobs(bootstrap, count, span_s):
    times_s = [round(now_s() + LEAD_S + rng.random() * span_s, 2) for _ in range(count)]
    async with Producer(bootstrap) as producer:
        values = [f"later-{number} {time_s}".encode() for number, time_s in enumerate(times_s)]
        await (
            await producer.send_many(
                NAME, values, due=[datetime.fromtimestamp(each, UTC) for each in times_s]
            )
        )


def judge(checks, log, count, plain):
    runs = [(name, float(due), float(ran)) for name, due, ran in map(str.split, log.read_text().splitlines())]
    first = {name: (due_s, ran_s) for name, due_s, ran_s in reversed(runs)}
    later = {f"later-{number}" for number in range(count)}
    missing, early = len(later - first.keys()), sum(ran_s < due_s for _, due_s, ran_s in runs)
    checks.expect(not (missing or early), f"{count:,} jobs with due times: {missing} missing, {early} early")
    last_due_s = max(first[each][0] for each in later & first.keys())
    meanwhile = sum(first[each][1] < last_due_s for each in plain & first.keys())
    checks.expect(
        meanwhile and plain <= first.keys(),
        f"{len(plain):,} jobs without: {len(plain - first.keys())} missing, {meanwhile:,} ran meanwhile",
    )
    checks.note(f"{len(runs) - len(first)} runs were repetitions")
    for kind, names in (("with", later), ("without", plain)):
        waits_s = sorted(first[each][1] - first[each][0] for each in names & first.keys())
        checks.note(
            f"lateness {kind} a due time: median {median(waits_s):.2f} s, at most {waits_s[-1]:.1f} s"
        )


async def trial(folder, checks, count, span_s):
    log = folder / "runs"
    async with two_regions(folder, ["*"], 3) as regions:
        east = Region("east", regions.east, regions.east_admin, log)
        west = Region("west", regions.west, regions.west_admin, log)
        await east.admin.create_topic(NAME, partitions=3, replication_factor=3)
        await east.admin.create_queue(NAME, NAME)
        await regions.link.start()
        async with east.running():
            await send_later_jobs(east.cluster.bootstrap, count, span_s)
            for _ in range(2):
                info = await east.kill_workers_and_host()
                checks.note(f"killed two workers and the host in the east; {info.waiting:,} jobs wait")
        await caught_up(west.admin, [NAME])
        report = await regions.command("switchover", regions.link.file)
        before, after = [await each.admin.describe_queue(NAME) for each in (east, west)]
        checks.expect(
            after.waiting and after.acknowledged == before.acknowledged and not report["warnings"],
            f"switched over with {after.waiting:,} waiting and {after.acknowledged:,} acknowledged jobs",
        )
        async with west.running(drains=True):
            info = await west.kill_workers_and_host()
            checks.note(f"killed two workers and the host in the west; {info.waiting:,} jobs wait")
            await west.until(lambda info: info.acknowledged >= count and not info.next_due_ms)
        info, plain = await west.admin.describe_queue(NAME), east.sent | west.sent
        checks.expect(
            info.acknowledged == count + len(plain),
            f"{info.acknowledged:,} acknowledgements for {count + len(plain):,} jobs; {info.dead} dead",
        )
    judge(checks, log, count, plain)


if __name__ == "__main__":
    if sys.argv[1] == "worker":
        logging.disable(logging.WARNING)
        asyncio.run(work(*sys.argv[2:]))
    else:
        run_trial(trial, int(sys.argv[1]), float(sys.argv[2]))
