"""Topics that are gone, made anew, or there again, also by a recovery by force; and who asks meanwhile."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from streamkeep import AtTime, Consumer, Producer
from streamkeep.blocking.pump import LoopProducer, Pump
from streamkeep.blocking.staged_records import StagedRows
from streamkeep.blocking.staging import Staging
from streamkeep.errors import ClosedError, UnknownPartitionError, UnknownTopicError
from streamkeep_common.seams.network import CallInfo
from streamkeep_proto.v1.broker_pb2 import BY_TIMESTAMP, ListOffsetsRequest, ListOffsetsResponse
from tests.unit.sdk.fakes.broker import FakeBroker
from tests.unit.sdk.numbered_records import produce, read
from tests.unit.sdk.world import World, in_world

Serve = Callable[[FakeBroker, ListOffsetsRequest, CallInfo], Awaitable[ListOffsetsResponse]]


def test_a_topic_whose_deletion_was_undone_takes_new_records() -> None:
    """Numbered from 0 as the old ones they would be taken for repeated, and not be stored."""

    async def story(world: World) -> None:
        (log,) = world.cluster.create_topic("t")
        async with world.client() as client, Producer(client) as producer:
            for number in range(3):
                await (await producer.send("t", b"old %d" % number))
            partitions = world.cluster.topics["t"]
            world.cluster.delete_topic("t")
            await client.metadata.refresh()
            world.cluster.topics["t"] = partitions
            world.cluster.metadata_index += 1
            await (await producer.send("t", b"new"))
        assert log.values() == [b"old 0", b"old 1", b"old 2", b"new"]

    in_world(story)


def test_after_a_recovery_by_force_no_topic_is_taken_for_deleted_before_it_was_asked_for() -> None:
    async def story(world: World) -> None:
        names = [f"t{number}" for number in range(501)]
        for name in names:
            world.cluster.create_topic(name)
        async with world.client() as client, Producer(client) as producer:
            await client.metadata.topics(names, timeout_s=10)
            await (await producer.send(names[-1], b"old"))
            world.cluster.cluster_epoch = 2
            await client.metadata.refresh()
            await (await producer.send(names[-1], b"new"))
            assert world.cluster.topics[names[-1]][0].values() == [b"old", b"new"]

    in_world(story)


def test_partitions_that_a_recovery_by_force_has_lost_fail_alone() -> None:
    async def story(world: World) -> None:
        world.cluster.create_topic("t", partitions=2)
        world.cluster.create_topic("u")
        async with world.client() as client, Producer(client) as producer, Consumer(client) as consumer:
            await consumer.assign([("t", 1)])
            await (await producer.send("t", b"x", partition=1))
            await (await producer.send("u", b"x"))
            await anext(consumer)
            world.cluster.cluster_epoch = 2
            world.cluster.topics["t"].pop()
            world.cluster.move_leader("u", 0, 2)
            await client.metadata.refresh()
            assert (await (await producer.send("u", b"y"))).offset == 1
            with pytest.raises(UnknownPartitionError):
                await anext(consumer)

    in_world(story, brokers=2)


def held(serve: Serve, *, only_times: bool, asked: asyncio.Event, go_on: asyncio.Event) -> Serve:
    """The first answer is on its way until `go_on`."""

    async def list_offsets(
        broker: FakeBroker, request: ListOffsetsRequest, info: CallInfo
    ) -> ListOffsetsResponse:
        answer = await serve(broker, request, info)
        if not asked.is_set() and only_times == (request.partitions[0].position == BY_TIMESTAMP):
            asked.set()
            await go_on.wait()
        return answer

    return list_offsets


def test_a_late_hint_about_the_old_topic_says_nothing_of_the_new_one(monkeypatch: pytest.MonkeyPatch) -> None:
    asked, go_on = asyncio.Event(), asyncio.Event()
    late = held(FakeBroker.list_offsets, only_times=False, asked=asked, go_on=go_on)
    monkeypatch.setattr(FakeBroker, "list_offsets", late)

    async def story(world: World) -> None:
        world.cluster.create_topic("t")
        async with world.client() as client, Producer(client) as producer, Consumer(client) as consumer:
            await consumer.partitions_for("t")
            for _ in range(4):
                world.cluster.move_leader("t", 0, 2)
            asking = asyncio.ensure_future(consumer.end_offsets([("t", 0)]))
            await asked.wait()
            world.cluster.delete_topic("t")
            world.cluster.create_topic("t")
            await client.metadata.refresh()
            await (await producer.send("t", b"a"))
            go_on.set()
            await asyncio.wait([asking])
            async with asyncio.timeout(5):
                await (await producer.send("t", b"b"))

    in_world(story, brokers=2)


def test_who_starts_at_a_time_skips_nothing_that_is_written_meanwhile(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    asked, go_on = asyncio.Event(), asyncio.Event()
    late = held(FakeBroker.list_offsets, only_times=True, asked=asked, go_on=go_on)
    monkeypatch.setattr(FakeBroker, "list_offsets", late)

    async def story(world: World) -> None:
        world.cluster.create_topic("t")
        async with world.client() as client, Producer(client) as producer, Consumer(client) as consumer:
            await (await producer.send("t", b"before", timestamp_ms=1_000))
            assigning = asyncio.ensure_future(consumer.assign([("t", 0)], start=AtTime(2_000)))
            await asked.wait()
            await (await producer.send("t", b"then", timestamp_ms=2_000))
            go_on.set()
            await assigning
            async with asyncio.timeout(10):
                assert (await anext(consumer)).value == b"then"

    in_world(story)


def test_an_end_that_a_reset_has_jumped_over_is_reached_behind_what_was_buffered() -> None:
    async def story(world: World) -> None:
        (log,) = world.cluster.create_topic("t")
        async with world.client() as client, Consumer(client, reset="earliest") as consumer:
            await produce(client, "t", 10)
            await consumer.assign([("t", 0)])
            await world.sleep(1)
            world.cluster.move_leader("t", 0, 0)
            await world.sleep(1)
            log.batches.clear()
            log.frames.clear()
            log.log_start = 20
            world.cluster.move_leader("t", 0, 1)
            await world.sleep(2)
            async with asyncio.timeout(60):
                read = [record.offset async for record in consumer.records(until={("t", 0): 20})]
            assert read == list(range(10))

    in_world(story)


def test_whoever_waits_for_a_leader_hears_that_the_client_was_closed() -> None:
    async def story(world: World) -> None:
        world.cluster.create_topic("t")
        client = world.client()
        async with Consumer(client) as consumer, Producer(client) as producer:
            await consumer.assign([("t", 0)])
            await (await producer.send("t", b"x"))
            await anext(consumer)
            reading = asyncio.ensure_future(anext(consumer))
            world.cluster.move_leader("t", 0, 0)
            await client.metadata.refresh()
            delivery = await producer.send("t", b"y")
            with pytest.raises(asyncio.CancelledError):
                async with client:
                    raise asyncio.CancelledError  # Otherwise closing would wait for the delivery.
            async with asyncio.timeout(10):
                for waiting in (reading, delivery):
                    with pytest.raises(ClosedError):
                        await waiting

    in_world(story)


def test_a_topic_of_which_its_broker_has_not_heard_yet_is_read_from_its_beginning() -> None:
    async def story(world: World) -> None:
        world.cluster.create_topic("t")
        async with world.client() as client, Producer(client) as producer, Consumer(client) as consumer:
            await (await producer.send("t", b"x"))
            world.cluster.offset_errors.extend(
                UnknownTopicError("not heard of it yet") for _ in range(10_000)
            )
            asyncio.get_running_loop().call_later(4, world.cluster.offset_errors.clear)
            await consumer.assign([("t", 0)])
            async with asyncio.timeout(10):
                assert (await anext(consumer)).value == b"x"

    in_world(story)


def test_a_partition_that_began_without_a_leader_is_read_whole_though_others_are_added_meanwhile() -> None:
    async def story(world: World) -> None:
        (log,) = world.cluster.create_topic("t")
        world.cluster.create_topic("u")
        async with world.client() as client, Consumer(client, reset="latest") as consumer:
            log.log_start = 20
            await produce(client, "t", 10)
            world.cluster.move_leader("t", 0, 0)
            await consumer.assign([("t", 0)])
            positions = {each: consumer.position(each) for each in consumer.assignment()}
            await consumer.assign({**positions, ("u", 0): 0})
            world.cluster.move_leader("t", 0, 1)
            async with asyncio.timeout(20):
                assert len(await read(consumer, 10)) == 10

    in_world(story)


def test_who_is_cancelled_in_a_task_of_its_own_may_read_on_at_once() -> None:
    async def story(world: World) -> None:
        world.cluster.create_topic("t")
        async with world.client() as client, Consumer(client) as consumer:
            await consumer.assign([("t", 0)])

            async def poll() -> None:
                await asyncio.wait_for(anext(consumer), 5)

            polling = asyncio.ensure_future(poll())
            await world.sleep(1)
            polling.cancel()
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(1):
                    await anext(consumer)

    in_world(story)


def test_records_for_partitions_that_are_gone_are_told_of(caplog: pytest.LogCaptureFixture) -> None:
    """From a thread: it still knows of three partitions, and the topic was made anew with one."""

    async def story(world: World) -> None:
        world.cluster.create_topic("t")
        async with world.client() as client, LoopProducer(client) as producer:
            staging = Staging(1_000)
            staging.partitions["t"] = 3
            pump = Pump(producer, staging)
            staged = StagedRows("t", asyncio.Event())
            staged.rows = [(b"a", None, None, None, 0), (b"b", None, None, None, 2)]
            pump._taken.append(staged)
            await pump._give_all()
            with pytest.raises(UnknownPartitionError):
                await producer.flush()
            assert [type(staged.exception(index)) for index in (0, 1)] == [
                type(None),
                UnknownPartitionError,
            ]
            assert "1 record for topic 't' failed" in caplog.text
            assert not staging.partitions

    in_world(story)
