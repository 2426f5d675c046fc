"""Situations that the tests of several mirror operations start from."""

import asyncio
import itertools
from unittest.mock import patch

from streamkeep.mirror.codes import subject_of
from streamkeep.mirror.operations.failover import failover
from streamkeep.mirror.operations.from_kafka import switchover_from_kafka
from streamkeep.mirror.sources.cluster import ClusterSource
from streamkeep_common import methods
from streamkeep_common.errors import RestorePointUnavailableError
from tests.support.waiting import eventually


def said(report):
    """Return the code and the subject of each finding that is more than a notice."""
    return [
        " ".join(str(it) for it in subject_of(each) if it is not None)
        for each in report.details
        if each.severity != "notice"
    ]


def fail_over(config, _source, destination, **options):
    return failover(destination, config.name, **options)


class StandInForKafka(ClusterSource):
    """A Streamkeep cluster as the source of a switchover from Kafka."""

    async def share_groups(self):
        return []

    async def sees_all_groups(self):
        return True


def move_from_kafka(config, source, destination, **options):
    return switchover_from_kafka(config, StandInForKafka(source, config), destination, **options)


async def mirrored(regions, topic="t", **settings):
    """Mirror a topic of two partitions with one transaction, and return the link's config and the link."""
    await regions.east.admin.create_topic(topic, partitions=2, settings=settings)
    await regions.east.commit(topic, b"old", offset=1)
    config = regions.config(topic, name=f"dr-{topic}")
    return config, await regions.run_link(config)


async def topic_status(regions, config, **wanted):
    """Wait until the status of the link's first topic has these values, and return it."""

    async def check():
        topic = (await regions.west.admin.describe_mirror(config.name)).topics[0]
        assert {name: getattr(topic, name) for name in wanted} == wanted
        return topic

    return await eventually(check, 20)


async def disaster(regions, topic="t"):
    """Leave a mirror with records beyond its restore point, and a source with records beyond the mirror.

    After the point, `early` begins a transaction, `plain` is written without one, and the transaction commits
    in partition 0. `late` follows. Only the source gets `lost`. The transaction `open` never commits.
    """
    east = regions.east
    config, link = await mirrored(regions, topic)
    transaction = await (await east.producer(f"{topic}-slow")).begin_transaction()
    await (await transaction.send(topic, b"early", partition=0))
    abandoned = await (await east.producer(f"{topic}-open")).begin_transaction()
    await (await abandoned.send(topic, b"open", partition=1))
    await regions.caught_up(config)
    with patch.object(ClusterSource, "take_point", side_effect=RestorePointUnavailableError("not now")):
        await east.write(topic, [b"plain"])
        await transaction.commit()
        await east.commit(topic, b"late", offset=2)
        await regions.sleep(0.3)
        await regions.stop_link(link)
    await east.write(topic, [b"lost"])
    await abandoned.abort()
    return config


AFTER_FAILOVER = [[b"old", b"plain"], [b"old"]]
CUT_FROM_MIRROR = [[b"early", b"late"], [b"late"]]
CUT_FROM_SOURCE = [[b"early", b"late", b"lost"], [b"late"]]

CHANGES = (
    methods.ALTER_MIRRORS,
    methods.MIRROR_APPEND,
    methods.CREATE_TOPICS,
    methods.DELETE_TOPICS,
    methods.PRODUCE,
    methods.COMMIT_OFFSETS,
    methods.INIT_TRANSACTIONS,
    methods.END_TRANSACTION,
    methods.ABORT_TRANSACTION,
)


async def run_and_kill(regions, operation, config, changes):
    """Kill an operation once this many of its changes are on their way. Returns False if it finishes
    first."""
    sent, killed, fabric = itertools.count(1), asyncio.Event(), regions.simulation.fabric
    machine, task = regions.start("victim", config, operation)

    def kill():
        machine.kill()
        killed.set()

    def tap(source, _target, _data):
        if source == "victim" and next(sent) == changes:
            machine.process.pause()
            fabric.later(0.05, kill)

    fabric.taps = dict.fromkeys((each.path for each in CHANGES), tap)
    waiting = asyncio.create_task(killed.wait())
    await asyncio.wait([task, waiting], return_when=asyncio.FIRST_COMPLETED)
    fabric.taps = {}
    waiting.cancel()
    if task.done():
        task.result()
    return killed.is_set()


async def clear_away(regions):
    """Delete all topics, so that the next round is not slowed by them."""
    for side in (regions.east, regions.west):
        await side.admin.delete_topics(
            [each.name for each in await side.admin.list_topics() if not each.internal]
        )
