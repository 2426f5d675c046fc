"""Links, backups and restores warn alike of what a selection divides, and of weaker copies."""

import json
from dataclasses import replace

from streamkeep.backup import verify_backup
from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.switchover import switchover
from tests.simulated.mirror_operations.scenes import fail_over, said
from tests.simulator.backups.world import few_partitions, started, with_a_bucket
from tests.simulator.simulation import run_simulation

OWN = ("app.about", "app.count.state", "app.offsets")
SCHEMAS, LETTERS = "schemas-apart __schemas", "dead-letters-apart q.dead q"
COMPARED_S = 5


def without(*topics):
    return {f"application-divided {each} app" for each in topics}


def warned(report):
    return {each for each in said(report) if any(word in each for word in ("-apart", "-divided", "fewer-"))}


async def open_shop(world):
    east, about = world.east, {"sources": ["in"], "sinks": ["out"], "internal": ["app.count.state"]}
    for topic in (*OWN, "in", "out", "jobs", "q.dead", "plain", "__schemas"):
        await world.create_topic(topic, partitions=1)
    await east.write("app.about", [json.dumps(about).encode()], keys=[b"topology"])
    await east.write("__schemas", [b"schema"], keys=[b"schema/1"])
    await east.admin.alter_group_offsets("app", {("in", 0): 0})
    await east.admin.create_queue("q", "jobs")


async def verdicts(world, config, **options):
    operations = (drill, fail_over, switchover)
    return [warned(await world.operate(each, config, dry_run=True, **options)) for each in operations]


@with_a_bucket
async def test_a_link_names_what_its_file_leaves_out_and_copies_no_more(world):
    await open_shop(world)
    config = replace(world.config("in", "jobs", "plain"), exclude_topics=("__schemas",))
    await world.run_link(config)
    await world.sleep(COMPARED_S)
    lacking, status = {SCHEMAS, LETTERS, *without(*OWN, "out")}, await world.west.admin.describe_mirror("dr")
    assert (status.state, warned(status)) == ("running", lacking)
    assert [each.topic for each in status.topics] == list(config.topics)
    assert await verdicts(world, config) == [lacking, lacking, lacking - {SCHEMAS}]
    assert await verdicts(world, config, topics=["plain"]) == [{SCHEMAS}, {SCHEMAS}, set()]


@with_a_bucket
async def test_a_link_warns_of_dead_letters_before_the_first_one(world):
    await world.create_topic("jobs")
    await world.east.admin.create_queue("q", "jobs")
    await world.run_link(config := world.config("jobs"))
    assert warned(await world.operate(drill, config, dry_run=True)) == {LETTERS}


@with_a_bucket
async def test_a_move_of_some_topics_names_those_that_stay(world):
    await open_shop(world)
    await world.run_link(config := world.config("*"))
    await world.sleep(COMPARED_S)
    for topics, lacking in (
        ([], set()),
        (["out", "plain"], set()),
        (["in", "out", "jobs"], {LETTERS, *without(*OWN)}),
        (OWN, without("in", "out")),
    ):
        assert await verdicts(world, config, topics=topics) == [lacking] * 3


@with_a_bucket
async def test_a_backup_and_a_restore_name_what_they_leave_out(world):
    await open_shop(world)
    schemas, letters = (await world.back_up(topics=["jobs"])).warnings
    assert "__schemas" in schemas and "q.dead" in letters
    assert (await verify_backup(world.archive())).backup.warnings == [schemas, letters]
    assert warned(await world.restore(dry_run=True)) == {SCHEMAS, LETTERS}
    assert (await world.back_up()).warnings == []
    for topics, lacking in (
        ([], set()),
        (["jobs", "q.dead"], {SCHEMAS}),
        (["jobs", "__schemas"], {LETTERS}),
        (["q.dead", "in", "out", "__schemas"], {LETTERS, *without(*OWN)}),
    ):
        assert warned(await world.restore(topics=topics, dry_run=True)) == lacking
    renamed = {"topics": ["jobs"], "rename_to": "old", "dry_run": True}
    assert warned(await world.restore(**renamed)) == {SCHEMAS}
    await world.restore(topics=["__schemas"])
    for with_these_schemas in (world.east, world.west):
        assert warned(await world.restore(with_these_schemas, **renamed)) == set()


def test_weaker_copies_are_named_until_the_advice_is_followed():
    async def story(simulation):
        async with started(simulation, brokers=4) as world:
            west, settings = world.west, {"tier": "on", "min_insync_replicas": 3}
            await world.east.admin.create_topic("t", partitions=1, replication_factor=4, settings=settings)
            await world.back_up()
            weaker = {"fewer-replicas t", "fewer-insync-replicas t"}
            assert warned(await world.restore(dry_run=True)) == weaker
            await world.run_link(config := world.config("t"))
            await world.sleep(COMPARED_S)
            assert await verdicts(world, config) == [weaker] * 3
            await west.admin.set_replication_factor("t", 4)
            await west.admin.alter_topic_settings("t", set={"min_insync_replicas": 3})
            await world.sleep(COMPARED_S)
            assert await verdicts(world, config) == [set()] * 3

    with few_partitions():
        run_simulation(1, story, max_time_s=600)
