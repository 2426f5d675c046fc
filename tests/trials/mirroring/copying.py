"""`make trial NAME=mirror`: what a mirror link promises, checked with real processes.

    python -m tests.trials.mirroring.copying ROUNDS SEED

Flights go to a plain, a compacted and a transactional topic. Each round kills a broker of the source, a
broker of the destination and the link with -9. The trial then compares the clusters, times how changes
follow, watches the lag of a dead link, and switches 100 partitions over under a running writer.
"""

import asyncio
import itertools
import json
import math
import random
import re
import sys
import time
from collections import Counter
from contextlib import suppress
from urllib.request import urlopen

from streamctl.commands.demo.flights import load_departures
from streamkeep import Acl, Consumer, Producer
from streamkeep.errors import ReadOnlyTopicError, TransactionAbortedError
from tests.support.waiting import DEADLINE_S, eventually
from tests.trials.mirroring.regions import (
    LINK,
    caught_up,
    check_identical,
    read_topic,
    run_trial,
    two_regions,
)
from tests.trials.replication.status import all_in_sync, topic_when

PLAIN, COMPACTED, TRANSACTIONAL = TOPICS = ("flights", "flights.by-plane", "flights.committed")
WIDE, WIDE_PARTITIONS = "flights.wide", 100
COMPACTION = {"cleanup_policy": "compact", "segment_bytes": "1MiB", "max_compaction_lag_ms": "2s"}
BROKERS, CHUNK, PAUSE_S = 3, 100, 0.1
GOAL_S = 5.0
"""The goal for a change to follow, and for the pause of a switchover."""


class Writer:
    """Writes the flights to the three topics, and keeps what the topics must then contain."""

    def __init__(self):
        self.is_stopping = False
        self.plain, self.committed, self.by_plane, self.updates = Counter(), Counter(), {}, 0

    async def run(self, bootstrap):
        """Write until told to stop, and then write the rest of the month without pausing."""
        values = load_departures().values
        async with Producer(bootstrap) as plain, Producer(bootstrap, transactional_id="writer") as atomic:
            while not self.is_stopping:
                for number, first in enumerate(range(0, len(values), CHUNK)):
                    chunk = values[first : first + CHUNK]
                    await asyncio.gather(
                        self._write(plain, chunk), self._transact(atomic, chunk, commit=number % 4 > 0)
                    )
                    await asyncio.sleep(0 if self.is_stopping else PAUSE_S)

    async def _write(self, producer, values):
        deliveries = []
        for value in values:
            flight = json.loads(value)
            plane, latest = str(flight["tailnum"]).encode(), None if flight["dep_delay"] is None else value
            headers = {"origin": flight["origin"].encode()}
            deliveries.append(await producer.send(PLAIN, value, key=plane, headers=headers))
            deliveries.append(await producer.send(COMPACTED, latest, key=plane))
            self.by_plane[plane] = latest
        for each in deliveries:
            await each
        self.plain.update(values)
        self.updates += len(values)

    async def _transact(self, producer, values, *, commit):
        with suppress(TransactionAbortedError):  # A broker's death may abort the transaction.
            transaction = await producer.begin_transaction()
            for partition in range(3):
                await transaction.send_many(TRANSACTIONAL, values[partition::3], partition=partition)
            if commit:
                await transaction.commit()
                self.committed.update(values)
            else:
                await producer.flush()
                await transaction.abort()


async def kill_everything_once(regions, rng):
    for cluster, admin in ((regions.east, regions.east_admin), (regions.west, regions.west_admin)):
        await asyncio.sleep(rng.uniform(0.5, 1.5))
        leaders = [
            each.leader
            for each in (await topic_when(admin, PLAIN, all_in_sync, within_s=DEADLINE_S)).partitions
        ]
        broker = cluster.brokers[rng.choice(leaders)]
        await broker.kill()
        await asyncio.sleep(rng.uniform(0.0, 2.0))
        await cluster.start(broker)
    await regions.link.kill()
    await regions.link.start()
    await caught_up(regions.west_admin, TOPICS)


async def copy_under_kills(regions, checks, rounds, rng):
    for topic in TOPICS:
        settings = COMPACTION if topic == COMPACTED else None
        await regions.east_admin.create_topic(topic, partitions=3, replication_factor=3, settings=settings)
    await regions.link.start()
    await caught_up(regions.west_admin, TOPICS)
    writer = Writer()
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(writer.run(regions.east.bootstrap))
        for _ in range(rounds):
            await kill_everything_once(regions, rng)
        writer.is_stopping = True
    await caught_up(regions.west_admin, TOPICS)
    checks.note(
        f"killed {rounds} brokers of the source, {rounds} of the destination and {rounds} link processes"
    )
    for topic, written in ((PLAIN, writer.plain), (TRANSACTIONAL, writer.committed)):
        await check_identical(regions, checks, topic)
        copied = Counter(each.value for each in (await read_topic(regions.west, topic)).values())
        checks.expect(copied == written, f"{topic}: the mirror has exactly what was acknowledged")
    await check_compacted(regions, checks, writer)


async def check_compacted(regions, checks, writer):
    """The clusters compact independently, so each may still have records that the other has removed."""
    east, west = [await read_topic(each, COMPACTED) for each in (regions.east, regions.west)]
    differing = sum(east[each] != west[each] for each in east.keys() & west.keys())
    last = [{each.key: (position, each) for position, each in sorted(side.items())} for side in (east, west)]
    values = {key: each.value for key, (_, each) in last[1].items()}
    checks.expect(
        not differing and last[0] == last[1] and values == writer.by_plane and len(east) < writer.updates,
        f"{COMPACTED}: {writer.updates:,} updates were compacted to {len(east):,} and {len(west):,} records; "
        f"{differing} differ, and the last offsets and values of {len(values):,} keys "
        f"{'match' if last[0] == last[1] and values == writer.by_plane else 'differ'}",
    )


async def time_changes(regions, checks):
    east, west, acl = regions.east_admin, regions.west_admin, Acl("User:ana", "read", "topic", PLAIN)

    async def follows(what, change, read):
        async def check():
            assert await read(west) == wanted

        before = await read(west)
        await change
        began_s, wanted = time.perf_counter(), await read(east)
        await eventually(check)
        seconds = time.perf_counter() - began_s
        checks.expect(before != wanted, f"{what} followed in {seconds:.1f} s (goal {GOAL_S:.0f} s)")

    async def retention(admin):
        return (await admin.describe_topic_settings(PLAIN))["retention_ms"].value

    async def partitions(admin):
        return len((await admin.describe_topic(PLAIN)).partitions)

    async def offsets(admin):
        found = (await admin.list_group_offsets(["billing"]))["billing"]
        return {each: found[each].offset for each in found} if isinstance(found, dict) else {}

    await follows("a setting", east.alter_topic_settings(PLAIN, set={"retention_ms": "3d"}), retention)
    await follows("new partitions", east.add_partitions(PLAIN, 5, wait=False), partitions)
    await follows("a new ACL", east.add_acls([acl]), lambda admin: admin.list_acls())
    await follows("a removed ACL", east.remove_acls([acl]), lambda admin: admin.list_acls())
    await follows("a group's offsets", east.alter_group_offsets("billing", {(PLAIN, 0): 7}), offsets)


def exported_lag_s(cluster):
    """Return the greatest lag that a broker of the cluster exports."""
    lags_s = []
    for broker in cluster.brokers.values():
        with urlopen(f"http://{broker.ready['metrics']}/metrics", timeout=DEADLINE_S) as response:
            lags_s += re.findall(
                r"^streamkeep_mirror_lag_seconds\S* (\S+)", response.read().decode(), re.MULTILINE
            )
    return max(map(float, lags_s))


async def watch_dead_link(regions, checks):
    async def is_known():  # A new leader exports an infinite lag until the link reports to it.
        assert math.isfinite(await asyncio.to_thread(exported_lag_s, regions.west))

    await eventually(is_known)
    await regions.link.kill()
    reported, exported = [], []
    for _ in range(4):
        await asyncio.sleep(2)
        reported.append((await regions.west_admin.describe_mirror(LINK)).lag_s)
        exported.append(await asyncio.to_thread(exported_lag_s, regions.west))
    for name, lags_s in (("`mirror status`", reported), ("the brokers' metric", exported)):
        checks.expect(
            all(later - earlier > 1.5 for earlier, later in itertools.pairwise(lags_s)),
            f"with the link dead, the lag in {name} grows: {', '.join(f'{each:.1f}' for each in lags_s)} s",
        )
    await regions.link.start()


class MovingWriter:
    """Writes numbers to every partition. Once the east refuses them, it retries in the west."""

    def __init__(self):
        self.is_stopping = False
        self.written, self.longest_round_s = 0, 0.0

    async def run(self, regions):
        async with Producer(regions.east.bootstrap) as east, Producer(regions.west.bootstrap) as west:
            producer = east
            while not self.is_stopping or producer is east:
                began_s, numbers = time.perf_counter(), range(self.written, self.written + WIDE_PARTITIONS)
                while numbers := await self._refused(producer, numbers):
                    producer = west
                    await asyncio.sleep(PAUSE_S)
                self.written += WIDE_PARTITIONS
                self.longest_round_s = max(self.longest_round_s, time.perf_counter() - began_s)
                await asyncio.sleep(PAUSE_S)

    async def _refused(self, producer, numbers):
        sent = [await producer.send(WIDE, b"%d" % each, partition=each % WIDE_PARTITIONS) for each in numbers]
        refused = []
        for number, delivery in zip(numbers, sent, strict=True):
            try:
                await delivery
            except ReadOnlyTopicError:
                refused.append(number)
        return refused


async def consume(cluster, count=None):
    """Return the next `count` numbers that the group reads, or all up to the end, and commit its offsets."""
    async with Consumer(cluster.bootstrap, group="shipping") as consumer:
        await consumer.subscribe(WIDE)
        if count is None:
            ends = await consumer.end_offsets(await consumer.partitions_for(WIDE))
            records = [each async for each in consumer.records(until=ends)]
        else:
            records = [await anext(consumer) for _ in range(count)]
        await consumer.commit()
    return [int(each.value) for each in records]


async def switch_over(regions, checks):
    await regions.east_admin.create_topic(WIDE, partitions=WIDE_PARTITIONS, replication_factor=3)
    await caught_up(regions.west_admin, [*TOPICS, WIDE])
    writer = MovingWriter()
    async with asyncio.timeout(2 * DEADLINE_S), asyncio.TaskGroup() as tasks:
        tasks.create_task(writer.run(regions))
        before = await consume(regions.east, 550)
        writer.longest_round_s = 0.0
        report = await regions.command("switchover", regions.link.file)
        writer.is_stopping = True
    stored = [int(each.value) for each in (await read_topic(regions.west, WIDE)).values()]
    written, read = Counter(range(writer.written)), before + await consume(regions.west)
    for name, found in (("the west", Counter(stored)), ("a group that moved", Counter(read))):
        lost, repeated = (written - found).total(), (found - written).total()
        text = f"switchover: of {writer.written:,} records, {name} has lost {lost} and repeated {repeated}"
        checks.expect(not lost and not repeated, text)
    print(
        f"switchover: the writer of {WIDE_PARTITIONS} partitions paused for {writer.longest_round_s:.1f} s "
        f"(the command reports {report['pause_ms'] / 1_000:.1f} s; goal {GOAL_S:.0f} s)",
    )


async def trial(folder, checks, rounds, seed):
    async with two_regions(folder, ["flights*"], BROKERS) as regions:
        await copy_under_kills(regions, checks, rounds, random.Random(seed))
        await time_changes(regions, checks)
        await watch_dead_link(regions, checks)
        await switch_over(regions, checks)


if __name__ == "__main__":
    run_trial(trial, int(sys.argv[1]), int(sys.argv[2]))
