"""A share group's progress and configs arrive wherever its topics do, or a command says that they do not."""

from dataclasses import replace

import pytest

from streamkeep._cluster.routing import group_host
from streamkeep.admin.share_groups import alter_configs, describe_configs
from streamkeep.backup import BackupError
from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.plans import MirrorOperationError
from streamkeep.mirror.operations.switchover import switchover
from streamkeep_broker.groups.host import GroupShard
from streamkeep_common.methods import ALTER_QUEUE, DESCRIBE_GROUP_CONFIGS
from streamkeep_common.share_groups import DEAD_LETTER_TOPIC, share_queue_definition, share_queue_name
from streamkeep_proto.v1.groups_pb2 import AlterGroupConfigsRequest, DescribeGroupConfigsRequest
from streamkeep_proto.v1.queues_pb2 import AlterQueueRequest, QueueChange
from tests.simulated.mirror_operations.scenes import fail_over, said
from tests.simulator.backups.world import with_a_bucket

FOLLOWS_S = 3
LIMIT, EARLIEST = {"share.delivery.count.limit": "7"}, {"share.auto.offset.reset": "earliest"}
STATE = QueueChange(
    cursors=[{"partition": 0, "offset": 8}],
    start_deltas=[2],
    lengths=[1],
    failures=[3],
    **{column: [0] for column in ("partitions", "states", "losses", "time_deltas", "keys")},
)
PROGRESS = (2, 3, 3)
"""Of ten records, offset 2 has failed three times, and it and the last two are unfinished."""
BOTH = {"a": PROGRESS, "b": PROGRESS}


async def configure(region, group, configs, **fields):
    request = AlterGroupConfigsRequest(group=group, configs=configs, replaces=True, **fields)
    await alter_configs(region.client, request, timeout_s=30)


async def configs(region, group="g"):
    return await describe_configs(region.client, group, timeout_s=30)


async def read_two_topics(world, group="g", tier="on"):
    """Also configure the group `later`, which has not started yet."""
    east = world.east
    await configure(east, group, LIMIT, creates_share_group=True)
    await configure(east, "later", EARLIEST)
    for topic in BOTH:
        await world.create_topic(topic, partitions=1, tier=tier)
        await east.write(topic, [b"job"] * 10)
        await set_progress(east, group, topic)


async def set_progress(region, group, topic):
    request = AlterQueueRequest(queue=share_queue_name(group, topic), restore={"state": STATE})
    request.restore.queue.definition.CopyFrom(share_queue_definition(group, topic))
    request.restore.queue.topic_id = (await region.admin.describe_topic(topic)).topic_id
    await group_host(region.client, request.queue).call(ALTER_QUEUE, request, timeout_s=30)


async def progress(region, group="g"):
    await region.cluster.sleep(FOLLOWS_S)
    listed = await region.admin.list_groups()
    queues = [await region.admin.describe_queue(it.group) for it in listed if it.share_group == group]
    assert [it.protocol_type for it in listed if it.group == group] == ["share"] * bool(queues)
    return {
        it.definition.topic: (it.partitions[0].start_offset, it.oldest.failures, it.partitions[0].lag)
        for it in queues
    }


@pytest.mark.parametrize(
    ("operation", "group"), [(switchover, "g"), (fail_over, "g" * 249)], ids=["g", "long"]
)
def test_a_link_that_names_a_share_group_moves_it_whole(operation, group):
    @with_a_bucket
    async def story(world):
        await read_two_topics(world, group, tier="off")
        await world.run_link(config := replace(world.config("*"), groups=(group, "later")))
        await world.sleep(FOLLOWS_S)
        assert said(await world.operate(drill, config, dry_run=True)) == []
        report = await world.operate(operation, config)
        assert (report.groups, said(report)) == ([group], [])
        assert await progress(world.west, group) == BOTH
        assert [await configs(world.west, each) for each in (group, "later")] == [LIMIT, EARLIEST]

    story()


@with_a_bucket
async def test_a_failover_of_one_topic_needs_only_the_stored_point_and_a_failback_brings_changes_home(world):
    await read_two_topics(world)
    await world.stop_link(await world.run_link(config := world.config("*")))
    await world.west.admin.delete_groups(["g"])
    await configure(world.west, "g", {})
    await world.operate(fail_over, config, topics=["b"])
    assert (await progress(world.west), await configs(world.west)) == ({"b": PROGRESS}, LIMIT)
    await world.operate(fail_over, config)
    await configure(world.west, "g", EARLIEST)
    await world.west.admin.alter_group_offsets("g.share.a", {("a", 0): 9})
    await world.operate(failback, config)
    await world.run_link(config.reversed())
    assert ((await progress(world.east))["a"][0], await configs(world.east)) == (9, EARLIEST)


@with_a_bucket
async def test_an_excluded_share_group_stays_behind_and_is_named(world):
    await read_two_topics(world, tier="off")
    await world.run_link(config := replace(world.config("*"), exclude_groups=("g",)))
    assert said(await world.operate(switchover, config)) == ["group-unselected g"]
    assert (await progress(world.west), await configs(world.west)) == ({}, {})


@with_a_bucket
async def test_configs_follow_the_source_although_another_link_runs_the_other_way(world):
    await read_two_topics(world)
    await world.west.admin.create_topic("local", partitions=1)
    await world.run_link(world.config("a", "b"))
    await world.run_link(world.config("local", name="back").reversed())
    for wanted in (EARLIEST, {}, LIMIT):
        await configure(world.east, "g", wanted)
        await world.sleep(FOLLOWS_S)
        assert await configs(world.east) == await configs(world.west) == wanted


@with_a_bucket
async def test_a_consumer_group_of_the_same_name_refuses_a_switchover_and_a_restore(world):
    await read_two_topics(world)
    await world.back_up()
    await world.west.admin.create_topic("local", partitions=1)
    await world.west.admin.alter_group_offsets("g", {("local", 0): 0})
    with pytest.raises(BackupError, match="share group g cannot be restored"):
        await world.restore()
    await world.run_link(config := world.config("a", "b"))
    with pytest.raises(MirrorOperationError, match="group g"):
        await world.operate(switchover, config)


def test_members_count_even_before_they_have_joined_a_queue(monkeypatch):
    describe = GroupShard.describe

    def with_a_member(shard, name):
        info = describe(shard, name)
        if name == "g":
            info.members.add(member_id="idle")
        return info

    @with_a_bucket
    async def story(world):
        await read_two_topics(world)
        await world.back_up()
        await configure(world.west, "g", EARLIEST, creates_share_group=True)
        with pytest.raises(BackupError, match="consumers are running"):
            await world.restore()
        await world.run_link(config := world.config("*"))
        with pytest.raises(MirrorOperationError, match="still have members in the source"):
            await world.operate(switchover, config)
        assert "group-configs-kept g" in said(await world.operate(fail_over, config))
        assert (await progress(world.west), await configs(world.west)) == (BOTH, EARLIEST)

    monkeypatch.setattr(GroupShard, "describe", with_a_member)
    story()


@with_a_bucket
async def test_a_restore_brings_a_share_group_back_with_each_topic_that_keeps_its_name(world):
    await read_two_topics(world)
    assert (await world.back_up()).groups == ["g"]
    await world.restore(dry_run=True)
    await world.restore(topics=["a"], rename_to="again")
    assert (await progress(world.west), await configs(world.west)) == ({}, {})
    assert (await world.restore(topics=["a"])).groups == ["g"]
    assert await progress(world.west) == {"a": PROGRESS}
    assert [await configs(world.west, each) for each in ("g", "later")] == [LIMIT, {}]
    await world.restore()
    assert (await progress(world.west), await configs(world.west, "later")) == (BOTH, EARLIEST)


@with_a_bucket
async def test_restoring_a_deleted_topic_keeps_newer_configs_and_says_so(world):
    await read_two_topics(world)
    await world.back_up()
    await configure(world.east, "g", EARLIEST)
    await world.east.admin.delete_topic("a")
    assert "group-configs-kept g" in said(await world.restore(world.east, topics=["a"]))
    assert (await progress(world.east), await configs(world.east)) == (BOTH, EARLIEST)


LETTERS = {DEAD_LETTER_TOPIC: "dlq.g"}


async def with_dead_letters(world, tier="off"):
    await read_two_topics(world, tier=tier)
    await world.create_topic("dlq.g", partitions=1, tier=tier, share_dead_letters="on")
    await configure(world.east, "g", LIMIT | LETTERS, setters=[{"principal": "User:ann"}])


@pytest.mark.parametrize("topics", [("a", "b"), ("*",)], ids=["apart", "together"])
def test_a_link_carries_the_dead_letter_configs_with_their_setter_and_misses_their_topic(topics):
    @with_a_bucket
    async def story(world):
        await with_dead_letters(world)
        await world.run_link(config := world.config(*topics))
        await world.sleep(FOLLOWS_S)
        found = said(await world.operate(switchover, config))
        assert ["share-dead-letters-apart" in each for each in found] == [True] * (len(topics) - 1)
        host, request = group_host(world.west.client, "g"), DescribeGroupConfigsRequest(group="g")
        copied = await host.call(DESCRIBE_GROUP_CONFIGS, request, timeout_s=30)
        assert (copied.configs, [it.principal for it in copied.setters]) == (LIMIT | LETTERS, ["User:ann"])
        if not found:
            settings = (await world.west.admin.describe_topic("dlq.g")).settings
            assert ("share_dead_letters", "on") in [(each.name, each.value) for each in settings]

    story()


@with_a_bucket
async def test_a_backup_and_a_restore_say_when_they_leave_out_a_groups_dead_letters(world):
    await with_dead_letters(world, tier="on")
    assert "without their dead-letter topics dlq.g" in str((await world.back_up(topics=["a"])).warnings)
    assert "dead-letter" not in str((await world.back_up()).warnings)
    assert "share-dead-letters-apart" in str(said(await world.restore(topics=["a"], dry_run=True)))
    assert "share-dead-letters-apart" not in str(said(await world.restore()))
