"""`make bench ONLY=flushes`: how long small writes to 1, 4, 16 and 64 partitions take to become durable.

One request has a batch of one record for each partition, and the next follows when all are acknowledged. The
*flush* is the mean duration of the brokers' group commits, and the *commit* is the time until the last
acknowledgement. Both are measured alone, and beside a program that keeps writing to the same file system.
"""

import argparse
import asyncio
import re
import statistics
import subprocess
import sys
import urllib.request
from contextlib import AsyncExitStack, ExitStack, contextmanager, nullcontext

from tests.bench.__main__ import WORK
from tests.bench.lockstep import connect
from tests.bench.peers.release import RELEASE, Release
from tests.bench.peers.streamkeep import Streamkeep
from tests.support.ports import reserve_address

SIZES = (1, 4, 16, 64)
TURN = 10
"""How many requests one system gets before the next has its turn."""

WRITER = """
import os, sys, time
file, data = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT), os.urandom(1 << 20)
while True:
    for number in range(256):
        os.pwrite(file, data, number << 20)
        time.sleep(0.02)
"""
"""It writes about 50 MiB a second and never syncs, like a download or a busy log file."""


@contextmanager
def other_writer():
    path = WORK / "other-writer"
    with subprocess.Popen([sys.executable, "-c", WRITER, path]) as process:
        try:
            yield
        finally:
            process.kill()
            process.wait()
            path.unlink(missing_ok=True)


def flushes(system):
    """Return the total duration and the number of the brokers' flushes so far."""
    text = ""
    for address in system.metrics_addresses.values():
        with urllib.request.urlopen(f"http://{address}/metrics") as response:
            text += response.read().decode()
    found = [re.findall(rf"flush_latency_seconds_{part} (\S+)", text) for part in ("sum", "count")]
    return [sum(map(float, values)) for values in found]


async def measure(systems, leaders, partitions, requests):
    """Print a line for each system. Short turns let all meet the same noise."""
    before = {name: flushes(system) for name, system in systems.items()}
    times_ms = {name: [] for name in systems}
    for _ in range(-(-requests // TURN)):
        for name, own_ms in times_ms.items():
            own_ms += [await leaders[name].replicate(partitions) * 1_000 for _ in range(TURN)]
    for name, own_ms in times_ms.items():
        total_s, count = (now - then for now, then in zip(flushes(systems[name]), before[name], strict=True))
        p99_ms = statistics.quantiles(own_ms, n=100, method="inclusive")[-1]
        commit = f"commit p50 {statistics.median(own_ms):6.2f} ms, p99 {p99_ms:6.2f} ms"
        print(f"{partitions:3} partitions  {name:10} flush {total_s / count * 1_000:6.2f} ms, {commit}")


async def compare(systems, requests):
    async with AsyncExitStack() as stack:
        leaders = {name: (await connect(each, stack, 3 * max(SIZES)))[0] for name, each in systems.items()}
        await asyncio.sleep(2)  # for the brokers to create their journals
        for leader in leaders.values():
            await leader.replicate(max(SIZES))  # the first flush of a log also syncs its new files
        for title, neighbour in (("alone", nullcontext), ("beside another writer", other_writer)):
            print(title)
            with neighbour():
                for partitions in SIZES:
                    await measure(systems, leaders, partitions, requests)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--requests", type=int, default=300)
    parser.add_argument("--peers", default="release", choices=["release", "none"])
    arguments = parser.parse_args()
    systems = {"Streamkeep": Streamkeep(WORK / "flushes", 3)}
    if arguments.peers == "release":
        systems[RELEASE] = Release(WORK)
    with ExitStack() as stack:
        for system in systems.values():
            system.metrics_addresses = {node: reserve_address() for node in (1, 2, 3)}
            stack.callback(system.stop)
            system.start()
        asyncio.run(compare(systems, arguments.requests))


if __name__ == "__main__":
    main()
