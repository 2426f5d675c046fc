"""Every change to a schedule is audited with its author, and no tick is."""

from datetime import timedelta

from streamkeep import Admin, QueueConsumer, Schedule
from tests.integration.authorization.world import simulated


def every(name, seconds, value=b"secret"):
    return Schedule(name, value, every=timedelta(seconds=seconds), missed="each")  # No worker runs the jobs.


async def work(world, *schedules):
    """Run a worker through several ticks."""
    client = world.client_of("ann")
    async with QueueConsumer(client, "orders", queue="q", schedules=schedules):
        await world.sleep(12)


async def writes(world):
    return [it for it in await world.audited(world.brokers[1], "administration") if it["rpc"] == "Produce"]


async def changes(world):
    return [
        [f"{each['change']} {each['name']}" for each in event["request"]["changes"]]
        for event in await writes(world)
    ]


@simulated(authorizer="off")
async def test_adding_changing_and_removing_are_logged_once_and_ticks_and_restarts_never(world):
    await work(world, every("a", 5), every("b", 5), every("c", 5))
    await work(world, every("a", 5), every("b", 5), every("c", 5))
    await world.sleep(20)  # The change shares its transaction with the missed ticks.
    await work(world, every("a", 6), every("b", 5), every("c", 5, b"another secret"))
    await work(world, every("a", 6), every("b", 5))
    for name in ("a", "b"):
        await Admin(world.client_of("bob")).delete_schedule("q", name)
    assert await changes(world) == [
        ["set a", "set b", "set c"],
        ["set a", "set c"],
        ["remove c"],
        ["remove a"],
        ["remove b"],
    ]
    events = await writes(world)
    assert [each["principal"] for each in events] == ["User:ann"] * 3 + ["User:bob"] * 2
    assert {(each["outcome"], *each["topics"]) for each in events} == {("ok", "q.schedules")}
    assert "secret" not in str(events)


@simulated(authorizer="off")
async def test_a_change_that_is_aborted_with_its_refused_job_is_not_logged(world):
    await work(world, every("a", 5))
    await world.admin.alter_topic_settings("orders", set={"cleanup_policy": "compact"})  # Jobs need keys now.
    await world.sleep(20)
    await work(world, every("a", 7))
    assert [each.every for each in await world.admin.list_schedules("q")] == [timedelta(seconds=5)]
    assert await changes(world) == [["set a"]]


@simulated(authorizer="off")
async def test_a_topic_that_only_has_such_a_name_is_not_audited(world):
    await world.admin.create_topic("train.schedules", partitions=1)
    producer = await world.producer("ann", transactional_id="trains")
    async with producer.transaction():
        await producer.send("train.schedules", b"", headers=[("streamkeep.schedules.set", b"a")])
    assert await writes(world) == []
