"""What a caller may not describe looks absent, and verifiers reach no client."""

import asyncio
import re
from pathlib import Path
from unittest.mock import patch

import pytest

from streamkeep import Admin, Producer
from streamkeep._cluster.metadata_cache import REFRESH_INTERVAL_S
from streamkeep.errors import AuthorizationFailedError
from streamkeep_common import methods
from tests.integration.authorization.world import BROKER, COORDINATOR, simulated
from tests.support.waiting import until


def topics_of(consumer):
    return sorted(each.topic for each in consumer.assignment())


async def next_despite_refusals(world, member):
    """The broker may end the fetch before the group takes the partition away."""
    while True:
        try:
            return await anext(member)
        except AuthorizationFailedError:
            await world.sleep(0.1)


@simulated()
async def test_answers_about_a_hidden_topic_are_the_same_after_it_is_deleted(world):
    await world.allow("ann", "all topic orders", "all group g")
    await world.admin.alter_group_offsets("g", {("orders", 0): 0, ("secret", 0): 0})
    by_name, by_id = {"name": "secret"}, {"topic_id": world.ids["secret"]}
    both = {"names": ["secret"], "topic_ids": [world.ids["secret"]]}
    questions = [
        (methods.GET_METADATA, COORDINATOR, both),
        (methods.GET_METADATA, COORDINATOR, {"all_topics": True}),
        (methods.DELETE_TOPICS, COORDINATOR, both),
        (methods.LIST_TOPICS, COORDINATOR, {}),
        (methods.DESCRIBE_CLUSTER, COORDINATOR, {}),
        (methods.DESCRIBE_TOPICS, COORDINATOR, {}),
        (methods.DESCRIBE_TOPICS, COORDINATOR, {"names": ["secret"]}),
        (methods.DESCRIBE_TOPIC_SETTINGS, COORDINATOR, {"names": ["secret"]}),
        (methods.CREATE_TOPICS, COORDINATOR, {"topics": [by_name]}),
        (methods.ADD_PARTITIONS, COORDINATOR, {"topics": [by_name]}),
        (methods.ALTER_TOPIC_SETTINGS, COORDINATOR, {"topics": [by_name]}),
        (methods.DESCRIBE_LOG_DIRS, BROKER, {}),
        (methods.DESCRIBE_PRODUCERS, BROKER, by_id),
        (methods.LIST_OFFSETS, BROKER, {"partitions": [by_id]}),
        (methods.DELETE_RECORDS, BROKER, {"partitions": [by_id]}),
        (methods.HASH_REPLICAS, BROKER, {"replicas": [by_id]}),
        (methods.FETCH_OFFSETS, BROKER, {"groups": [{"group": "g"}]}),
        (
            methods.FETCH_OFFSETS,
            BROKER,
            {"groups": [{"group": "g", "topics": [by_id | {"partitions": [0]}]}]},
        ),
        (methods.COMMIT_OFFSETS, BROKER, {"group": "g", "topics": [by_id | {"partitions": [{}]}]}),
        (methods.DELETE_OFFSETS, BROKER, {"group": "g", "topics": [by_id]}),
    ]

    async def answers():
        await world.sleep(1)
        given = [await world.call("ann", method, address, **fields) for method, address, fields in questions]
        return [re.sub(r"metadata_index: \d+", "", str(each)) for each in given]

    hidden = await answers()
    await world.admin.delete_topic("secret")
    assert await answers() == hidden


@simulated()
async def test_a_pattern_follows_what_each_member_may_read(world):
    await world.allow("ann", "read topic orders", "read group g")
    await world.allow("bob", "read group g")
    ann, bob = [await world.consumer(user, group="g") for user in ("ann", "bob")]
    await ann.subscribe(re.compile(".*"))
    await bob.subscribe(re.compile("sec.*"))
    await until(lambda: topics_of(ann) == ["orders"])
    assert (await world.admin.describe_groups(["g"]))["g"].idle_patterns == ["sec.*"]
    await world.allow("ann", "read topic secret")
    await until(lambda: topics_of(ann) == ["orders", "secret"], 1)
    await world.allow("bob", "read topic secret")
    await world.revoke("ann", "read topic secret")
    await until(lambda: (topics_of(ann), topics_of(bob)) == (["orders"], ["secret"]), 1)
    await world.fill("orders")
    assert (await anext(ann)).topic == "orders"


@simulated()
async def test_groups_and_transactions_of_others_do_not_name_hidden_topics(world):
    await world.allow("ann", "describe topic orders", "describe group g", "describe transactional-id t")
    client, ann = world.client_of("admin"), Admin(world.client_of("ann"))
    consumer = await world.consumer("admin", group="g")
    await consumer.subscribe(["orders", "secret"])
    await until(consumer.assignment)
    async with Producer(client, transactional_id="t") as producer, producer.transaction() as transaction:
        for topic in world.ids:
            await (await transaction.send(topic, b"v"))
        for seen in (
            (await ann.describe_groups(["g"]))["g"],
            await ann.describe_transaction("t"),
            await ann.list_transactions(),
        ):
            assert "orders" in str(seen) and "secret" not in str(seen)


@simulated()
async def test_a_listing_goes_on_past_pages_without_a_visible_item(world):
    for group in "abcdefg":
        await world.admin.alter_group_offsets(group, {("orders", 0): 0})
    await world.allow("ann", "describe group c", "describe group g")
    with patch("streamkeep_broker.services.groups.MAX_LISTED", 2):
        assert [each.group for each in await Admin(world.client_of("ann")).list_groups()] == ["c", "g"]


@simulated(authorizer="off")
async def test_only_brokers_get_verifiers_where_anybody_may_watch(world):
    async def watched(user):
        stream = world.channel(user, COORDINATOR).open(methods.WATCH)
        await stream.send(methods.WATCH.request_type())
        return str(await stream.receive())

    for user, kept_entries, form in (("bob", 1_000, "entries"), ("eve", 1, "snapshot")):
        with patch("streamkeep_coordinator.entry_feed.MAX_ENTRIES", kept_entries):
            await world.admin.create_user(user, "password")
        for_client = await watched("admin")
        assert for_client.startswith(form) and "stored_key" not in for_client
        assert "stored_key" in await watched("broker-9")


@simulated()
async def test_a_topic_that_was_hidden_for_a_while_is_not_taken_for_a_new_one(world):
    await world.allow("ann", "all topic orders", "read group g")
    producer = await world.producer("ann")
    member, assigned = await world.consumer("ann", group="g"), await world.consumer("ann")
    await member.subscribe(re.compile(".*"))
    await assigned.assign({("orders", 0): "earliest"})
    await producer.send("orders", b"first")
    assert (await anext(member)).value == (await anext(assigned)).value == b"first"
    await member.commit()
    reading = asyncio.create_task(next_despite_refusals(world, member))
    await world.revoke("ann", "all topic orders")
    await world.sleep(REFRESH_INTERVAL_S + 5)
    await world.allow("ann", "all topic orders")
    assert (await (await producer.send("orders", b"second"))).offset == 1
    assert (await reading).value == b"second"
    with pytest.raises(AuthorizationFailedError):
        await anext(assigned)
    assert assigned.position(("orders", 0)) == 1


@simulated()
async def test_a_member_that_loses_a_topic_of_its_pattern_before_it_commits_goes_on_with_the_others(world):
    await world.allow("ann", "read topic orders", "read topic secret", "read group g")
    await world.fill("secret")
    member = await world.consumer("ann", group="g")
    await member.subscribe(re.compile(".*"))
    assert (await anext(member)).topic == "secret"
    reading = asyncio.create_task(next_despite_refusals(world, member))
    await world.revoke("ann", "read topic secret")
    await until(lambda: topics_of(member) == ["orders"], 1)
    await world.fill("orders")
    assert (await reading).topic == "orders"
    await member.commit()
    assert list((await world.admin.list_group_offsets(["g"]))["g"]) == [("orders", 0)]


@simulated()
async def test_a_coordinator_sees_the_sizes_and_the_space_that_are_hidden_from_others(world):
    async def seen_by(user):
        (log_dir,) = (await world.call(user, methods.DESCRIBE_LOG_DIRS)).dirs
        return {each.topic for each in log_dir.replicas}, log_dir.total_bytes > 0

    await world.fill("secret")
    assert await seen_by("coordinator") == ({"orders", "secret"}, True)
    assert await seen_by("ann") == (set(), False)


@simulated()
async def test_orphaned_logs_are_named_only_to_those_who_may_describe_the_cluster(world):
    async def seen_by(user):
        (log_dir,) = (await world.call(user, methods.DESCRIBE_LOG_DIRS)).dirs
        return log_dir.orphaned_logs

    (log_dir,) = (await world.call("admin", methods.DESCRIBE_LOG_DIRS)).dirs
    world.brokers[1].kill()
    world.brokers[1].disk.make_directories(Path(log_dir.path, "secret-0.1.1.orphaned"))
    await world.start_broker(1)

    await world.allow("bob", "describe cluster")
    assert await seen_by("bob") == ["secret-0.1.1.orphaned"]
    assert await seen_by("ann") == []
