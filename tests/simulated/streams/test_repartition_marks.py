"""An application stops if a repartition topic does not fit its offsets, and only then."""

import asyncio
import json
from contextlib import asynccontextmanager
from unittest.mock import Mock, patch

import pytest

from streamkeep import TopicPartition
from streamkeep._topics.compacted import load
from streamkeep.mirror.operations.switchover import switchover
from streamkeep.offsets import confirmed_ends
from streamkeep.streams import App, StateError
from streamkeep.streams.engine.task import Commit, Task
from streamkeep.streams.runtime import session as session_module
from streamkeep.streams.runtime.deployment import deploy
from streamkeep.streams.runtime.polling import acknowledge, poll
from streamkeep.streams.runtime.registry import Registry
from streamkeep.streams.runtime.run import Run
from streamkeep.streams.runtime.session import Session
from tests.simulated.mirror_operations.scenes import fail_over
from tests.simulator.regions import in_two_regions, play

KEYED = "app.n.keyed"
KEYS = [b"a", b"b", b"c", b"d"]


def counting():
    app = App("app")
    app.stream("in", key=str, value=str).key_by(str).count(name="n").to("out")
    return app


def joining():
    app = App("app")
    left, right = (app.table(each, key=str, value=str) for each in ("in", "right"))
    left.join(right, lambda one, other: one + other, on=str, name="j", value=str).to("out")
    return app


class Process:
    """Runs an application's tasks one commit at a time, since a real worker needs a thread."""

    def __init__(self, session):
        self.session, self.tasks = session, {}

    async def turn(self):
        """Process what there is to read, and commit it."""
        session, commit = self.session, Commit()
        await session.client.clock.sleep(0.2)
        while (polled := await poll(session.member, session.member.assignment(), 0.1)).notice:
            await acknowledge(session.member)
        inputs = {each.topic_partition: each for task in self.tasks.values() for each in task.inputs}
        while polled.batches:
            for batch in polled.batches:
                inputs[batch.topic_partition].add(batch)
            polled = await poll(session.member, session.member.assignment(), 0.1)
        for name, each in inputs.items():
            each.fetched, each.has_more = polled.positions[name][0], False
        for task in self.tasks.values():
            while task.step():
                pass
            task.prepare(commit)
        if commit.offsets:
            for change, offset in zip(commit.state, await session.commit(commit), strict=True):
                change.apply(offset)


async def new_session(region, build):
    app = build()
    graph = app._graph
    deployment = await deploy(region.client, graph, app._options, to_end=False)
    run = Run(graph, app._options, region.client, Mock(), Mock())
    return Session(region.client, deployment, run._environment(deployment), run._directory)


@asynccontextmanager
async def running(region, build=counting):
    session = await new_session(region, build)
    process, specs = Process(session), session.deployment.layout.tasks
    try:
        await session.start()
        while not (await poll(session.member, (), 0.1)).notice:
            pass
        await acknowledge(session.member)
        while waiting := [each for each in specs if each not in process.tasks]:
            await region.cluster.sleep(0.05)
            for spec, it in (await session.restore_only(waiting)).items():
                process.tasks[spec] = Task(
                    spec, session.environment, it.backends, it.offsets, is_committed=it.is_committed
                )
        yield process
    finally:
        await session.close()


async def click(region):
    for partition in (0, 1):
        await region.write("in", KEYS, partition, keys=KEYS)


async def counted(region):
    """Run the application to its end, and return the sum of its counts."""
    async with running(region) as process:
        for _ in range(3):
            await process.turn()
        await process.session.purge()
    latest = {each.key: int(each.value) for part in await region.records("out") for each in part}
    return sum(latest.values())


async def leave_in_flight(region, build=counting):
    await click(region)
    async with running(region, build) as process:
        await process.turn()


async def begin(region):
    """Leave an application that has counted 8 records, and has sent 8 more to its repartition topic."""
    await region.admin.create_topic("in", partitions=2)
    await click(region)
    assert await counted(region) == 8
    await leave_in_flight(region)


async def ends_of(region, topic):
    return await confirmed_ends(region.client, [TopicPartition(topic, each) for each in (0, 1)])


async def add_later_records(region, topic):
    for partition, values in enumerate(await region.values(topic)):
        if values:
            await region.write(topic, values, partition)


async def delete_unread_records(region, topic):
    (await region.admin.delete_records(await ends_of(region, topic))).values_or_raise()


async def recreate(region, topic):
    await region.admin.delete_topic(topic)
    await region.admin.create_topic(topic, partitions=2)


ACCIDENTS = [
    (add_later_records, "is newer"),
    (delete_unread_records, "has lost the unread records"),
    (recreate, "is not the topic"),
]


async def assert_stops(region, why, build=counting):
    for _ in range(2):  # A refused start must not hide the difference from the next one.
        with pytest.raises(StateError, match=f"{why}.*streamctl streams reset app"):
            async with running(region, build):
                pass


@pytest.mark.parametrize(("accident", "why"), ACCIDENTS)
@pytest.mark.parametrize("remedy", ["streams reset", "streams reset --step", "group reset"])
def test_it_stops_until_it_is_told_how_to_go_on(accident, why, remedy):
    async def story(regions):
        east, registry = regions.east, Registry(regions.east.client, "app")
        await begin(east)
        await accident(east, KEYED)
        await assert_stops(east, why)
        if remedy == "group reset":
            await east.admin.alter_group_offsets("app", await ends_of(east, KEYED))
        else:
            await registry.reset(await registry.about(), ["n"] if "--step" in remedy else [])
        await counted(east)
        await click(east)
        wanted = {"streams reset": 24, "streams reset --step": 8, "group reset": 16}
        assert await counted(east) == wanted[remedy]

    play(story)


@pytest.mark.parametrize(("accident", "why"), ACCIDENTS)
@pytest.mark.parametrize("turns", [1, 2], ids=["requests", "responses"])
def test_the_topics_of_a_foreign_key_join_are_checked(accident, why, turns):
    async def story(regions):
        east = regions.east
        for topic in ("in", "right"):
            await east.admin.create_topic(topic, partitions=2)
        await east.write("in", [b"x"], keys=[b"a"])
        async with running(east, joining) as process:
            for _ in range(turns):
                await process.turn()
            steps = process.session.deployment.layout.graph.steps
        topics = list(dict.fromkeys(each.topic for each in steps if each.topic.endswith(".keyed")))
        await accident(east, topics[turns - 1])
        await assert_stops(east, why, joining)

    play(story)


@in_two_regions
async def test_it_stops_if_its_repartition_topic_has_failed_over_to_an_earlier_point(regions):
    east = regions.east
    await begin(east)
    behind, others = (
        regions.config(KEYED, name="behind"),
        regions.config("in", "app.n.state", "app.about", "app.offsets"),
    )
    await regions.stop_link(await regions.run_link(behind))
    await leave_in_flight(east)
    await regions.run_link(others)
    for config in (behind, others):
        await regions.operate(fail_over, config)
    await assert_stops(regions.west, "")
    (await regions.west.admin.delete_groups(["app"])).values_or_raise()
    await assert_stops(regions.west, "is older")


@pytest.mark.parametrize("operation", [fail_over, switchover])
def test_records_in_flight_are_counted_once_in_the_other_cluster(operation):
    async def story(regions):
        await begin(regions.east)
        config = regions.config("*")
        await regions.run_link(config)
        await regions.operate(operation, config)
        assert await counted(regions.west) == 16
        await click(regions.west)
        assert await counted(regions.west) == 24

    play(story)


@in_two_regions
async def test_aborted_and_open_transactions_and_a_lost_group_are_no_difference(regions):
    east = regions.east
    await begin(east)
    for name in ("aborted", "open"):
        transaction = await (await east.producer(name)).begin_transaction()
        await (await transaction.send(KEYED, b"never committed", partition=0))
        if name == "aborted":
            await transaction.abort()
    (await east.admin.delete_groups(["app"])).values_or_raise()
    async with running(east) as process:
        await process.turn()
    await transaction.abort()
    assert await counted(east) == 16


@in_two_regions
async def test_a_process_may_start_while_another_commits_and_purges(regions):
    east = regions.east
    await begin(east)

    async def start_others():
        while True:
            await (await new_session(east, counting))._repartitions.begin()

    async with running(east) as process:
        others = [asyncio.create_task(start_others()) for _ in range(2)]
        for _ in range(6):
            await click(east)
            await process.turn()
            await process.session.purge()
        for each in others:
            each.cancel()
        await asyncio.wait(others)
        assert all(each.cancelled() for each in others)
    assert await counted(east) == 64


@in_two_regions
async def test_the_records_of_an_earlier_release_are_accepted_and_later_ones_are_checked(regions):
    east = regions.east
    await begin(east)
    with patch.object(session_module.RepartitionMarks, "marks", return_value={}):
        await leave_in_flight(east)
    rows = await load(east.client, TopicPartition("app.offsets", 0))
    copies = [{name: it for name, it in json.loads(row).items() if name != "sent"} for row in rows.values()]
    await east.write("app.offsets", [json.dumps(each).encode() for each in copies], keys=list(rows))
    await leave_in_flight(east)
    assert await counted(east) == 32
    await leave_in_flight(east)
    await add_later_records(east, KEYED)
    await assert_stops(east, "is newer")
