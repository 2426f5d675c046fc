"""`make bench ONLY=mirror`: a link's throughput and lag over a long distance, and the cost of restore points.

The source cluster and its clients are in one network namespace, and the link and its destination in another.
Runs without delay go through the same relay.

Throughput is the mean of two copies of 4 s, after a warm-up. Lag is sampled every 10 ms for 15 s.
"""

import argparse
import asyncio
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import AsyncExitStack, asynccontextmanager, closing
from pathlib import Path

import psutil

from streamkeep import Admin, Consumer
from streamkeep.mirror.progress.state import LinkState, state_name
from streamkeep_common.seams.real.clock import RealClock
from tests.bench.mirroring.distance import FAR_HOST, Distance
from tests.bench.mirroring.load import PARTITIONS, RECORD_BYTES
from tests.support.processes.cluster import Cluster
from tests.support.waiting import eventually, until
from tests.trials.mirroring.regions import Link, end_offsets

ROUND_TRIP_S = 0.1
BACKLOG, LIVE, TRANSACTIONS = "backlog", "live", "transactions"
WARM_UP_S, COPY_S = 1.5, 4.0
"""Throughput is measured from WARM_UP_S after the first copied record, for COPY_S or nearly to the end."""
LAG_WARM_UP_S = 4.0
"""Lag is sampled once the writer has started, and TCP's slow start has caught up with it."""
LAG_SHARE = 0.25
"""Lag is measured at this share of the copy rate. The producer and the source need the same cores too."""
MAX_BUSY = 0.9
"""With cores busier than this, lag shows the machine's limit rather than the link's."""
MIN_RATIO, MAX_LAG_S, MAX_COST = 0.8, 2.0, 0.05


class Bench:
    def __init__(self, folder, distance, clusters, admins):
        self._folder, self._distance = folder, distance
        self._source, self._destination = clusters
        self._source_admin, self._admin = admins

    async def create_topics(self):
        """The copied topics have one replica in the source, whose replication is not what is measured."""
        for topic, replicas in ((BACKLOG, 1), (LIVE, 1), (TRANSACTIONS, len(self._source.brokers))):
            await self._source_admin.create_topic(topic, partitions=PARTITIONS, replication_factor=replicas)

    async def load(self, job, topic, *numbers):
        """Run a job of load.py beside the source, and return its result."""
        command = ("-m", "tests.bench.mirroring.load", job, self._source.bootstrap, topic, *map(str, numbers))
        with self._distance.far():  # Nothing is awaited here, so no other task opens a socket there.
            process = subprocess.Popen([sys.executable, *command], stdout=subprocess.PIPE)  # noqa: ASYNC220
        with process:
            try:
                output = await asyncio.to_thread(process.stdout.read)
            finally:
                process.kill()
        return json.loads(output)

    async def measure_round_trip_s(self, round_trip_s):
        """Set the delay, and return how long it now takes to open a TCP connection to the source."""
        self._distance.set_round_trip(round_trip_s)
        await asyncio.sleep(0.05)
        began_s = time.perf_counter()
        _, writer = await asyncio.open_connection(*self._source.bootstrap.split(":"))
        writer.close()
        return time.perf_counter() - began_s

    @asynccontextmanager
    async def _copying(self, topic):
        link = Link(self._folder, self._source.bootstrap, self._destination.bootstrap, [topic], name=topic)
        await link.start()
        try:
            yield
            await link.stop()
        finally:
            await link.close()
        await self._admin.delete_mirror(topic, delete_topics=True)

    async def throughput_mb(self, backlog_mb):
        """Return the MB a second at which a new link raises the high watermarks of the backlog's mirror."""

        async def sample():
            copied_mb = sum((await end_offsets(self._admin, BACKLOG)).values()) * RECORD_BYTES / 1e6
            assert copied_mb
            return time.perf_counter(), copied_mb

        async with self._copying(BACKLOG):
            await eventually(sample)
            await asyncio.sleep(WARM_UP_S)
            first = last = await sample()
            while last[0] - first[0] < COPY_S and last[1] < 0.8 * backlog_mb:
                await asyncio.sleep(0.1)
                last = await sample()
        if last is first:
            sys.exit("the backlog was copied during the warm-up; use a larger BACKLOG_MB")
        return (last[1] - first[1]) / (last[0] - first[0])

    async def lags_s(self, rate_mb, seconds):
        """Return the link's lag every 10 ms under writes, their rate, and how busy the cores were."""
        state, clock, lags_s = LinkState(), RealClock(), []
        async with self._copying(LIVE), asyncio.TaskGroup() as tasks:
            await eventually(lambda: self._admin.describe_topic(state_name(LIVE)))
            following = tasks.create_task(self._follow(state))
            await until(lambda: state.points, within_s=60)
            writing = tasks.create_task(self.load("pace", LIVE, rate_mb * (LAG_WARM_UP_S + seconds), rate_mb))
            await asyncio.sleep(LAG_WARM_UP_S)
            psutil.cpu_percent()
            while not writing.done():
                lags_s.append((clock.now_ms() - state.points[LIVE].asked_ms) / 1_000)
                await asyncio.sleep(0.01)
            busy = psutil.cpu_percent() / 100
            following.cancel()
        return lags_s, writing.result(), busy

    async def _follow(self, state):
        async with Consumer(self._destination.bootstrap) as consumer:
            await consumer.assign([(state_name(LIVE), 0)])
            async for batch in consumer.batches():
                state.apply(batch)


@asynccontextmanager
async def started(folder, distance, nodes):
    async with AsyncExitStack() as stack:
        for name in ("source", "destination"):
            (folder / name).mkdir()
        # Forks would all share the network namespace in which the first was made.
        source, destination = (
            Cluster(folder / name, brokers=nodes, cold=True) for name in ("source", "destination")
        )
        for server in source.servers:
            server.address = f"{FAR_HOST}:{server.address.rpartition(':')[2]}"
            server.flags["authentication"] = "anonymous"
        with distance.far():
            await stack.enter_async_context(source)
        await stack.enter_async_context(destination)
        admins = [await stack.enter_async_context(Admin(each.bootstrap)) for each in (source, destination)]
        yield Bench(folder, distance, (source, destination), admins)


def report(text, is_met):
    print(text + ("" if is_met else "  MISSED"), flush=True)


async def compare_throughput(bench, options):
    """Return the median rates without and with delay."""
    await bench.load("fill", BACKLOG, options.backlog_mb)
    rates = {0.0: [], ROUND_TRIP_S: []}
    for number in range(options.rounds):
        for round_trip_s in sorted(rates, reverse=number % 2 == 1):
            measured_s = await bench.measure_round_trip_s(round_trip_s)
            rates[round_trip_s].append(rate := await bench.throughput_mb(options.backlog_mb))
            print(f"  round trip {measured_s * 1_000:3.0f} ms: {rate:.0f} MB/s", flush=True)
    return map(statistics.median, rates.values())


async def measure(folder, distance, options):
    async with started(folder, distance, options.nodes) as bench:
        await bench.create_topics()
        points = await bench.load("transact", TRANSACTIONS, options.seconds)
        without_ms, with_ms = (each * 1_000 for each in points["p99_s"])
        text = (
            f"restore points cost {points['cost']:.1%} (standard error {points['error']:.1%}) of "
            f"{points['rate']:.0f} transactions/s, whose p99 goes from {without_ms:.0f} to {with_ms:.0f} ms"
        )
        report(text, points["cost"] <= MAX_COST)
        near, far = await compare_throughput(bench, options)
        text = (
            f"throughput: {far:.0f} MB/s with delay and {near:.0f} MB/s without, a ratio of {far / near:.2f}"
        )
        report(text, far / near >= MIN_RATIO)
        distance.set_round_trip(ROUND_TRIP_S)
        await report_lag(bench, far * LAG_SHARE, options.seconds)


async def report_lag(bench, rate_mb, seconds):
    lags_s, achieved, busy = await bench.lags_s(rate_mb, seconds)
    p50_s, p99_s = (statistics.quantiles(lags_s, n=100)[each] for each in (49, 98))
    text = (
        f"lag at {achieved:.0f} MB/s (of {rate_mb:.0f} offered), with the cores {busy:.0%} busy: "
        f"p50 {p50_s:.2f} s, p99 {p99_s:.2f} s"
    )
    if busy > MAX_BUSY or achieved < 0.9 * rate_mb:
        print(f"{text}  NOT VALID: this machine does not sustain that rate", flush=True)
    else:
        report(text, p99_s <= MAX_LAG_S)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.bench.mirroring", description=__doc__)
    parser.add_argument("--nodes", type=int, default=3, help="brokers in each cluster (default 3)")
    parser.add_argument("--rounds", type=int, default=2, help="copies with and without delay (default 2)")
    parser.add_argument("--backlog-mb", type=int, default=1_200, help="what they copy (default 1,200)")
    parser.add_argument(
        "--seconds", type=int, default=15, help="for lag, and for restore points (default 15)"
    )
    parser.add_argument("--folder", help="where the clusters keep their data (default: the temporary folder)")
    options = parser.parse_args()
    try:
        if os.geteuid():  # In a user namespace of its own, any user may create network namespaces.
            os.execvp("unshare", ["unshare", "--user", "--map-root-user", *sys.orig_argv])
        distance = Distance()
    except OSError as error:
        sys.exit(f"cannot create the network namespaces: {error}. They need unshare, ip and /dev/net/tun.")
    with (
        closing(distance),
        tempfile.TemporaryDirectory(prefix="streamkeep-mirror-", dir=options.folder) as name,
    ):
        asyncio.run(measure(Path(name), distance, options))


if __name__ == "__main__":
    main()
