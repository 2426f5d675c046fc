"""Refusals are prompt and clear, follow changes of the rules, and leave everything else alone."""

import asyncio
from unittest.mock import patch

import pytest

from streamkeep import Acl, Admin, Producer
from streamkeep.errors import (
    AuthorizationFailedError,
    TransactionAbortedError,
    TransactionOutcomeUnknownError,
    UnknownTopicError,
)
from streamkeep_broker.services.access.records import RECORD_RULES
from streamkeep_common import methods
from streamkeep_common.seams import RpcError
from streamkeep_common.topics import OFFSETS_TOPIC
from streamkeep_proto.v1.errors_pb2 import AUTHORIZATION_FAILED, INTERNAL_TOPIC, NONE
from streamkeep_proto.v1.groups_pb2 import MemberRequest
from tests.integration.authorization.world import COORDINATOR, simulated
from tests.support.record_batches import encode_batch
from tests.support.waiting import until


async def deliver(producer, topic):
    async with asyncio.timeout(1):
        return (await (await producer.send(topic, b"v"))).offset


async def produce_as(world, user, producer_id, transactional_id=""):
    batch = encode_batch(
        values=[b"v"],
        timestamps_ms=[1],
        producer_id=producer_id,
        producer_epoch=0,
        base_sequence=0,
        transactional=bool(transactional_id),
    )
    stream = world.channel(user).open(methods.PRODUCE)
    batches = [{"topic_id": world.ids["orders"], "batch": batch}]
    await stream.send(methods.PRODUCE.request_type(batches=batches, transactional_id=transactional_id))
    while not (results := (await stream.receive()).results):
        pass
    return results[0].error.code


@simulated()
async def test_a_producer_without_write_access_fails_at_once_and_recovers_when_granted(world):
    await world.allow("ann", "read topic orders")
    producer = await world.producer("ann")
    with pytest.raises(AuthorizationFailedError, match=r"User:ann .* no write access"):
        await deliver(producer, "orders")
    with pytest.raises(UnknownTopicError):
        await deliver(producer, "secret")
    await world.allow("ann", "write topic orders")
    assert await deliver(producer, "orders") == 0


@simulated()
async def test_a_revoked_topic_does_not_harm_others_on_the_produce_stream(world):
    await world.allow("ann", "write topic orders", "write topic secret")
    producer = await world.producer("ann")
    assert [await deliver(producer, each) for each in ("orders", "secret")] == [0, 0]
    await world.revoke("ann", "write topic secret")
    await world.sleep(1)
    refused, accepted = await producer.send("secret", b"v"), await producer.send("orders", b"v")
    with pytest.raises(AuthorizationFailedError, match="no write access to topic 'secret'"):
        await refused
    assert (await accepted).offset == 1
    assert producer.metrics().batches_retried == 0
    await world.allow("ann", "write topic secret")
    assert await deliver(producer, "secret") == 1


@simulated()
async def test_an_idle_fetch_stream_loses_only_the_revoked_topic_within_a_second(world):
    await world.allow("ann", "read topic orders", "read topic secret")
    consumer = await world.consumer("ann")
    await consumer.assign({("orders", 0): 0, ("secret", 0): 0})
    await world.sleep(10)
    await world.revoke("ann", "read topic secret")
    with pytest.raises(AuthorizationFailedError, match="no read access to topic 'secret'"):
        await asyncio.wait_for(anext(consumer), 1)
    await world.fill("secret")
    await world.fill("orders")
    consumer.pause(("secret", 0))
    assert (await anext(consumer)).topic == "orders"


@simulated()
async def test_a_member_is_told_within_a_second_that_it_lost_the_group_or_a_topic(world):
    for rule in ("read group g", "read topic orders"):
        await world.allow("ann", "read topic orders", "read group g")
        consumer = await world.consumer("ann", group="g")
        await consumer.subscribe("orders")
        await until(consumer.assignment)
        await world.revoke("ann", rule)
        with pytest.raises(AuthorizationFailedError, match=rule.split()[1]):
            await asyncio.wait_for(anext(consumer), 1)


async def member_holding(world, group, subscription):
    """A member that never lets go of a partition, and its epoch."""
    await world.call("ann", methods.FIND_GROUP_HOSTS, COORDINATOR, groups=[group])
    await world.sleep(1)
    stream = world.channel("ann").open(methods.MEMBER_SESSION)
    join = {"group": group, "member_id": "m", "subscription": subscription}
    await stream.send(MemberRequest(join=join))
    while not (assignment := (await stream.receive()).assignment).topics:
        pass
    return stream, assignment.member_epoch


@simulated()
async def test_a_member_cannot_commit_for_a_revoked_topic_that_it_still_holds(world):
    for group, first, later in [
        ("by-pattern", {"pattern": ".*"}, None),
        ("by-name", {"topics": ["orders", "secret"]}, {"topics": ["orders"]}),
    ]:
        await world.allow("ann", "read topic orders", "read topic secret", f"read group {group}")
        stream, epoch = await member_holding(world, group, first)
        await stream.send(MemberRequest(subscription=later))
        await world.revoke("ann", "read topic secret")
        await world.sleep(1)
        topics = [{"topic_id": each, "partitions": [{"offset": 7}]} for each in world.ids.values()]
        await stream.send(MemberRequest(commits=[{"commit_id": 1, "member_epoch": epoch, "topics": topics}]))
        while not (results := (await stream.receive()).commits):
            pass
        assert list((await world.admin.list_group_offsets([group]))[group]) == [("orders", 0)]
        assert [each.topic_id for each in results[0].failures] == [world.ids["secret"]]


@simulated()
async def test_no_rule_lets_a_client_change_the_records_of_an_internal_topic(world):
    await world.admin.alter_group_offsets("g", {("orders", 0): 0})
    (topic,) = (await world.call("admin", methods.GET_METADATA, COORDINATOR, names=[OFFSETS_TOPIC])).topics
    world.ids["orders"] = topic.topic_id
    assert await produce_as(world, "admin", 1) == INTERNAL_TOPIC
    deleted = await world.call("admin", methods.DELETE_RECORDS, partitions=[{"topic_id": topic.topic_id}])
    assert deleted.partitions[0].error.code == INTERNAL_TOPIC


@simulated()
async def test_subscribing_without_access_is_an_error_and_no_silent_wait(world):
    await world.allow("ann", "read topic orders", "read group g")
    for group, topic in (("other", "orders"), ("g", "secret"), ("g", "missing")):
        consumer = await world.consumer("ann", group=group)
        with pytest.raises((AuthorizationFailedError, UnknownTopicError)):
            async with asyncio.timeout(2):
                await consumer.subscribe(topic)
                await anext(consumer)


@simulated()
async def test_a_member_belongs_to_its_principal_also_after_a_restart_of_the_host(world):
    await world.allow("*", "read topic orders", "read group g")
    consumer = await world.consumer("ann", group="g", instance_id="one")
    await consumer.subscribe("orders")
    await until(consumer.assignment)
    world.brokers[1].kill()
    await world.start_broker(1)
    (member,) = (await world.admin.describe_groups(["g"]))["g"].members
    with pytest.raises(RpcError, match="another principal"):
        await world.call("bob", methods.COMMIT_OFFSETS, group="g", member_id=member.member_id)
    for ids in ({"member_id": member.member_id}, {"member_id": "new", "instance_id": "one"}):
        stream = world.channel("bob").open(methods.MEMBER_SESSION)
        await stream.send(methods.MEMBER_SESSION.request_type(join={"group": "g", **ids}))
        with pytest.raises(RpcError, match="another principal"):
            await stream.receive()


@simulated()
async def test_a_producer_id_belongs_to_its_principal(world):
    await world.allow("*", "write topic orders")
    producer_id = (await world.call("ann", methods.INIT_PRODUCER)).producer_id
    assert await produce_as(world, "bob", producer_id) == AUTHORIZATION_FAILED
    assert await produce_as(world, "ann", producer_id) == NONE


@simulated()
async def test_nobody_writes_in_the_open_transaction_of_another(world):
    for user in ("ann", "bob"):
        await world.allow(user, "write topic orders", "read group g", f"write transactional-id {user}")
    async with (
        Producer(world.client_of("ann"), transactional_id="ann") as producer,
        producer.transaction() as transaction,
    ):
        await (await transaction.send("orders", b"v"))
        record = (await world.admin.describe_transaction("ann")).record
        assert record.owner.incarnation_id == b""
        for claimed in ("ann", "bob", ""):
            assert await produce_as(world, "bob", record.ticket.producer_id, claimed) == AUTHORIZATION_FAILED
            staged = await world.call(
                "bob", methods.STAGE_OFFSETS, transactional_id=claimed, ticket=record.ticket, group="g"
            )
            assert staged.error.code == AUTHORIZATION_FAILED
        with pytest.raises(RpcError, match="only brokers may write commit markers"):
            await world.call("admin", methods.WRITE_MARKERS, commit=True)


@simulated(coordinators=3, brokers=3)
async def test_a_reader_and_writer_processes_exactly_once_and_a_refusal_aborts(world):
    await world.allow(
        "ann", "read topic orders", "read group g", "write topic secret", "write transactional-id t"
    )
    await world.fill("orders")
    client = world.client_of("ann")
    consumer = await world.consumer("ann", group="g")
    await consumer.subscribe("orders")
    async with Producer(client, transactional_id="t") as producer:
        record = await anext(consumer)
        async with producer.transaction(consumer) as transaction:
            await transaction.send("secret", record.value)
        with pytest.raises(TransactionAbortedError, match="no write access to topic 'orders'"):
            async with producer.transaction() as transaction:
                await transaction.send("orders", b"v")
    assert (await world.admin.list_group_offsets(["g"]))["g"]["orders", 0].offset == 1
    with pytest.raises(AuthorizationFailedError):
        await asyncio.wait_for(world.producer("ann", transactional_id="other"), 1)


@simulated(authorizer="off")
async def test_running_clients_survive_turning_the_authorizer_on(world):
    await world.allow("ann", "all topic orders", "read group g")
    producer, consumer = await world.producer("ann"), await world.consumer("ann", group="g")
    await consumer.subscribe("orders")
    assert await deliver(producer, "orders") == (await anext(consumer)).offset == 0
    world.settings["authorizer"] = "acl"
    world.brokers[1].kill()
    delivery = await producer.send("orders", b"v")
    await world.start_broker(1)
    assert (await delivery).offset == (await anext(consumer)).offset == 1
    with pytest.raises(RpcError, match="PERMISSION_DENIED"):
        await world.call("bob", methods.INIT_PRODUCER)


@simulated(coordinators=3)
async def test_a_restarted_server_does_not_decide_by_rules_that_may_be_outdated(world):
    await world.allow("ann", "describe cluster")
    world.coordinators[1].kill()
    await world.revoke("ann", "describe cluster")
    world.coordinators[2].kill()
    world.coordinators[3].kill()
    await world.start_coordinator(1)
    with pytest.raises(RpcError, match="UNAVAILABLE: the server is starting"):
        await world.call("ann", methods.DESCRIBE_QUORUM, COORDINATOR)
    assert (await world.call("admin", methods.DESCRIBE_QUORUM, COORDINATOR)).stale
    await world.start_coordinator(2)
    with pytest.raises(AuthorizationFailedError):
        await Admin(world.client_of("ann")).describe_quorum()


@simulated()
async def test_an_rpc_without_a_rule_is_refused_even_to_a_super_user(world):
    world.brokers[1].kill()
    with patch.dict(RECORD_RULES, clear=True):
        await world.start_broker(1)
    with pytest.raises(RpcError, match="no access rule"):
        await world.call("admin", methods.INIT_PRODUCER)


@simulated()
async def test_each_item_of_a_request_is_decided_alone_and_answered_in_order(world):
    await world.allow("ann", "create cluster")
    await world.admin.add_acls([Acl("User:ann", "create", "topic", "b", deny=True, host="10.0.0.0/8")])
    answer = await world.call(
        "ann", methods.CREATE_TOPICS, COORDINATOR, topics=[{"name": each} for each in "abc"]
    )
    assert [(each.name, each.error.code) for each in answer.outcomes] == [
        ("a", NONE),
        ("b", AUTHORIZATION_FAILED),
        ("c", NONE),
    ]
    assert [each.name for each in await world.admin.list_topics()] == ["a", "c", "orders", "secret"]


@simulated()
async def test_an_operator_cannot_give_a_super_user_a_password(world):
    await world.allow("ann", "alter cluster")
    operator = Admin(world.client_of("ann"))
    await operator.create_user("bob", "password")
    with pytest.raises(AuthorizationFailedError, match="only a super user"):
        await operator.create_user("admin", "password")


@simulated(coordinators=3)
async def test_a_coordinator_that_was_never_asked_still_serves_when_the_quorum_is_lost(world):
    await world.allow("ann", "read topic orders")
    for host in world.coordinators.values():
        host.kill()
    for number in world.coordinators:
        await world.start_coordinator(number)
        await world.sleep(5)
    world.coordinators[1].kill()
    world.coordinators[2].kill()
    assert [each.name for each in await Admin(world.client_of("ann")).list_topics()] == ["orders"]


@simulated()
async def test_a_commit_that_is_refused_is_not_reported_as_aborted(world):
    """An earlier attempt of the same commit may have gone through."""
    await world.allow("ann", "write topic orders", "write transactional-id t")
    transaction = await (await world.producer("ann", transactional_id="t")).begin_transaction()
    await (await transaction.send("orders", b"v"))
    await world.revoke("ann", "write transactional-id t")
    await world.sleep(1)
    with pytest.raises(TransactionOutcomeUnknownError, match="no write access"):
        await asyncio.wait_for(transaction.commit(), 1)


@simulated(authorizer="off", brokers=3)
async def test_an_open_transaction_survives_a_rolling_restart_that_turns_the_authorizer_on(world):
    await world.allow("ann", "write topic orders", "write transactional-id t")
    async with (await world.producer("ann", transactional_id="t")).transaction() as transaction:
        world.settings["authorizer"] = "acl"
        for number, host in world.brokers.items():
            await (await transaction.send("orders", b"v"))
            host.kill()
            await world.start_broker(number)
            await world.sleep(2)
        await transaction.send("orders", b"v")
    consumer = await world.consumer("admin")
    await consumer.assign({("orders", 0): 0})
    assert [(await anext(consumer)).offset for _ in range(4)] == [0, 1, 2, 3]
