"""`make trial NAME=periodic-jobs`: a tick every second, through kills and a switchover.

    python -m tests.trials.periodic_jobs SECONDS

Three workers carry the schedule, first in the east and then in the west. The verdict comes from the headers
of the topic's committed records, and from what the handlers saw.
"""

import asyncio
import logging
import os
import random
import signal
import sys
from collections import Counter
from datetime import timedelta
from itertools import cycle

from streamkeep import QueueConsumer, Schedule
from streamkeep_common.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from tests.support.waiting import eventually
from tests.trials.later_jobs import now_s
from tests.trials.mirroring.regions import caught_up, kill, read_topic, run_trial, two_regions

NAME, TIMERS = "jobs", "jobs.schedules"
WORKERS = 3

rng = random.Random(1)


async def work(bootstrap, path):
    log = os.open(path, os.O_WRONLY | os.O_APPEND)

    async def handle(job):
        os.write(log, b"%d\n" % job.tick.time.timestamp())

    schedules = [Schedule("beat", b"", every=timedelta(seconds=1))]
    async with QueueConsumer(bootstrap, NAME, queue=NAME, schedules=schedules) as queue:
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, queue.stop)
        await queue.run(handle)


def handled(log):
    return set(map(int, log.read_text().split()))


async def ticking(admin, log):
    """Wait until all workers are there, and a tick from after this call has been handled."""
    since_s = now_s()

    async def check():
        assert max(handled(log), default=0) > since_s
        assert len((await admin.describe_queue(TIMERS)).members) == WORKERS

    await eventually(check)


async def during_a_tick():
    await asyncio.sleep(2 - now_s() % 1 + rng.random() * 0.15)


async def run_with_kills(cluster, admin, log, until_s, kills):
    def start_worker():
        arguments = "-m", __spec__.name, "worker", cluster.bootstrap, log
        return asyncio.create_subprocess_exec(sys.executable, *arguments)

    workers, brokers = [await start_worker() for _ in range(WORKERS)], cycle(cluster.brokers.values())
    try:
        await ticking(admin, log)
        while now_s() < until_s:
            for count in (1, 2, 3):
                await during_a_tick()
                chosen = rng.sample(range(WORKERS), count)
                await asyncio.gather(*(kill(workers[number]) for number in chosen))
                for number in chosen:
                    workers[number] = await start_worker()
                kills.update(workers=count)
                await ticking(admin, log)
            await during_a_tick()
            await (broker := next(brokers)).kill()
            kills.update(brokers=1)
            await ticking(admin, log)
            await cluster.start(broker)
            await admin.wait_until_in_sync(
                OFFSETS_TOPIC, TRANSACTIONS_TOPIC, NAME, TIMERS, timeout_ms=120_000
            )
        await ticking(admin, log)
        for each in workers:
            each.terminate()
        assert [await each.wait() for each in workers] == [0] * WORKERS
    finally:
        await asyncio.gather(*map(kill, workers))


def judge(checks, records, ran, duration_s):
    covered, times, miscounted = Counter(), [], 0
    for record in records:
        headers = dict(record.headers)
        first_s, last_s = (
            int(headers[each]) // 1_000 for each in ("streamkeep.tick.first", "streamkeep.tick")
        )
        covered.update(range(first_s, last_s + 1))
        miscounted += int(headers["streamkeep.tick.count"]) != last_s - first_s + 1
        times.append((last_s, last_s - first_s + 1, record.timestamp_ms))
    span, twice = max(covered) - min(covered) + 1, sum(count > 1 for count in covered.values())
    checks.expect(
        span >= duration_s and not twice, f"{span} ticks in {len(times)} jobs: {twice} enqueued twice"
    )
    merged = [count for _, count, _ in times if count > 1]
    checks.expect(
        span == len(covered) and not miscounted,
        f"{span - len(covered)} ticks are not covered; {len(merged)} jobs stand for {sum(merged)} ticks, "
        f"and {miscounted} miscount them",
    )
    early = sum(sent_ms < last_s * 1_000 for last_s, _, sent_ms in times)
    differing = ran ^ {last_s for last_s, _, _ in times}
    checks.expect(not (early or differing), f"{early} jobs were early, and {len(differing)} did not run")


async def trial(folder, checks, duration_s):
    (log := folder / "handled").touch()
    kills, left = Counter(), []
    async with two_regions(folder, ["*"], 3) as regions:
        await regions.east_admin.create_topic(NAME, partitions=3)
        await regions.link.start()
        await run_with_kills(regions.east, regions.east_admin, log, now_s() + duration_s / 2, kills)
        await caught_up(regions.west_admin, [NAME, TIMERS])
        report = await regions.command("switchover", regions.link.file)
        checks.expect(not report["warnings"], f"the switchover's warnings: {report['warnings']}")
        await regions.link.close()
        await regions.east.close()
        await run_with_kills(regions.west, regions.west_admin, log, min(handled(log)) + duration_s, kills)
        async with QueueConsumer(regions.west.bootstrap, NAME, queue=NAME) as queue:
            await queue.run(lambda job: left.append(int(job.tick.time.timestamp())), until="empty")
        records = await read_topic(regions.west, NAME)
        aborted = len(await read_topic(regions.west, TIMERS, "read_uncommitted"))
        aborted -= len(await read_topic(regions.west, TIMERS))
    checks.note(
        f"killed {kills['workers']} workers and {kills['brokers']} brokers; {aborted} transactions aborted"
    )
    judge(checks, records.values(), handled(log) | set(left), duration_s)


if __name__ == "__main__":
    if sys.argv[1] == "worker":
        logging.disable(logging.WARNING)
        asyncio.run(work(*sys.argv[2:]))
    else:
        run_trial(trial, float(sys.argv[1]))
