"""`make bench ONLY=neighbours`: the latency of a lone write beside bulk work.

A probe sends a record of 100 bytes every 5 ms, without waiting for the previous one, to each of its
partitions in turn. Its neighbour is a warm producer at full speed (the SDK's, Java's or librdkafka's), or an
SDK consumer that reads what librdkafka wrote. The control probes an idle cluster beside the same neighbour,
so it shares only the cores and the disk. This version and the last release take turns, and each figure is
that of its median round.
"""

import argparse
import asyncio
import os
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from itertools import count, cycle, groupby
from typing import NamedTuple

from streamkeep import Admin, Producer
from tests.bench.kafka_clients import (
    DRIVERS,
    PARTITIONS,
    RECORD_BYTES,
    TIMEOUT_S,
    Librdkafka,
    build_rdkafka_load,
    events,
)
from tests.bench.kafka_protocol import WORK, p99, versions
from tests.bench.peers.release import RELEASE
from tests.bench.peers.streamkeep import Streamkeep
from tests.support.kafka.java import KAFKA

HISTORY = 1_200_000
INTERVAL_S = 0.005
SETTLE_S = 0.3
LEAD_IN_S = 0.5
WARM_UP_S = {"java": 6.0, "history": 0.5, "sdk": 0.5, "librdkafka": 0.5}

_topic_numbers = count()


class Row(NamedTuple):
    neighbour: str
    nodes: int
    durability: str


ROWS = {
    "java-1": Row("java", 1, "os"),  # With fsync, the shared disk would decide, as it does for the control.
    "history-1": Row("history", 1, "fsync"),
    "history-3": Row("history", 3, "fsync"),
    "sdk-3": Row("sdk", 3, "fsync"),
    "java-3": Row("java", 3, "fsync"),
    "librdkafka-3": Row("librdkafka", 3, "fsync"),
}


class Round(NamedTuple):
    p50_ms: float
    p99_ms: float
    rate: float
    """The neighbour's records a second."""


def command_of(kind, value_bytes):
    """Return the command that starts a neighbour."""
    if kind == "java":
        KAFKA.fetch()
        source = str(DRIVERS / "BulkProducer.java")
        return KAFKA.command(source, str(value_bytes), jvm=("-Xmx256m", "-Xms256m"), log_level="error")
    if kind == "librdkafka":
        WORK.mkdir(exist_ok=True)
        return [build_rdkafka_load(WORK), "neighbour", str(value_bytes)]
    work = ("read", PARTITIONS, HISTORY) if kind == "history" else ("write", value_bytes)
    return [sys.executable, DRIVERS / "sdk_neighbour.py", *map(str, work)]


class Neighbour:
    """A process that takes the lines `BOOTSTRAP TOPIC`, `count` and `stop`, and answers with its records."""

    def __init__(self, stack, command):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self._process = stack.enter_context(subprocess.Popen(command, text=True, **pipes))
        stack.callback(self._process.kill)

    async def ask(self, line):
        print(line, file=self._process.stdin, flush=True)
        answer = await asyncio.to_thread(self._process.stdout.readline)
        assert answer, "the neighbour has failed"
        return int(answer)

    @asynccontextmanager
    async def running(self, bootstrap, topic):
        before = await self.ask(f"{bootstrap} {topic}")
        async with asyncio.timeout(TIMEOUT_S):
            while await self.ask("count") == before:
                await asyncio.sleep(0.02)
        yield
        await self.ask("stop")


class System:
    """A cluster of the version that the PYTHONPATH `path` selects, and its probe."""

    def __init__(self, name, path, nodes):
        self.name = name
        folder = WORK / f"neighbours-{name}"
        self.servers = Streamkeep(folder, nodes, kafka=True, environment={"PYTHONPATH": path})

    async def start(self, stack):
        stack.callback(self.servers.stop)
        self.servers.start()
        self._admin = await stack.enter_async_context(Admin(self.servers.bootstrap))
        self._producer = await stack.enter_async_context(Producer(self.servers.bootstrap, linger_ms=0))

    async def prepare(self, row, lone_partitions):
        self._lone = await self._create("lone", lone_partitions, row)
        self._partitions = cycle(range(lone_partitions))
        for _ in range(lone_partitions):
            await self._write_ms()
        if row.neighbour == "history":
            self._history = await self._create("history", PARTITIONS, row)
            values = WORK / "neighbours-values"
            values.write_bytes(b"".join(each + b"\n" for each in events(10_000)))
            fill = Librdkafka(values).produce
            await asyncio.to_thread(fill, self.servers.kafka_bootstrap, self._history, HISTORY, "none")
            await settle()

    @asynccontextmanager
    async def loaded(self, row, neighbour):
        if row.neighbour == "history":
            async with neighbour.running(self.servers.bootstrap, self._history):
                yield
            return
        topic = await self._create("bulk", PARTITIONS, row)
        bootstrap = self.servers.bootstrap if row.neighbour == "sdk" else self.servers.kafka_bootstrap
        async with neighbour.running(bootstrap, topic):
            yield
        await self._admin.delete_topic(topic)
        await settle()

    async def probe(self, seconds, neighbour=None):
        """Measure once the neighbour has reached its rate, and the brokers have noticed the probe."""
        await self._probe(LEAD_IN_S)
        return await self._probe(seconds, neighbour)

    async def _probe(self, seconds, neighbour=None):
        before = await neighbour.ask("count") if neighbour else 0
        began_s, writes = time.perf_counter(), []
        while time.perf_counter() - began_s < seconds:
            writes.append(asyncio.create_task(self._write_ms()))
            await asyncio.sleep(INTERVAL_S)
        times_ms = await asyncio.gather(*writes)
        records = await neighbour.ask("count") - before if neighbour else 0
        return Round(statistics.median(times_ms), p99(times_ms), records / (time.perf_counter() - began_s))

    async def _write_ms(self):
        began_s = time.perf_counter()
        await (await self._producer.send(self._lone, bytes(RECORD_BYTES), partition=next(self._partitions)))
        return (time.perf_counter() - began_s) * 1e3

    async def _create(self, kind, partitions, row):
        topic, settings = f"{kind}-{next(_topic_numbers)}", {"durability": row.durability}
        await self._admin.create_topic(
            topic, partitions=partitions, replication_factor=row.nodes, settings=settings
        )
        return topic


async def settle():
    """Keep one round's writes and deletions out of the next."""
    await asyncio.sleep(SETTLE_S)
    await asyncio.to_thread(os.sync)


async def measure(row, neighbour, systems, options):
    """Return the rounds of each line. The control is whichever of the two systems is idle."""
    lines, (now, other) = defaultdict(list), systems
    for each in systems:
        await each.prepare(row, options.lone_partitions)
    lines["no neighbour"].append(await now.probe(options.seconds))
    measured = systems if options.peers == "release" else [now]
    for each in measured:
        async with each.loaded(row, neighbour):
            await each.probe(WARM_UP_S[row.neighbour] / len(measured))
    for number in range(options.rounds):
        for each in measured[:: -1 if number % 2 else 1]:
            async with each.loaded(row, neighbour):
                lines[each.name].append(await each.probe(options.seconds, neighbour))
        async with measured[-1].loaded(row, neighbour):
            idle = other if measured[-1] is now else now
            lines["control"].append(await idle.probe(options.seconds, neighbour))
    return lines


def report(name, lines):
    print(f"{name:16}{'p50 ms (range)':>24}{'p99 ms':>24}{'neighbour, thousands/s':>24}")
    medians = {}
    for line, rounds in lines.items():
        p50s, p99s, rates = zip(*rounds, strict=True)
        medians[line] = Round(*map(statistics.median, (p50s, p99s, rates)))
        rate = cell([each / 1e3 for each in rates], 0) if any(rates) else ""
        print(f"  {line:14}{cell(p50s, 1)}{cell(p99s, 1)}{rate}", flush=True)
    if RELEASE in medians:
        ratios = (ours / theirs for ours, theirs in zip(medians["now"], medians[RELEASE], strict=True))
        print(f"  {'now / release':14}" + "".join(f"{each:24.2f}" for each in ratios), flush=True)


def cell(values, digits):
    return (
        f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f}-{max(values):.{digits}f})".rjust(
            24
        )
    )


async def run(paths, options):
    with ExitStack() as processes:
        kinds = {ROWS[name].neighbour for name in options.rows}
        neighbours = {kind: Neighbour(processes, command_of(kind, options.value_bytes)) for kind in kinds}
        for nodes, names in groupby(options.rows, lambda name: ROWS[name].nodes):
            async with AsyncExitStack() as stack:
                systems = [System(name, path, nodes) for name, path in paths.items()]
                for each in systems:
                    await each.start(stack)
                for name in names:
                    row = ROWS[name]
                    report(name, await measure(row, neighbours[row.neighbour], systems, options))


def main():
    parser = argparse.ArgumentParser(prog="make bench ONLY=neighbours", description=__doc__)
    parser.add_argument("--rows", choices=ROWS, nargs="+", default=list(ROWS), help="neighbour and nodes")
    parser.add_argument("--rounds", type=int, default=5, help="(default 5)")
    parser.add_argument("--seconds", type=float, default=1.5, help="of each round (default 1.5)")
    parser.add_argument(
        "--value-bytes", type=int, default=RECORD_BYTES, help="of bulk producers (default 100)"
    )
    parser.add_argument("--lone-partitions", type=int, default=1, help="of the probe (default 1)")
    parser.add_argument("--peers", choices=("release", "none"), default="release")
    options = parser.parse_args()
    if options.rounds < 1 or options.seconds < INTERVAL_S:
        parser.error(f"it needs at least one round of {INTERVAL_S} seconds")
    if min(options.value_bytes, options.lone_partitions) < 1:
        parser.error("it needs at least one byte and one partition")
    paths = dict(versions(WORK, "all" if options.peers == "release" else "none"))
    if options.peers == "none":
        paths["control"] = paths["now"]
    asyncio.run(run(paths, options))


if __name__ == "__main__":
    main()
