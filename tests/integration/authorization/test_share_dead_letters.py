"""A share group's dead letters give nobody a write, or a record, that they could not have had themselves."""

from streamkeep_broker.groups.queues.state import REJECTED, Cursor, Range
from streamkeep_common import methods
from streamkeep_common.share_groups import COPY_RECORD, DEAD_LETTER_TOPIC
from tests.integration.authorization.test_share_queue_access import is_denied
from tests.integration.authorization.world import simulated

TOPIC = "dlq.work"
NAMED, COPIES = {DEAD_LETTER_TOPIC: TOPIC}, {COPY_RECORD: "true"}
RETRY_S = 5


async def prepare(world):
    created = await world.admin.create_topic(TOPIC, partitions=1, settings={"share_dead_letters": "on"})
    world.ids[TOPIC] = created.topic_id
    (await world.admin.alter_group_offsets("billing", {("orders", 0): 0})).values_or_raise()
    await world.sleep(1)
    await alter(world, "admin", creates_share_group=True)
    await subscribe(world, "orders")
    for user in ("ann", "bob"):
        await world.allow(user, "alter-configs group work")


async def subscribe(world, topic):
    await world.fill(topic, 5)
    queue = {"definition": {"topic": topic, "share_group": "work"}, "topic_id": world.ids[topic]}
    created = await world.call(
        "admin", methods.ALTER_QUEUE, queue=f"work.share.{topic}", create={"queue": queue}
    )
    assert not created.HasField("error")


async def alter(world, user, configs=None, **fields):
    response = await world.call(user, methods.ALTER_GROUP_CONFIGS, group="work", configs=configs, **fields)
    assert not response.HasField("error"), response
    return response


async def reject(world, topic):
    """Have the next record wait for its letter, and return the queue's problem."""
    name, broker = f"work.share.{topic}", world.brokers[1].machine
    queue = broker.component._services.hosts.groups.find(name).queues.find(name)

    def put():
        offset = queue.cursor(0).offset
        queue.state.set_cursor(0, Cursor(offset + 1))
        queue.state.put(Range(0, offset, offset + 1, REJECTED))
        queue.wake()

    broker.process.call(put)
    await world.sleep(RETRY_S)
    return "".join((await world.admin.describe_queue(name)).problems)


async def written(world):
    await world.sleep(RETRY_S)
    return (await world.admin.list_offsets({(TOPIC, 0): "latest"})).values_or_raise()[TOPIC, 0].offset


@simulated()
async def test_setting_either_config_needs_write_and_copying_needs_read(world):
    await prepare(world)
    assert await is_denied(alter(world, "ann", NAMED))
    await world.allow("ann", f"write topic {TOPIC}")
    assert await is_denied(alter(world, "ann", NAMED | COPIES))
    await alter(world, "ann", NAMED)
    assert await is_denied(alter(world, "ann", COPIES))
    await world.allow("bob", "read topic orders", "read group work")
    for fields in ({}, {"creates_share_group": True}, {"validate_only": True}):
        assert await is_denied(alter(world, "bob", COPIES, **fields))
    assert await is_denied(alter(world, "bob", {COPY_RECORD: "false"}))
    await alter(world, "bob", {"share.delivery.count.limit": "3"})
    assert (await reject(world, "orders"), await written(world)) == ("", 1)


@simulated()
async def test_copies_that_another_has_turned_on_cannot_be_redirected(world):
    await prepare(world)
    await alter(world, "admin", NAMED | COPIES)
    await world.allow("bob", "write topic dlq.bob")
    assert await is_denied(alter(world, "bob", {DEAD_LETTER_TOPIC: "dlq.bob"}))
    await alter(world, "bob", reset=[DEAD_LETTER_TOPIC])
    assert await is_denied(alter(world, "bob", {DEAD_LETTER_TOPIC: "dlq.bob"}))


@simulated()
async def test_copying_that_is_turned_on_before_a_topic_is_named_has_the_rights_of_both_users(world):
    await prepare(world)
    assert await is_denied(alter(world, "bob", COPIES))
    await world.allow("bob", "read topic orders", f"write topic {TOPIC}")
    await alter(world, "bob", COPIES)
    await alter(world, "admin", NAMED)
    await subscribe(world, "secret")
    assert "User:bob, who set" in await reject(world, "secret")
    await alter(world, "admin", reset=[DEAD_LETTER_TOPIC])
    await alter(world, "admin", NAMED)
    assert "User:bob, who set" in await reject(world, "secret")
    assert await written(world) == 0


@simulated()
async def test_whoever_named_an_earlier_topic_needs_no_rights_on_the_next(world):
    await prepare(world)
    await world.allow("ann", "read topic orders", "write topic dlq.ann")
    await alter(world, "admin", COPIES)
    await alter(world, "ann", {DEAD_LETTER_TOPIC: "dlq.ann"})
    await alter(world, "admin", NAMED)
    assert (await reject(world, "orders"), await written(world)) == ("", 1)


@simulated()
async def test_a_later_subscription_is_copied_only_with_the_setters_right_to_read_it(world):
    await prepare(world)
    await world.allow("ann", f"write topic {TOPIC}", "read topic orders")
    await alter(world, "ann", NAMED | COPIES)
    await alter(world, "admin", {"share.delivery.count.limit": "3"})
    await subscribe(world, "secret")
    assert "User:ann, who set" in (problem := await reject(world, "secret")) and "no read access" in problem
    assert (await reject(world, "orders"), await written(world)) == ("", 1)
    await alter(world, "admin", COPIES)
    assert await written(world) == 2


@simulated()
async def test_letters_stop_when_the_setter_loses_a_right(world):
    await prepare(world)
    await world.allow("ann", f"write topic {TOPIC}")
    await alter(world, "ann", NAMED)
    await world.revoke("ann", f"write topic {TOPIC}")
    await world.sleep(0.1)  # The broker learns of it after the coordinator has answered.
    assert "no write access" in await reject(world, "orders")
    assert await written(world) == 0
    await world.allow("ann", f"write topic {TOPIC}")
    assert await written(world) == 1


@simulated()
async def test_setters_that_a_link_passes_on_restrict_its_own_rights_and_add_none(world):
    await prepare(world)
    assert await is_denied(alter(world, "bob", NAMED, setters=[{"principal": "User:admin"}]))
    await alter(world, "admin", NAMED, replaces=True, setters=[{"principal": "User:ann"}])
    assert "User:ann, who set" in await reject(world, "orders")


@simulated()
async def test_only_brokers_write_letters_and_only_to_a_topic_that_accepts_them(world):
    await prepare(world)
    await world.allow("ann", f"all topic {TOPIC}")
    assert await is_denied(world.call("ann", methods.WRITE_DEAD_LETTERS, topic_id=world.ids[TOPIC]))
    refused = await world.call("broker-9", methods.WRITE_DEAD_LETTERS, topic_id=world.ids["secret"])
    assert "must begin with" in refused.error.message
