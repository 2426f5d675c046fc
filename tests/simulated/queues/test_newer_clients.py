"""Fields that only a newer client knows never keep a server from loading what it has stored."""

from copy import deepcopy

import pytest
from google.protobuf.message import Message

from streamkeep import Consumer, Producer, TopicPartition
from streamkeep.errors import InvalidRequestError
from streamkeep_broker.groups.queues import queues
from streamkeep_common.image.access import Quota
from streamkeep_common.seams import messages
from tests.simulated.queues.world import numbered, on_cluster

NEWER_FIELD = b"\xf8\x07\x01"  # number 127


def add_to_requests(monkeypatch, is_extended, field=NEWER_FIELD):
    """Give the field to every message in a request for whose type name `is_extended` is true."""
    serialize = messages.serialize_in_pieces

    def extend(message):
        for about, value in message.ListFields():
            for inner in value if about.is_repeated else [value]:
                if isinstance(inner, Message):
                    extend(inner)
        if is_extended(message.DESCRIPTOR.name):
            message.MergeFromString(field)
        return message

    def extended(message):
        is_request = type(message).__name__.endswith("Request")
        return serialize(extend(deepcopy(message)) if is_request else message)

    monkeypatch.setattr(messages, "serialize_in_pieces", extended)


async def restart(world):
    world.cluster.coordinators[1].kill()
    world.cluster.brokers[1].kill()
    await world.cluster.start()


def test_a_queue_definition_with_a_newer_field_is_refused(monkeypatch):
    async def story(world):
        add_to_requests(monkeypatch, "QueueDefinition".__eq__)
        with pytest.raises(InvalidRequestError, match="field 127"):
            await world.admin.create_queue("q", "t")
        with pytest.raises(InvalidRequestError, match="field 127"):
            await world.consumer().__aenter__()
        assert not await world.admin.list_groups()

    on_cluster(story)


@pytest.mark.parametrize("field", [NEWER_FIELD, b"\x2a\x01g"], ids=["unknown", "share_group"])
def test_a_definition_that_an_older_broker_stored_as_it_came_is_an_ordinary_queue(monkeypatch, field):
    store = queues.queue_change

    def store_with_field(name, definition):
        key, value = store(name, definition)
        value.queue.MergeFromString(field)
        return key, value

    async def story(world):
        await world.send(numbered(3))
        await world.admin.create_queue("q", "t")
        await world.admin.alter_group_offsets("q", {TopicPartition("t", 0): 1})
        await restart(world)
        async with world.consumer() as queue:
            assert (await queue.take(2)).offsets == [1, 2]

    monkeypatch.setattr(queues, "queue_change", store_with_field)
    on_cluster(story)


def test_everything_else_that_a_newer_client_stores_survives_a_restart(monkeypatch):
    async def story(world):
        # A ticket comes from the broker, which accepts it back only unchanged.
        add_to_requests(monkeypatch, lambda name: name not in ("QueueDefinition", "TransactionTicket"))
        await world.admin.create_topic("out", partitions=1, settings={"retention_ms": "1d"})
        await world.admin.set_quota(Quota("", "app", 10**9))
        await world.send(numbered(1))
        async with (
            world.consumer() as queue,
            Consumer(world.client, group="g") as consumer,
            Producer(world.client, transactional_id="p") as producer,
        ):
            await consumer.subscribe(["out"])
            async with producer.transaction(await queue.take()) as transaction:
                await transaction.send("out", b"done")
            assert (await anext(aiter(consumer))).value == b"done"
            await consumer.commit()
        await restart(world)
        assert (await world.drained()).acknowledged == 1
        offsets = (await world.admin.list_group_offsets(["g"])).values_or_raise()["g"]
        assert offsets[TopicPartition("out", 0)].offset >= 1
        assert len(await world.admin.list_quotas()) == len(await world.admin.list_transactions()) == 1

    on_cluster(story)
