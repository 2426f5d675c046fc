"""`make bench ONLY=segments`: how long a broker with many closed segments takes to start, beside the last
release.

Both start in turn on the same files, which are in the page cache, after a clean shutdown.
"""

import argparse
import asyncio
import statistics

from streamkeep import Admin, Producer
from tests.bench.__main__ import WORK
from tests.bench.lockstep import cpu_us
from tests.bench.peers.release import RELEASE, unpack_release
from tests.bench.peers.streamkeep import Streamkeep

SEGMENT_BYTES = 4096
SETTINGS = {"segment_bytes": str(SEGMENT_BYTES)}
PARTITIONS = 20
TARGET = 1.2


async def fill(cluster, segments):
    """Two batches never fit into a segment, so each closes one."""
    async with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap, compression="none") as producer:
        await admin.create_topic("old", partitions=PARTITIONS, settings=SETTINGS)

        async def fill_one(partition):
            for _ in range(segments // PARTITIONS + 1):
                await producer.send_and_wait("old", b"." * SEGMENT_BYTES, partition=partition)

        await asyncio.gather(*map(fill_one, range(PARTITIONS)))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--segments", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--peers", default="release", choices=["release", "none"])
    arguments = parser.parse_args()
    environments = {"now": {}} | ({RELEASE: unpack_release(WORK)} if arguments.peers == "release" else {})
    # The release writes the files and the metadata, since it need not read what this version stores.
    cluster = Streamkeep(WORK, environment=environments.get(RELEASE))
    starts = {name: [] for name in environments}
    try:
        cluster.start()
        asyncio.run(fill(cluster, arguments.segments))
        closed = len(list(WORK.glob("streamkeep-run/broker-1/old-*/*.log"))) - PARTITIONS
        for _ in range(arguments.rounds):
            for name, environment in environments.items():
                ready_s = cluster.restart_broker(1, environment)
                starts[name].append((ready_s, cpu_us(cluster.pids("broker")) / 1e6))
    finally:
        cluster.stop()
    medians = {name: [*map(statistics.median, zip(*each, strict=True))] for name, each in starts.items()}
    for name, (ready_s, cpu_s) in medians.items():
        print(
            f"{name}: ready after {ready_s:.2f} s and {cpu_s:.2f} s of CPU time, {closed:,} closed segments"
        )
    if RELEASE in medians:
        ready, cpu = (ours / theirs for ours, theirs in zip(medians["now"], medians[RELEASE], strict=True))
        print(f"relative to {RELEASE}: {ready:.2f} of the time (target: {TARGET}), {cpu:.2f} of the CPU time")


if __name__ == "__main__":
    main()
