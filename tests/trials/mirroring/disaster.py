"""`make trial NAME=disaster`: examples/exactly_once.py loses its whole cluster, and continues on the mirror.

    python -m tests.trials.mirroring.disaster SECONDS BROKERS

A month of flights is fed to the east for SECONDS, while the example counts them. The link is killed a moment
before the east, so that there always are committed records that the west lacks. The operator then fails
over, sends the lost flights again, fails back and switches home. Each of those commands is killed with -9 at
every stage and run again.
"""

import asyncio
import sys
from collections import Counter
from contextlib import asynccontextmanager

from streamctl.commands.demo.flights import Tally, load_departures
from streamkeep import Producer
from streamkeep.mirror.logs.diverged import OFFSET_HEADER, PARTITION_HEADER, diverged_topic
from tests.support.waiting import eventually
from tests.trials.exactly_once import INPUT, OUTPUT, Loop, read_all
from tests.trials.mirroring.regions import (
    LINK,
    caught_up,
    check_identical,
    end_offsets,
    read_topic,
    run_trial,
    two_regions,
)

TOPICS = [INPUT, OUTPUT]
GROUP = "carrier-delays"
FEED_S = 0.02


class Feed:
    """Sends the flights, each with its number in a header, and remembers which were acknowledged."""

    def __init__(self):
        self.departures = load_departures()
        self.numbers = range(len(self.departures.values))
        self.acknowledged = set()

    async def send(self, producer, numbers):
        keys, values = self.departures
        deliveries = [
            await producer.send(INPUT, values[each], key=keys[each], headers={"number": b"%d" % each})
            for each in numbers
        ]
        for number, delivery in zip(numbers, deliveries, strict=True):
            await delivery
            self.acknowledged.add(number)

    async def send_steadily(self, bootstrap, seconds):
        """Send at a rate at which half of the flights take at least `seconds`."""
        step = max(1, round(len(self.numbers) / 2 * FEED_S / seconds))
        async with Producer(bootstrap) as producer:
            for first in self.numbers[::step]:
                await self.send(producer, self.numbers[first : first + step])
                await asyncio.sleep(FEED_S)


def flight_numbers(records):
    return Counter(int(dict(each.headers)["number"]) for each in records.values())


@asynccontextmanager
async def counting(cluster):
    """Run the example against a cluster, and kill it at the end."""
    loop = Loop(cluster.bootstrap)
    await loop.start()
    try:
        yield
    finally:
        await loop.kill()


async def group_offsets(admin):
    offsets = (await admin.list_group_offsets([GROUP])).values_or_raise()[GROUP]
    return {each.partition: committed.offset for each, committed in offsets.items()}


async def counted_beyond(admin, count):
    async def check():
        assert sum((await group_offsets(admin)).values()) > count

    await eventually(check)


async def lose_the_east(regions, checks, feed, seconds):
    east, admin = regions.east, regions.east_admin
    async with counting(east):
        feeding = asyncio.create_task(feed.send_steadily(east.bootstrap, seconds))
        try:
            await counted_beyond(admin, 0)
            await caught_up(regions.west_admin, TOPICS)
            await asyncio.sleep(seconds)
            await regions.link.kill()
            await counted_beyond(admin, sum((await end_offsets(admin, INPUT)).values()))
            await asyncio.gather(*(each.kill() for each in east.servers))
        finally:
            feeding.cancel()
    await asyncio.wait([feeding])
    if not feeding.cancelled():
        feeding.result()
    checks.note(
        f"killed the link and then the whole east, after {len(feed.acknowledged):,} acknowledged flights"
    )


async def run_with_kills(regions, checks, *arguments):
    stages = await regions.command_with_kills(INPUT, *arguments)
    checks.expect(stages, f"{arguments[0]} succeeded after kill -9 at: {'; '.join(stages)}")


async def check_transactions(regions, checks):
    """A transaction is whole if its results in all partitions agree with the offsets that it committed."""
    admin, offsets = regions.west_admin, await group_offsets(regions.west_admin)
    flights = await read_topic(regions.west, INPUT)
    consumed = Counter(each for each in flights if each[1] < offsets.get(each[0], 0))
    results = (await read_all(regions.west.bootstrap, "read_committed")).inputs
    missing, extra = (consumed - results).total(), (results - consumed).total()
    checks.expect(
        consumed and not missing and not extra,
        f"transactions are whole: the group has consumed {consumed.total():,} flights; "
        f"{missing} of them have no result, and there are {extra} other results",
    )
    stable, ends = await end_offsets(admin, OUTPUT, "read_committed"), await end_offsets(admin, OUTPUT)
    checks.expect(stable == ends, "no transaction is left open")


async def continue_in_the_west(regions, checks, feed):
    present = flight_numbers(await read_topic(regions.west, INPUT))
    lost, absent = feed.acknowledged - present.keys(), [each for each in feed.numbers if each not in present]
    checks.expect(
        lost, f"sending the {len(lost):,} lost flights again, and {len(absent) - len(lost):,} new ones"
    )
    async with counting(regions.west):
        async with Producer(regions.west.bootstrap) as producer:
            await feed.send(producer, absent)
        last = dict(sorted(await read_topic(regions.west, INPUT)))

        async def has_finished():
            offsets = await group_offsets(regions.west_admin)
            assert all(offsets[partition] > offset for partition, offset in last.items())

        await eventually(has_finished)


async def check_counts(cluster, name, checks, feed):
    flights, tally = await read_topic(cluster, INPUT), Tally()
    tally.add(feed.departures.values)
    faults = (await read_all(cluster.bootstrap, "read_committed")).faults(set(flights), tally)
    checks.expect(
        flight_numbers(flights) == Counter(feed.numbers) and not any(faults.values()),
        f"the {name} has {len(flights):,} of {tally.departures:,} flights, and their counts have "
        + ", ".join(f"{count} {kind}" for kind, count in faults.items()),
    )


async def check_diverged(regions, checks, topic, committed):
    """Check that each of the `committed` records of the old east is in its topic or saved, and only once."""
    kept, saved = await read_topic(regions.east, topic), Counter()
    for each in (await read_topic(regions.east, diverged_topic(topic))).values():
        origin = dict(each.headers)
        own = tuple(header for header in each.headers if not header[0].startswith("diverged."))
        saved[(int(origin[PARTITION_HEADER]), int(origin[OFFSET_HEADER])), each._replace(headers=own)] += 1
    found = Counter(kept.items()) + saved
    missing = sum(each not in found for each in committed.items())
    repeated = sum(count > 1 for count in found.values())
    checks.expect(
        saved and not missing and not repeated,
        f"{topic}: of {len(committed):,} records committed in the old east, {saved.total():,} are in "
        f"{diverged_topic(topic)}, {missing} are missing and {repeated} are there twice",
    )


async def fail_back(regions, checks, acknowledged):
    east = regions.east
    await east.start(east.coordinator)
    await asyncio.gather(*map(east.start, east.brokers.values()))
    committed = {topic: await read_topic(east, topic) for topic in TOPICS}
    checks.expect(
        acknowledged <= flight_numbers(committed[INPUT]).keys(),
        "the east returns with every acknowledged flight",
    )
    await run_with_kills(regions, checks, "failback", regions.link.file)
    await regions.link.start("--reverse")
    await caught_up(regions.east_admin, TOPICS)
    for topic in TOPICS:
        await check_diverged(regions, checks, topic, committed[topic])
        await check_identical(regions, checks, topic)


async def switch_home(regions, checks):
    async def is_empty():
        assert not (await regions.west_admin.describe_groups([GROUP])).values_or_raise()[GROUP].members

    await eventually(is_empty)
    await run_with_kills(regions, checks, "switchover", regions.link.file, "--reverse")
    offsets = [await group_offsets(each) for each in (regions.east_admin, regions.west_admin)]
    checks.expect(offsets[0] == offsets[1], "the group's offsets have moved to the east")


async def trial(folder, checks, seconds, brokers):
    feed = Feed()
    async with two_regions(folder, TOPICS, brokers) as regions:
        for topic in TOPICS:
            await regions.east_admin.create_topic(topic, partitions=3, replication_factor=brokers)
        await regions.link.start()
        await lose_the_east(regions, checks, feed, seconds)
        acknowledged = set(feed.acknowledged)
        await run_with_kills(regions, checks, "failover", LINK, "--bootstrap", regions.west.bootstrap)
        await check_transactions(regions, checks)
        await continue_in_the_west(regions, checks, feed)
        await check_counts(regions.west, "west", checks, feed)
        await fail_back(regions, checks, acknowledged)
        await switch_home(regions, checks)
        await check_counts(regions.east, "east", checks, feed)


if __name__ == "__main__":
    run_trial(trial, float(sys.argv[1]), int(sys.argv[2]))
