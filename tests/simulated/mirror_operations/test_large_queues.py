"""A queue's state travels whole however large it is, or the operator hears beforehand what is at risk."""

from unittest.mock import patch

import pytest

from streamkeep import QueueConsumer
from streamkeep.admin.queues import alter_queue
from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.switchover import switchover
from streamkeep.mirror.progress import points
from streamkeep.mirror.progress.state import read_state
from streamkeep_broker.groups.queues import export
from streamkeep_broker.groups.queues.state import WAITING, Cursor, Header, Range, encode
from streamkeep_broker.services import restore_points
from streamkeep_common.packed_queues import pieces_in
from streamkeep_proto.v1.queues_pb2 import AlterQueueRequest, JoinQueue, RestoreQueue
from tests.simulated.mirror_operations.scenes import fail_over, said
from tests.simulator.backups.world import with_a_bucket
from tests.simulator.regions import in_two_regions

JOBS = 4_000
AT_RISK = "up to 4,000 finished jobs"


async def fill(region, jobs=JOBS):
    """Give the queue `q` jobs for tomorrow, each followed by a finished one, and one that is due."""
    await region.write("jobs", [b"later", b"done"] * jobs + [b"due"])
    await region.admin.create_queue("q", "jobs")
    definition = (await region.admin.describe_queue("q")).definition
    queue = JoinQueue(definition=definition, topic_id=(await region.admin.describe_topic("jobs")).topic_id)
    due_ms = region.client.clock.now_ms() + 86_400_000
    rows = [Range(0, 2 * at, 2 * at + 1, WAITING, time_ms=due_ms + at**2) for at in range(jobs)]
    state = encode(Header(acknowledged=jobs), {0: Cursor(2 * jobs)}, {}, rows)
    await alter_queue(
        region.client, AlterQueueRequest(queue="q", restore=RestoreQueue(queue=queue, state=state))
    )


async def mirrored(regions, jobs=JOBS):
    await regions.east.admin.create_topic("jobs", partitions=1)
    await fill(regions.east, jobs)
    config = regions.config("*")
    return config, await regions.run_link(config, topics=["jobs"])


async def run_due_job(region, jobs=JOBS):
    async with QueueConsumer(region.client, "jobs", queue="q") as queue:
        taken = await queue.take(10)
        assert [each.value for each in taken] == [b"due"]
        await taken.ack()
    assert (await region.admin.describe_queue("q")).waiting == jobs


def without_plain_states():
    return patch.object(restore_points, "MAX_QUEUE_STATES_BYTES", 0)


@pytest.mark.parametrize("operation", [switchover, fail_over])
@pytest.mark.parametrize("room_bytes", [restore_points.MAX_PACKED_POINT_BYTES, 6_000])
def test_a_large_queue_moves_whole_even_if_its_pieces_need_several_responses(operation, room_bytes):
    @in_two_regions
    async def story(regions):
        config, _ = await mirrored(regions)
        assert said(await regions.west.admin.describe_mirror(config.name)) == []
        assert said(await regions.operate(operation, config)) == []
        await run_due_job(regions.west)

    with without_plain_states(), patch.object(restore_points, "MAX_PACKED_POINT_BYTES", room_bytes):
        story()


@in_two_regions
async def test_a_queue_is_packed_if_others_have_used_up_the_room_in_its_topics_point(regions):
    with patch.object(points, "MAX_QUEUE_STATES_BYTES", 0):
        config, _ = await mirrored(regions, 3)
        assert said(await regions.operate(fail_over, config)) == []
    await run_due_job(regions.west, 3)


@in_two_regions
async def test_a_restarted_link_keeps_exactly_the_pieces_of_its_last_point(regions):
    config, link = await mirrored(regions)
    await regions.stop_link(link)
    await run_due_job(regions.east)
    await regions.run_link(config, topics=["jobs"])
    state = await read_state(regions.west.client, config.name)
    needed = list(pieces_in(state.points["jobs"].point.groups))
    assert len(needed) > 1 and not any(each.data for each in needed)
    assert state.pieces.keys() == {each.digest for each in needed}


@in_two_regions
async def test_a_failover_counts_the_jobs_at_risk_if_workers_keep_it_from_loading_the_whole_state(regions):
    config, _ = await mirrored(regions)
    await regions.sleep(3)
    async with QueueConsumer(regions.west.client, "jobs", queue="q"):
        assert AT_RISK in str((await regions.operate(fail_over, config)).warnings)


def old_source():
    return patch.object(restore_points, "Wanted", lambda plain_bytes, _: export.Wanted(plain_bytes, 0))


def old_destination():
    packed = export.PackedQueue
    return patch.object(export, "PackedQueue", lambda pieces, **_: packed(pieces=pieces, feature_level=999))


@pytest.mark.parametrize("cause", [old_source, old_destination])
def test_every_command_counts_the_jobs_at_risk_before_a_partial_copy_is_used(cause):
    @in_two_regions
    async def story(regions):
        config, _ = await mirrored(regions)
        for report in (
            await regions.west.admin.describe_mirror(config.name),
            await regions.operate(drill, config, dry_run=True),
            await regions.operate(fail_over, config, dry_run=True),
        ):
            (finding,) = (each for each in report.details if each.code == "queue-partial")
            assert finding.group == "q" and AT_RISK in finding.text
        steps = []
        await regions.operate(switchover, config, progress=steps.append)
        assert AT_RISK in steps[steps.index("freezing the source's topics") - 1]

    with without_plain_states(), cause():
        story()


@with_a_bucket
async def test_a_backup_has_a_large_queue_whole_or_counts_the_jobs_at_risk(world):
    await world.create_topic("jobs", 1)
    await fill(world.east)
    with without_plain_states():
        with old_source():
            assert AT_RISK in str((await world.back_up()).warnings)
        details = (await world.restore(dry_run=True)).details
        assert [AT_RISK in each.text for each in details if each.code == "queue-inexact"] == [True]
        await world.east.client.clock.sleep(2)
        assert "finished jobs" not in str((await world.back_up()).warnings)
    assert "finished jobs" not in str((await world.restore()).warnings)
    await run_due_job(world.west)
