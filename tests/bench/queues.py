"""`make bench ONLY=queues`: work queues beside NATS JetStream and RabbitMQ quorum queues, on three replicas.

One Python process works through a backlog of 100-byte jobs with an empty handler, and acknowledges each job
without waiting for the confirmation. Streamkeep's SDK combines acknowledgements, and RabbitMQ's worker does
so with `multiple`. NATS's cumulative acknowledgement would also cover other workers' jobs, so it is not used.
Every worker prefetches up to 5,000 jobs. Each system runs alone, and its median round counts.

A second comparison runs the empty handler in two child processes, beside Celery's prefork pool on RabbitMQ.
The last release runs the same rounds with its own servers and SDK. It takes turns with this version, because
a machine's speed drifts by more than the two differ, and the median ratio of neighboring rounds counts.

The systems do not give the same guarantee when the clock stops. Streamkeep has flushed every lease and
acknowledgement to three disks. NATS reports that no acknowledgement is pending, but has not flushed them.
RabbitMQ cannot confirm acknowledgements, so it has only answered a later request on the same channel.
"""

import argparse
import asyncio
import logging
import os
import subprocess
import sys
import tempfile
import time
from contextlib import asynccontextmanager
from functools import partial
from itertools import pairwise
from pathlib import Path
from statistics import median, median_low
from subprocess import PIPE
from uuid import uuid4

from streamkeep import Client, QueueConsumer
from tests.bench.drivers import cpu_use
from tests.bench.peers.queue_servers import (
    START_TIMEOUT_S,
    celery_worker,
    install,
    nats_cluster,
    once_ready,
    publish_celery_tasks,
    rabbitmq_cluster,
)
from tests.bench.peers.release import RELEASE, unpack_release
from tests.support.processes.cluster import Cluster
from tests.support.queue_handlers import nothing
from tests.trials.queues import Stage, numbered

VALUE = b"x" * 100
PREFETCH = 5_000
PUBLISHED_AT_ONCE = 2_000
ACKNOWLEDGED_AT_ONCE = 100
KEYS = 100_000
RABBITMQ_SHARE = 5
"""RabbitMQ and child processes get this many times fewer jobs, because their rounds would otherwise take
minutes.
"""
PROCESSES = 2
POLL_S = 0.02


def servers_cpu_s():
    """Return the CPU time of the running processes that this process has started, directly or not."""
    return cpu_use.cpu_s(cpu_use.with_descendants([os.getpid()]) - {os.getpid()})


class Stopwatch:
    """Measures the rate of jobs from the first one on, and the CPU time of the worker and the servers."""

    def __init__(self, jobs):
        self.jobs, self.count, self.done = jobs, 0, asyncio.Event()
        self._servers_began_s = servers_cpu_s()

    def tick(self):
        """Count a job, and return whether it is the last."""
        if not self.count:
            self._began = time.perf_counter(), time.process_time()
        self.count += 1
        return self.count == self.jobs

    async def acknowledge(self, message):
        """Count and acknowledge a peer's message, and set `done` after the last."""
        is_last = self.tick()
        await message.ack()
        if is_last:
            self.done.set()

    async def acknowledge_in_batches(self, message):
        """Like `acknowledge`, but a message of RabbitMQ also acknowledges the channel's earlier ones."""
        is_last = self.tick()
        if is_last or self.count % ACKNOWLEDGED_AT_ONCE == 0:
            await message.ack(multiple=True)
        if is_last:
            self.done.set()

    def result(self):
        """Return the jobs a second, and the CPU time a job of the worker and the servers in microseconds."""
        wall_s, cpu_s = time.perf_counter() - self._began[0], time.process_time() - self._began[1]
        servers_s = servers_cpu_s() - self._servers_began_s
        return self.jobs / wall_s, cpu_s / self.jobs * 1e6, servers_s / self.jobs * 1e6


async def polled_rate(name, count_left):
    """Return the jobs a second of a worker whose handlers run elsewhere, once it has begun."""
    total = await count_left()
    while (first := await count_left()) == total:
        await asyncio.sleep(POLL_S)
    if not first:
        raise SystemExit("the jobs were gone before they could be timed; use more JOBS")
    began_s = time.perf_counter()
    with cpu_use.PEER_CPU.timing(name):
        while await count_left():
            await asyncio.sleep(POLL_S)
        return first / (time.perf_counter() - began_s)


# --- Streamkeep ---


async def streamkeep_round(stage, jobs, order):
    keys = [b"%d" % (number % KEYS) for number in range(jobs)]
    await stage.fill([VALUE] * jobs, keys=keys, order=order)
    watch = Stopwatch(jobs)

    async def handle(_job):
        if watch.tick():
            queue.stop()

    async with QueueConsumer(stage.client, stage.name, queue=stage.name, order=order) as queue:
        await queue.run(handle, concurrency=50)
        return watch.result()


async def processes_round(stage, jobs):
    async def count_left():
        if running.done():
            running.result()
        return jobs - queue.metrics().acknowledged

    await stage.fill([VALUE] * jobs)
    async with QueueConsumer(stage.client, stage.name, queue=stage.name) as queue:
        running = asyncio.create_task(queue.run(nothing, processes=PROCESSES))
        rate = await polled_rate(f"Streamkeep, processes={PROCESSES}", count_left)
    await running
    return rate


async def pause_after_host_kill(stage):
    """Return the longest time between two jobs of a worker that prefetches nothing."""
    await stage.fill(numbered(100_000))
    times_s = []

    async def work():
        while jobs := await queue.take(1):
            times_s.append(time.perf_counter())
            await jobs.ack()

    async with QueueConsumer(stage.client, stage.name, queue=stage.name) as queue:
        working = asyncio.create_task(work())
        await stage.described(lambda _info: times_s)
        await stage.kill_host()
        killed = len(times_s)
        await stage.described(lambda _info: len(times_s) > killed)
        queue.stop()
        await working
    return max(later - earlier for earlier, later in pairwise(times_s))


async def pause_after_worker_kill(stage):
    """Return the time until another worker gets the job that a killed one held."""
    await stage.fill([b"endless"])
    async with stage.working(1):
        await stage.described(lambda info: info.leased)
        async with QueueConsumer(stage.client, stage.name, queue=stage.name) as queue:
            taking = asyncio.create_task(queue.take(1))
            await stage.described(lambda info: all(each.capacity for each in info.members))
            killed_s = time.perf_counter()
            stage.workers[0].kill()
            await taking
            return time.perf_counter() - killed_s


@asynccontextmanager
async def stages(folder):
    """Start a cluster, and yield a function that returns a new topic and queue in it."""
    async with (
        Cluster(folder, coordinators=3, brokers=3) as cluster,
        Client(cluster.bootstrap, request_timeout_ms=120_000) as client,
    ):
        yield lambda: Stage(cluster, client, folder, f"round-{uuid4()}")


async def streamkeep(folder, jobs, rounds):
    async with stages(folder) as stage:
        plain = [await streamkeep_round(stage(), jobs, None) for _ in range(rounds)]
        ordered = [await streamkeep_round(stage(), jobs, "key") for _ in range(rounds)]
        in_children = [await processes_round(stage(), jobs // RABBITMQ_SHARE) for _ in range(rounds)]
        pauses_s = await pause_after_worker_kill(stage()), await pause_after_host_kill(stage())
    return median_low(plain), median_low(ordered), median_low(in_children), pauses_s


async def serve_rounds(folder, jobs):
    """Run a round of each row that standard input names, and print its rate."""
    async with stages(folder) as stage:
        while row := (await asyncio.to_thread(sys.stdin.readline)).strip():
            if row == "processes":
                rate = await processes_round(stage(), jobs // RABBITMQ_SHARE)
            else:
                rate, _, _ = await streamkeep_round(stage(), jobs, "key" if row == "key order" else None)
            print(rate, flush=True)


# --- the peers ---


def chunks(jobs):
    return [min(PUBLISHED_AT_ONCE, jobs - first) for first in range(0, jobs, PUBLISHED_AT_ONCE)]


async def nats_round(url, name, jobs):
    """Use a push consumer in a queue group, which is several times faster in nats-py than `fetch`."""
    import nats
    from nats.js.api import ConsumerConfig

    connection = await once_ready(partial(nats.connect, url))
    stream = connection.jetstream(timeout=60)
    await once_ready(partial(connection.jetstream().add_stream, name=name, subjects=[name], num_replicas=3))
    for count in chunks(jobs):
        await asyncio.gather(*[await stream.publish_async(name, VALUE) for _ in range(count)])
    config, watch = ConsumerConfig(max_ack_pending=PREFETCH, ack_wait=600), Stopwatch(jobs)
    subscription = await stream.subscribe(
        name, queue="workers", cb=watch.acknowledge, manual_ack=True, config=config
    )
    await watch.done.wait()
    while (await subscription.consumer_info()).num_ack_pending:
        await asyncio.sleep(0.005)
    result = watch.result()
    await connection.close()
    return result


async def rabbitmq_round(urls, name, jobs):
    import aio_pika

    for url in urls:  # A queue has replicas only on the nodes that are up when it is declared.
        await (await once_ready(partial(aio_pika.connect, url))).close()
    async with await aio_pika.connect(urls[0]) as connection:
        channel = await connection.channel()
        arguments = {"x-queue-type": "quorum", "x-quorum-initial-group-size": 3}
        queue = await channel.declare_queue(name, durable=True, arguments=arguments)
        publish = partial(channel.default_exchange.publish, aio_pika.Message(VALUE, delivery_mode=2), name)
        for count in chunks(jobs):
            await asyncio.gather(*(publish() for _ in range(count)))
        watch = Stopwatch(jobs)
        await channel.set_qos(prefetch_count=PREFETCH)
        await queue.consume(watch.acknowledge_in_batches)
        await watch.done.wait()
        await channel.declare_queue(name, passive=True)  # The answer follows the acknowledgements.
        return watch.result()


async def celery_round(folder, url, name, jobs):
    """Count a job as done once the worker has fetched it, which favours Celery by its prefetch."""
    import aio_pika

    async def count_left():
        return (await queue.declare()).message_count

    name = f"celery-{name}"
    publish_celery_tasks(url, name, jobs)
    async with await aio_pika.connect(url) as connection, asyncio.timeout(START_TIMEOUT_S):
        queue = await (await connection.channel()).declare_queue(name, passive=True)
        while await count_left() < jobs:
            await asyncio.sleep(POLL_S)
        with celery_worker(folder, url, name, PROCESSES):
            return await polled_rate("Celery and RabbitMQ", count_left)


async def median_of(run_round, address, jobs, rounds):
    return median_low([await run_round(address, f"jobs{number}", jobs) for number in range(rounds)])


def show(name, result):
    rate, worker_us, servers_us = result
    cpu = f"{worker_us:6.1f} µs in the worker, {servers_us:6.1f} µs in the servers"
    cores = cpu_use.describe(rate * (worker_us + servers_us) / 1e6)
    print(f"{name:<24}{rate:>10,.0f} jobs/s, CPU time a job: {cpu}; {cores}", flush=True)
    return rate


def against(is_met, target):
    return f"(target: {target}, {'met' if is_met else 'MISSED'})"


def compare_with_release(folder, options):
    """Let two processes take turns. One imports the release, as do the servers that it starts."""

    def start(variables):
        command = [sys.executable, "-m", "tests.bench.queues", f"--jobs={options.jobs}", "--serve"]
        return subprocess.Popen(command, env=os.environ | variables, stdin=PIPE, stdout=PIPE, text=True)

    def rate_of(process, row):
        print(row, file=process.stdin, flush=True)
        return float(process.stdout.readline())

    with start({}) as ours, start(unpack_release(folder)) as theirs:
        for row in ("unordered", "key order", "processes"):
            ratios = []
            for number in range(-1, options.pairs):  # The first pair only warms up.
                order = (ours, theirs) if number % 2 else (theirs, ours)
                rates = {process: rate_of(process, row) for process in order}
                ratios.append(rates[ours] / rates[theirs])
            ratio, spread = median(ratios[1:]), f"{min(ratios[1:]):.2f} to {max(ratios[1:]):.2f}"
            print(f"{row}: {ratio:.2f} times {RELEASE}, {spread} {against(ratio >= 0.97, 0.97)}", flush=True)


async def compare(folder, options):
    plain, ordered, in_children, (worker_s, host_s) = await streamkeep(folder, options.jobs, options.rounds)
    rates = show("Streamkeep", plain), show("Streamkeep, key order", ordered)
    print(f"{f'Streamkeep, processes={PROCESSES}':<24}{in_children:>10,.0f} jobs/s", flush=True)
    print(
        f"jobs flow again {host_s:.2f} s after the host is killed, "
        f"{worker_s:.2f} s after a worker {against(max(worker_s, host_s) <= 1, '1 s')}",
        flush=True,
    )
    if options.peers != "none":
        compare_with_release(folder, options)
    if options.peers == "all":
        install()
        jobs, rounds = options.jobs, options.rounds
        with nats_cluster(folder) as url:
            nats = show("NATS JetStream", await median_of(nats_round, url, jobs, rounds))
        with rabbitmq_cluster(folder) as urls:
            result = await median_of(rabbitmq_round, urls, jobs // RABBITMQ_SHARE, rounds)
            rabbitmq = show("RabbitMQ quorum queue", result)
            celery = await median_of(partial(celery_round, folder), urls[0], jobs // RABBITMQ_SHARE, rounds)
            print(f"{'Celery, prefork':<24}{celery:>10,.0f} jobs/s", flush=True)
        print(f"processes: {in_children / celery:.1f} times Celery {against(in_children >= 5 * celery, 5)}")
        for name, rate, target in zip(("unordered", "key order"), rates, (5, 2), strict=True):
            ratio = rate / max(nats, rabbitmq)
            print(f"{name}: {ratio:.1f} times the better peer {against(ratio >= target, target)}")
    cpu_use.PEER_CPU.report()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=500_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--pairs", type=int, default=5, help="the rounds of each row beside the last release")
    parser.add_argument("--peers", choices=("all", "release", "none"), default="all")
    parser.add_argument("--serve", action="store_true", help="run the rounds that standard input names")
    options = parser.parse_args()
    logging.disable(logging.ERROR)
    with tempfile.TemporaryDirectory() as home:
        if options.serve:
            asyncio.run(serve_rounds(Path(home), options.jobs))
        else:
            asyncio.run(compare(Path(home), options))


if __name__ == "__main__":
    main()
