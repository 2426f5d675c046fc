"""A rolling upgrade deletes nothing that the last release would have kept.

Two clusters get the same records while two weeks pass. The control stays on the last release.
"""

import asyncio
import os
import time
from contextlib import AsyncExitStack
from functools import partial
from itertools import product

import pytest

from streamkeep import Admin, Consumer, Producer, TopicPartition
from streamkeep_common.records.decode import decode_records
from streamkeep_common.records.frame import FRAME_HEADER_BYTES, unpack_header
from tests.compat.mixed_cluster import MixedCluster, Release
from tests.support.processes.cluster import Cluster
from tests.support.release import LAST_FEATURE_LEVEL, LAST_VERSION
from tests.support.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.process

DAY_MS = 86_400_000
STEP_DAYS = 3
CHECKS = {"retention-check-ms": "500", "compaction-check-ms": "500"}
DELETED = {"segment_ms": "1h"}
COMPACTED = {"cleanup_policy": "compact", "max_compaction_lag_ms": "1s"}
TOPICS = {  # The settings, and the days for which the last release keeps a record or a tombstone.
    "records-unset": (DELETED, 7),
    "records-unset-awaited": (DELETED, 7),
    "records-set": (DELETED | {"retention_ms": "4d"}, 4),
    "tombstones-unset": (COMPACTED, 1),
    "tombstones-unset-awaited": (COMPACTED, 1),
    "tombstones-set": (COMPACTED | {"delete_retention_ms": "4d"}, 4),
}
PLACES = [TopicPartition(topic, 0) for topic in TOPICS]

SHIFTED_CLOCK = """
import mmap, os, sys, time
with open(os.path.join(os.path.dirname(__file__), "days"), "r+b") as file:
    days, time_ns = mmap.mmap(file.fileno(), 1), time.time_ns
time.time_ns = lambda: time_ns() + days[0] * 86_400 * 10**9
if "streamkeep_broker" in sys.orig_argv:
    from streamkeep_broker.log import retention_clock
    from streamkeep_broker.log.background import heavy_process
    retention_clock.TRUSTED_AFTER_S = 0
    heavy_process.NICENESS = 0  # On a busy machine, each compaction would take seconds.
"""


class Calendar:
    """Moves the wall clocks of the servers that are started with its `variables`."""

    def __init__(self, folder):
        self.day, self._folder = 0, folder
        folder.mkdir()
        (folder / "sitecustomize.py").write_text(SHIFTED_CLOCK)
        (folder / "days").write_bytes(bytes(1))

    def variables(self, release=None):
        paths = [str(self._folder), *([release.variables["PYTHONPATH"]] if release else [])]
        return {"PYTHONPATH": os.pathsep.join(paths)}

    def advance(self):
        self.day += STEP_DAYS
        with (self._folder / "days").open("r+b") as file:
            file.write(bytes([self.day]))


class Side:
    """One of the two clusters, as its users see it."""

    def __init__(self, admin, bootstrap):
        self.admin, self._bootstrap = admin, bootstrap

    async def create(self, replicas):
        await self.admin.wait_for_brokers(replicas)
        for topic, (settings, _) in TOPICS.items():
            await self.admin.create_topic(topic, partitions=1, replication_factor=replicas, settings=settings)
        offsets = {each: 0 for each in PLACES if not each.topic.endswith("-unset")}
        (await self.admin.alter_group_offsets("stopped", offsets)).values_or_raise()

    async def write(self, day):
        """Write a record, or a value and its tombstone, whose key is the day. Wait for compaction."""
        time_ms, key = time.time_ns() // 1_000_000 + day * DAY_MS, b"%d" % day
        async with Producer(self._bootstrap) as producer:
            for topic, number in PLACES:
                more = [(key, None), (b"last", b"x")] if topic.startswith("tombstones") else []
                for each, value in [(key, b"x"), *more]:
                    await producer.send(topic, value, key=each, partition=number, timestamp_ms=time_ms)
        await self.admin.wait_until_in_sync(*TOPICS)
        async with asyncio.timeout(DEADLINE_S):
            while not await self._is_compacted():
                await asyncio.sleep(0.2)

    async def _is_compacted(self):
        sizes = await self.admin.replica_sizes()
        tables = (sizes[each].values() for each in PLACES if each.topic.startswith("tombstones"))
        return all(it.compacted_end >= it.log_end_offset - 1 for replicas in tables for it in replicas)

    async def kept(self):
        """Return the days whose record or tombstone can be read, by partition."""
        found = {each: set() for each in PLACES}
        ends = (await self.admin.list_offsets(dict.fromkeys(PLACES, "latest"))).values_or_raise()
        async with Consumer(self._bootstrap, reset="earliest") as consumer:
            await consumer.assign(PLACES, start="earliest")
            async for each in consumer.records(until={place: end.offset for place, end in ends.items()}):
                if each.key != b"last":
                    found[each.topic, each.partition].add(int(each.key))
        return found

    async def kept_once(self, expected):
        """Wait until the partitions in `expected` have no more than those days, and return what all have."""
        async with asyncio.timeout(DEADLINE_S):
            while True:
                found = await self.kept()
                if all(found[each] <= days for each, days in expected.items()):
                    return found
                await asyncio.sleep(0.2)


def expected_on(day):
    """Return the days whose record or tombstone the last release keeps on that day, by partition."""
    days = range(0, day + 1, STEP_DAYS)
    return {each: {it for it in days if day - it < TOPICS[each.topic][1]} for each in PLACES}


async def compare(control, rolled, day, stage):
    """Write the day's records to both clusters, and check what they keep. Return that of the rolled one."""
    await asyncio.gather(control.write(day), rolled.write(day))
    expected = expected_on(day)
    assert await control.kept_once(expected) == expected
    kept = await rolled.kept_once({it: days for it, days in expected.items() if it.topic.endswith("-set")})
    lacking = {each: expected[each] - kept[each] for each in PLACES if expected[each] - kept[each]}
    counts = (f"{it.topic} {len(kept[it])}/{len(expected[it])}" for it in PLACES)
    print(f"day {day}, {stage}: lacking {lacking or 'nothing'}; kept/control: {', '.join(counts)}")
    assert not lacking
    return kept


def stored_keys(directory):
    keys = set()
    for segment in directory.glob("*.log"):
        frames = segment.read_bytes()
        while frames:
            header = unpack_header(frames)
            if header.record_count:
                keys.update(decode_records(header, frames[FRAME_HEADER_BYTES:][: header.records_bytes]).keys)
            frames = frames[header.frame_bytes :]
    return keys


async def check_replicas(cluster, day):
    """Followers compact their own logs, so only their files show what they keep."""
    for broker, (place, days) in product(cluster.brokers, expected_on(day).items()):
        (directory,) = (cluster.folder / broker.name).glob(f"{place.topic}-0.*")
        try:
            keys = stored_keys(directory)
        except FileNotFoundError:  # Compaction has just replaced a segment, so `eventually` looks again.
            keys = set()
        assert keys >= {b"%d" % each for each in days}, (broker.name, place)


async def test_a_rolling_upgrade_deletes_nothing_that_the_last_release_keeps(tmp_path):
    release, calendar = Release(LAST_VERSION, tmp_path), Calendar(tmp_path / "calendar")
    for name in ("control", "rolled"):
        (tmp_path / name).mkdir()
    single, cluster = Cluster(tmp_path / "control", broker_flags=CHECKS), MixedCluster(tmp_path / "rolled")
    for each in (*single.servers, *cluster.servers):
        each.variables = calendar.variables(release)
    for each in cluster.brokers:
        each.flags |= CHECKS | {"journal-bytes": "1MiB"}
    async with single, cluster, AsyncExitStack() as stack:
        await asyncio.gather(*(each.start() for each in cluster.servers))
        control, rolled = [
            Side(await stack.enter_async_context(Admin(it.bootstrap)), it.bootstrap)
            for it in (single, cluster)
        ]
        await asyncio.gather(control.create(1), rolled.create(3))
        stages = [(LAST_VERSION, []), ("coordinators upgraded", cluster.coordinators)]
        stages += [(f"{each.name} upgraded", [each]) for each in cluster.brokers] + [("level raised", [])]
        for stage, servers in stages:
            for server in servers:
                assert await server.stop() == 0
                server.variables = calendar.variables()
                await server.start()
                await rolled.admin.wait_until_in_sync(*TOPICS)
            if stage == "level raised":
                await rolled.admin.upgrade_features()
            kept = await compare(control, rolled, calendar.day, stage)
            await eventually(partial(check_replicas, cluster, calendar.day), within_s=10)
            calendar.advance()
        assert (await rolled.admin.describe_cluster()).feature_level > LAST_FEATURE_LEVEL
        for kind in ("records", "tombstones"):
            assert (
                kept[f"{kind}-unset-awaited", 0] > expected_on(calendar.day - STEP_DAYS)[f"{kind}-unset", 0]
            )
