"""Two clusters of real processes and a mirror link between them, operated with streamctl."""

import asyncio
import json
import logging
import subprocess
import sys
import tempfile
import time
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import NamedTuple

from streamkeep import Admin, Consumer
from streamkeep_common.mirroring import state_name
from tests.support.cli.program import STREAMCTL, Streamctl
from tests.support.processes.cluster import Cluster
from tests.support.waiting import DEADLINE_S, eventually

LINK = "dr"
BROKER_FLAGS = {"compaction-check-ms": "500", "metrics-listen": "127.0.0.1:0"}


class Content(NamedTuple):
    """Everything that a mirror must keep of a record, besides its partition and offset."""

    key: bytes | None
    value: bytes | None
    timestamp_ms: int
    headers: tuple


class Checks:
    """Prints the outcome of each check, and counts the failures."""

    def __init__(self):
        self.failures = 0

    def expect(self, holds, text):
        self.failures += not holds
        print(f"{'ok    ' if holds else 'FAILED'}  {text}", flush=True)

    def note(self, text):
        print(f"        {text}", flush=True)


class Link:
    """A link file, and the `streamctl mirror run` process that runs it."""

    def __init__(self, folder, source, destination, topics, name=LINK):
        self.file = folder / f"{name}.toml"
        settings = {
            "name": name,
            "source": source,
            "destination": destination,
            "topics": topics,
            "acls": True,
        }
        self.file.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items()))
        self._process = None

    async def start(self, *options):
        with self.file.with_suffix(".log").open("ab") as log:
            self._process = await start_mirror_command(
                self.file.parent, "run", self.file, *options, stderr=log
            )

    async def kill(self):
        assert self._process.returncode is None, f"the link has exited with {self._process.returncode}"
        await self.close()

    async def stop(self):
        """End the process with SIGTERM, so that it leaves the link's group."""
        self._process.terminate()
        await self._process.wait()

    async def close(self):
        if self._process is not None:
            await kill(self._process)


class Regions:
    """The clusters `east` and `west`, an admin of each, and a link from east to west that is not started."""

    def __init__(self, east, west, admins, link):
        self.east, self.west, self.link = east, west, link
        self.east_admin, self.west_admin = admins

    async def command(self, *arguments):
        """Run a `streamctl mirror` command to its end, and return its report."""
        async with self._running(arguments) as (process, output):
            return _report(arguments, process, await output)

    async def command_with_kills(self, topic, *arguments):
        """Run a `streamctl mirror` command again and again until it ends by itself.

        Each run is killed with -9 as soon as it has brought `topic` into a new stage in either cluster.
        Returns the stages at which the command was killed.
        """
        stages = [await self._stage(topic)]
        while True:
            async with self._running(arguments) as (process, output):
                while not output.done() and (stage := await self._stage(topic)) in stages:
                    await asyncio.sleep(0.002)
                if output.done():
                    _report(arguments, process, output.result())
                    return stages[1:]
            stages.append(stage)

    async def _stage(self, topic):
        parts = []
        for name, cluster, admin in (
            ("east", self.east, self.east_admin),
            ("west", self.west, self.west_admin),
        ):
            if cluster.coordinator.is_running():
                mirror = (await admin.describe_topic(topic)).mirror
                state = state_name(mirror.state)
                parts.append(
                    f"{name} {state}{' and cut' if state == 'promoting' and mirror.branches else ''}"
                )
        return ", ".join(parts)

    @asynccontextmanager
    async def _running(self, arguments):
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        process = await start_mirror_command(
            self.link.file.parent, *arguments, "--yes", "-o", "json", **pipes
        )
        output = asyncio.create_task(process.communicate())
        try:
            async with asyncio.timeout(DEADLINE_S):
                yield process, output
        finally:
            await kill(process)
            await output


def _report(arguments, process, output):
    assert process.returncode == 0, (
        f"mirror {arguments[0]} exited with {process.returncode}: {output[1].decode()}"
    )
    return json.loads(output[0])


async def start_mirror_command(home, *arguments, **streams):
    command = (*STREAMCTL, "mirror", *map(str, arguments))
    return await asyncio.create_subprocess_exec(*command, env=Streamctl(home).environment, **streams)


async def kill(process):
    if process.returncode is None:
        process.kill()
    await process.wait()


@asynccontextmanager
async def two_regions(folder, topics, brokers):
    """Start two clusters with one coordinator each. The link selects `topics`."""
    async with AsyncExitStack() as stack:
        clusters = []
        for name in ("east", "west"):
            (folder / name).mkdir()
            cluster = Cluster(folder / name, brokers=brokers, broker_flags=BROKER_FLAGS)
            clusters.append(await stack.enter_async_context(cluster))
        admins = [await stack.enter_async_context(Admin(each.bootstrap)) for each in clusters]
        link = Link(folder, *(each.bootstrap for each in clusters), topics)
        stack.push_async_callback(link.close)
        yield Regions(*clusters, admins, link)


async def caught_up(destination, topics):
    """Wait until the link has copied everything that its source has now. `destination` is an Admin."""
    began_s = time.perf_counter()

    async def check():
        waited_s, status = time.perf_counter() - began_s, await destination.describe_mirror(LINK)
        fresh = {each.topic for each in status.topics if each.lag_s is not None and each.lag_s < waited_s}
        assert fresh >= set(topics), status

    await eventually(check)


async def read_topic(cluster, topic, isolation="read_committed"):
    """Return the content of a topic's records by partition and offset."""
    async with Consumer(cluster.bootstrap, isolation=isolation) as consumer:
        await consumer.assign(partitions := await consumer.partitions_for(topic))
        return {
            (each.partition, each.offset): Content(
                each.key, each.value, each.timestamp_ms, tuple(each.headers)
            )
            async for each in consumer.records(until=await consumer.end_offsets(partitions))
        }


async def end_offsets(admin, topic, isolation="read_uncommitted"):
    listed = await admin.list_topic_offsets([topic], "latest", isolation=isolation)
    return {each.partition: found.offset for each, found in listed.values_or_raise().items()}


async def check_identical(regions, checks, topic):
    """Check that a topic has the same end offsets and records in both clusters, at both isolation levels."""
    counts, differing = [], 0
    for isolation in ("read_committed", "read_uncommitted"):
        east, west = [await read_topic(each, topic, isolation) for each in (regions.east, regions.west)]
        counts.append(len(east))
        differing += len(east.items() ^ west.items())
    ends = [await end_offsets(each, topic) for each in (regions.east_admin, regions.west_admin)]
    checks.expect(
        counts[0] and not differing and ends[0] == ends[1],
        f"{topic}: {counts[0]:,} committed and {counts[1] - counts[0]:,} aborted records; {differing} differ "
        f"between the clusters, whose end offsets {'match' if ends[0] == ends[1] else 'differ'}",
    )


def run_trial(trial, *arguments):
    """Run `trial(folder, checks, *arguments)` and exit. A failure prints the end of the link's log."""
    checks, has_ended = Checks(), False
    logging.getLogger("streamkeep").setLevel(logging.ERROR)  # The trial's own clients warn of every kill.
    with tempfile.TemporaryDirectory(prefix="streamkeep-mirror-") as name:
        try:
            asyncio.run(trial(Path(name), checks, *arguments))
            has_ended = True
        finally:
            if (log := Path(name) / f"{LINK}.log").exists() and (checks.failures or not has_ended):
                print(f"the link's log ends with:\n{log.read_text()[-4_000:]}", file=sys.stderr)
    sys.exit(bool(checks.failures))
