"""Jobs that are asleep move to another cluster as spans, or as ranges for those that know no spans."""

import asyncio
from datetime import timedelta
from unittest.mock import patch

import pytest

from streamkeep import Producer, QueueConsumer
from streamkeep.admin.queues import alter_queue
from streamkeep.backup.tiers import take_point
from streamkeep.errors import GroupLoadingError, InvalidRequestError
from streamkeep.mirror.operations.switchover import switchover
from streamkeep_broker.groups.queues import export, schedule
from streamkeep_broker.groups.queues.state import decode_rows
from streamkeep_common.packed_queues import join
from streamkeep_proto.v1.queues_pb2 import AlterQueueRequest, JoinQueue, RestoreQueue
from streamkeep_proto.v1.restore_points_pb2 import TakeRestorePointRequest
from tests.simulated.mirror_operations.scenes import fail_over, said
from tests.simulated.mirror_operations.test_large_queues import old_destination, without_plain_states
from tests.simulated.queues.world import numbered, on_cluster
from tests.simulator.backups.world import with_a_bucket
from tests.simulator.regions import in_two_regions

JOBS = 100


@pytest.fixture(autouse=True)
def small_spans():
    with patch.object(schedule, "SIZES", schedule.Sizes(few_jobs=0, width=32)):
        yield


async def work(client, topic, count):
    """Finish this many jobs, and return their values."""
    values = []
    async with QueueConsumer(client, topic, queue="q") as queue, asyncio.timeout(120):
        while len(values) < count:
            await (jobs := await queue.take(count - len(values))).ack()
            values += jobs.values
    return values


async def fill(client, topic="jobs"):
    """Leave jobs asleep, the last first, each followed by a finished one."""
    values = [each for number in numbered(JOBS) for each in (number, b"now")]
    due = [None if each == b"now" else timedelta(seconds=45 - int(each) / 10) for each in values]
    async with Producer(client) as producer:
        await (await producer.send_many(topic, values, due=due))
    assert await work(client, topic, JOBS) == [b"now"] * JOBS


async def check_the_rest_run_once(region):
    assert sorted(await work(region.client, "jobs", JOBS), key=int) == numbered(JOBS)
    info = await region.admin.describe_queue("q")
    assert (info.acknowledged, info.waiting, info.leased, info.backlog) == (2 * JOBS, 0, 0, 0)


@pytest.mark.parametrize("operation", [switchover, fail_over])
@pytest.mark.parametrize("only_one_form", [without_plain_states, old_destination])
def test_sleeping_jobs_move_to_a_mirror_in_either_form(operation, only_one_form):
    @in_two_regions
    async def story(regions):
        await regions.east.admin.create_topic("jobs", partitions=1)
        await regions.east.admin.create_topic("q.dead", partitions=1)
        await fill(regions.east.client)
        await regions.run_link(config := regions.config("jobs", "q.dead"), topics=["jobs"])
        assert said(await regions.operate(operation, config)) == []
        await check_the_rest_run_once(regions.west)

    with only_one_form():
        story()


@with_a_bucket
async def test_a_backup_has_the_sleeping_jobs(world):
    await world.create_topic("jobs", 1)
    await fill(world.east.client)
    await world.back_up()
    await world.restore()
    await check_the_rest_run_once(world.west)


async def point_of(world, **sizes):
    topic_id = (await world.admin.describe_topic("t")).topic_id
    request = TakeRestorePointRequest(topic_ids=[topic_id], groups=["q"], **sizes)
    return (await take_point(world.client, request)).groups[0]


async def restore(world, point, state):
    queue = JoinQueue(definition=point.queue, topic_id=state.topic_id)
    await alter_queue(
        world.client, AlterQueueRequest(queue="q", restore=RestoreQueue(queue=queue, state=state))
    )


def test_a_reader_without_spans_gets_ranges_even_from_a_host_that_must_reread_them():
    async def story(world):
        await fill(world.client, "t")
        point = await point_of(world, queue_state_bytes=1, packed_queue_bytes=10**6)
        assert point.finished_jobs == JOBS and not point.is_queue_whole
        await restore(world, point, join(point.packed_queue.pieces))
        with pytest.raises(GroupLoadingError):
            await point_of(world, queue_state_bytes=16_384)
        await asyncio.sleep(export.INDEXING_S / 2)
        point = await point_of(world, queue_state_bytes=16_384)
        assert point.is_queue_whole and not point.queue_state.spans and not point.HasField("packed_queue")
        assert [each.start for each in decode_rows(point.queue_state)] == list(range(0, 2 * JOBS, 2))
        point = await point_of(world, queue_state_bytes=500)
        assert not point.is_queue_whole and [
            each.offset for each in point.queue_state.cursors if each.partition == 0
        ] == [0]

    on_cluster(story)


def test_spans_that_no_export_has_are_refused():
    async def story(world):
        await fill(world.client, "t")
        point = await point_of(world, queue_state_bytes=1, packed_queue_bytes=10**6)
        for name, value in (
            ("end", 10**7),
            ("base", 1),
            ("start", 31),
            ("jobs", 0),
            ("next_ms", 2**60),
            ("partition", -1),
        ):
            state = join(point.packed_queue.pieces)
            setattr(state.spans[0], name, value)
            with pytest.raises(InvalidRequestError, match="span"):
                await restore(world, point, state)

    on_cluster(story)


def test_successive_points_turn_only_the_spans_that_have_changed_into_ranges():
    async def story(world):
        await fill(world.client, "t")
        first = await point_of(world, queue_state_bytes=16_384)
        await world.send([b"now", b"later"], due=[None, timedelta(days=1)])
        await work(world.client, "t", 1)
        with patch.object(export, "sleepers_as_ranges", wraps=export.sleepers_as_ranges) as convert:
            second = await point_of(world, queue_state_bytes=16_384)
        *old, new = decode_rows(second.queue_state)
        assert (old, new.start) == (list(decode_rows(first.queue_state)), 2 * JOBS + 1)
        assert convert.call_count == 1

    on_cluster(story)
