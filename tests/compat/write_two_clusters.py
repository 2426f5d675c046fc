"""Writes two clusters with queues, a mirror, a table, Streams state and Kafka's groups, by running the first
day of each `programs/*_days.py`. `two-clusters.txt` lists those programs, so that the tests run the second
day of only these. `write_release.py` runs it with the build that defines the format.
"""

import asyncio
import sys
import tempfile
from pathlib import Path

from streamkeep import Admin
from tests.compat.write_data import pack
from tests.support.kafka.cluster import KafkaCluster
from tests.support.processes.cluster import Cluster
from tests.support.waiting import DEADLINE_S

SIDES = ("east", "west")


async def run_day(programs, folder, day, *, upgrade=False):
    """The programs keep their own files in `files`. The servers are killed at the end."""
    (files := folder / "files").mkdir(exist_ok=True)
    async with KafkaCluster(folder / "east") as east, Cluster(folder / "west") as west:
        for cluster in (east, west) if upgrade else ():
            async with Admin(cluster.bootstrap) as admin:
                await admin.upgrade_features()
        addresses = (east.bootstrap, west.bootstrap, east.kafka_bootstrap)
        for program in programs:
            await run_program(program, files, day, *addresses)


async def run_program(program, folder, *arguments):
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, program, *arguments),
        cwd=folder,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        output, _ = await asyncio.wait_for(process.communicate(), DEADLINE_S)
    finally:
        if process.returncode is None:
            process.kill()
    assert process.returncode == 0, output.decode()


async def write(release, folder):
    for side in SIDES:
        (folder / side).mkdir()
    programs = sorted(release.glob("programs/*_days.py"))
    await run_day(programs, folder, "monday")
    (release / "two-clusters.txt").write_text("".join(f"{each.name}\n" for each in programs))
    servers = [f"{side}/{server}" for side in SIDES for server in ("coordinator-1", "broker-1")]
    pack(folder, [*servers, "files"], release, "two-clusters.tar.xz")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        asyncio.run(write(Path(sys.argv[1]).resolve(), Path(name)))
