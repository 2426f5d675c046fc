"""What ShareFetch and ShareAcknowledge promise, on simulated brokers."""

import asyncio
from itertools import count

import pytest

from streamkeep import Producer, Quota
from streamkeep_broker.groups.queues.state import Cursor
from streamkeep_broker.groups.shares.calls import host_of
from streamkeep_broker.kafka.relay import sessions
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.records import PRODUCE
from streamkeep_broker.kafka.wire.share_records import ForgottenShareTopic
from streamkeep_broker.services.budget import Budget
from streamkeep_common.limits import KIB, MIB
from streamkeep_common.records import Codec
from tests.simulator.groups.story import few_offsets_partitions
from tests.support.kafka.batches import kafka_batch, produce_request, split_batches
from tests.support.kafka.share_session import (
    ACCEPT,
    GAP,
    REJECT,
    RELEASE,
    RENEW,
    RawSession,
    errors_of,
    partitions_of,
    records_of,
    subscribe,
)
from tests.support.kafka.simulated import run_kafka_world

QUEUE = "g.share.t"


class Group:
    """The share group `g`, which reads the topic `t`."""

    def __init__(self, world, producer):
        self.world, self.admin, self.producer, self._members = world, world.admin, producer, count()

    async def subscribe(self, *topics):
        self.partitions = await subscribe(
            {each: self.world.connect(each) for each in self.world.brokers}, "g", topics
        )

    def session(self, broker=1, partitions=None):
        chosen = {topic_id: partitions or each for topic_id, each in self.partitions.items()}
        return RawSession(self.world.connect(broker), "g", f"m{next(self._members)}", chosen)

    async def send(self, number, *, topic="t", partition=0, size=10):
        await (await self.producer.send_many(topic, [b"x" * size] * number, partition=partition))

    async def end_broker(self, number, ending):
        victim = self.world.brokers[number]
        if ending == "stop":
            await victim.machine.spawn(victim.machine.component.stop())
        victim.kill()

    def host_and_others(self):
        host = host_of(self.world.broker.watch.image, QUEUE)
        return host, *(each for each in self.world.brokers if each != host)


def with_group(story, *, brokers=1, partitions=1, settings=None):
    async def main(world):
        await world.admin.wait_for_brokers(brokers)
        await world.admin.create_topic("t", partitions=partitions, settings=settings)
        group = Group(world, await world.opened.enter_async_context(Producer(world.client())))
        await group.subscribe("t")
        await story(group)

    defaults = {"kafka_share_record_lock_ms": "10000", "kafka_share_delivery_limit": "3"}
    with few_offsets_partitions():
        run_kafka_world(main, brokers=brokers, broker_settings=defaults)


def counts(records):
    return [(each.offset, each.delivery_count) for each in records]


def test_each_broker_delivers_only_the_partitions_of_its_session_until_the_limit(caplog):
    async def story(group):
        members = [group.session(number + 1, [number]) for number in range(3)]
        for number, session in enumerate(members):
            assert await session.poll() == []
            await group.send(2, partition=number)
        for number, session in enumerate(members):
            seen, records = [], []
            while records := await session.poll(dict.fromkeys(records, RELEASE)):
                assert {each.partition for each in records} == {number}
                seen.append(counts(records))
            assert seen == [[(0, 1), (1, 1)], [(0, 2), (1, 2)], [(0, 3)], [(1, 3)]]
        assert await group.admin.discard_dead_letters(QUEUE) == 6
        metric = f'queue_outcomes_total{{outcome="discarded",queue="{QUEUE}"}}'
        assert group.world.metric(metric, group.host_and_others()[0]) == 6

    with_group(story, brokers=3, partitions=3)
    assert "share group g set aside records that reached the delivery limit: t-2 offsets 1 " in caplog.text


def test_each_type_of_acknowledgement_has_its_effect_and_an_expired_lock_refuses_all(caplog):
    async def story(group):
        await group.send(6)
        first, second = group.session(), group.session()
        held = await first.take(6)
        await asyncio.sleep(6)
        assert not errors_of(
            await first.acknowledge(dict(zip(held, (ACCEPT, REJECT, RELEASE, GAP, RENEW), strict=False)))
        )
        assert counts(await second.take(3)) == [(2, 2), (3, 2), (5, 2)]
        assert await first.settle(held[4:], ACCEPT) == {ErrorCode.INVALID_RECORD_STATE}
        assert not await first.settle(held[4:5], ACCEPT)
        info = await group.admin.describe_queue(QUEUE)
        assert (info.acknowledged, info.discarded, info.leased) == (2, 1, 3)

    with_group(story)
    assert "were rejected: t-0 offsets 1 " in caplog.text
    assert "locks expired: t-0 offsets 5 " in caplog.text


@pytest.mark.parametrize("ending", ["close", "disconnect", "disconnect while fetching"])
def test_the_end_of_a_session_spends_one_delivery_of_its_locked_records_only(ending):
    async def story(group):
        await group.send(1)
        await (session := group.session()).take(1)
        waiting = asyncio.create_task(
            session.fetch(max_wait_ms=4_000) if "fetching" in ending else asyncio.sleep(0)
        )
        await asyncio.sleep(0.1)
        waiting.cancel()
        await (session.acknowledge({}, closes=True) if ending == "close" else session.client.close())
        await asyncio.sleep(0.05)  # The next record must not overtake the end of the connection.
        await group.send(1)
        await asyncio.sleep(0.2)
        assert not (await group.admin.describe_queue(QUEUE)).members
        assert counts(await group.session().poll()) == [(0, 2), (1, 1)]

    with_group(story)


def test_a_session_that_is_reopened_on_another_connection_keeps_its_locks():
    async def story(group):
        await group.send(1)
        held = await (session := group.session()).take(1)
        session.epoch += 1
        assert errors_of(await session.fetch()) == {ErrorCode.INVALID_SHARE_SESSION_EPOCH}
        old, session.client = session.client, group.world.connect()
        assert await session.poll() == []
        await old.close()
        assert await session.poll(dict.fromkeys(held, ACCEPT)) == []

    with_group(story)


@pytest.mark.parametrize("ending", ["kill", "stop"])
def test_locks_survive_the_end_of_the_host(ending):
    async def story(group):
        host, other, _ = group.host_and_others()
        await group.send(4)
        held = await (session := group.session(other)).take(2)
        await group.end_broker(host, ending)
        assert not await session.settle(held, ACCEPT)
        assert counts(await session.take(2)) == [(2, 1), (3, 1)]

    with_group(story, brokers=3)


@pytest.mark.parametrize("ending", ["kill", "stop"])
def test_the_end_of_a_broker_does_not_drop_a_record_on_its_last_delivery(ending):
    async def story(group):
        host, other, _ = group.host_and_others()
        await group.send(1)
        session = group.session(other)
        for kind in (RELEASE, RELEASE, RENEW):
            assert not await session.settle(await session.take(1), kind)
        await group.end_broker(other, ending)
        assert counts(await group.session(host).take(1)) == [(0, 3)]

    with_group(story, brokers=3)


def test_a_partition_that_is_forgotten_for_its_new_leader_is_unlocked():
    async def story(group):
        await group.send(1)
        leader = group.world.broker.watch.image.topic("t").partitions[0].leader
        (held,) = await (session := group.session(leader % 3 + 1)).take(1)
        forgotten = [ForgottenShareTopic(topic_id=held.topic_id, partitions=[0])]
        assert await session.poll(forgotten_topics_data=forgotten) == []
        assert counts(await group.session(leader).poll()) == [(0, 2)]

    with_group(story, brokers=3)


def test_a_fetch_waits_for_records_only_if_its_session_has_partitions():
    async def story(group):
        empty, emptied, idle = (group.session() for _ in range(3))
        empty.partitions = {}
        assert await emptied.poll() == await idle.poll() == []
        forgotten = [ForgottenShareTopic(topic_id=each, partitions=[0]) for each in group.partitions]
        waiting = asyncio.create_task(idle.poll(max_wait_ms=2_000))
        assert await empty.poll(max_wait_ms=5_000) == []
        assert await emptied.poll(max_wait_ms=5_000, forgotten_topics_data=forgotten) == []
        await group.send(1)
        assert counts(await waiting) == [(0, 1)]

    with_group(story)


def test_a_slow_consumer_gets_all_its_topics_in_turn_and_keeps_nothing_from_others():
    async def story(group):
        await group.admin.create_topic("u", partitions=1)
        await group.subscribe("t", "u")
        for topic in "tu":
            await group.send(20, topic=topic)
        session, records, topics = group.session(), [], []
        for _ in range(6):
            records = await session.poll(dict.fromkeys(records, ACCEPT), max_records=2)
            topics += [each.topic_id for each in records]
            await asyncio.sleep(1.5)
        assert len(topics) == 12
        assert min(map(topics.count, group.partitions)) >= 4
        assert {each.delivery_count for each in await group.session().take(28)} == {1}

    with_group(story, brokers=3)


def test_aborted_and_deleted_records_are_not_delivered():
    async def story(group):
        await group.send(3)
        await group.admin.delete_records({("t", 0): 2})
        async with Producer(group.world.client(), transactional_id="x") as producer:
            for commits in (False, True):
                transaction = await producer.begin_transaction()
                await transaction.send_and_wait("t", b"v")
                await (transaction.commit() if commits else transaction.abort())
        await asyncio.sleep(1)
        assert counts(await group.session().take(2)) == [(2, 1), (5, 1)]

    with_group(story)


def test_a_lock_in_a_deleted_topic_finishes_nothing_in_its_successor():
    async def story(group):
        await group.send(1)
        held = await (session := group.session()).take(1)
        await group.admin.delete_topic("t")
        await group.admin.create_topic("t", partitions=1)
        await group.subscribe("t")
        async with Producer(group.world.client()) as group.producer:
            await group.send(1)
        assert errors_of(await session.fetch(dict.fromkeys(held, ACCEPT))) == {ErrorCode.UNKNOWN_TOPIC_ID}
        assert counts(await group.session().take(1)) == [(0, 1)]

    with_group(story)


def test_part_of_a_batch_keeps_the_type_of_its_timestamps():
    async def story(group):
        await group.send(10, size=KIB)
        ((_, partition),) = partitions_of(await group.session().fetch(max_records=3))
        assert [each.timestamp_type for each in split_batches(bytes(partition.records))] == [1]

    with_group(story, settings={"timestamp_type": "append"})


def test_a_response_waits_for_min_bytes_and_exceeds_max_bytes_only_by_a_record():
    async def story(group):
        await group.send(10, size=10 * KIB)
        session = group.session()
        assert len(await session.poll(max_bytes=1)) == 1
        assert len(await session.poll(max_bytes=25 * KIB)) in (2, 3)
        waiting = asyncio.create_task(session.poll(min_bytes=200 * KIB, max_wait_ms=5_000))
        await asyncio.sleep(2)
        await group.send(1, size=200 * KIB)
        assert (await waiting)[-1].offset == 10

    with_group(story)


def test_a_consumer_is_held_to_its_fetch_quota():
    async def story(group):
        await group.admin.set_quota(Quota(client_id="test", fetch_bytes_per_s=20 * KIB))
        await group.send(100, size=KIB)
        session = group.session()
        responses = [await session.fetch() for _ in range(3)]
        assert all(0 < len(records_of(each)) <= 20 for each in responses)
        assert responses[-1].throttle_time_ms > 0

    with_group(story)


def test_many_consumers_share_the_memory_limit_and_several_connections(monkeypatch):
    used = []

    class Small(Budget):
        def add(self, amount):
            super().add(amount)
            used.append(self.used_bytes)

    async def story(group):
        for _ in range(20):
            await group.send(1, size=MIB // 2)
        taken = await asyncio.gather(*(group.session().take(1) for _ in range(20)))
        assert sorted(counts(each for (each,) in taken)) == [(offset, 1) for offset in range(20)]
        await asyncio.sleep(2)
        assert (max(used) < 2 * MIB, used[-1]) == (True, 0)

    monkeypatch.setattr(
        "streamkeep_broker.kafka.server.Budget", lambda **_: Small(limit_bytes=MIB, stream_limit_bytes=MIB)
    )
    monkeypatch.setattr(sessions, "RELAYS_PER_LANE", 8)
    with_group(story)


def test_an_idle_session_leaves_its_queue_and_returns():
    async def story(group):
        assert await (session := group.session()).poll() == []
        await asyncio.sleep(35)
        assert not (await group.admin.describe_queue(QUEUE)).members
        await group.send(1)
        assert counts(await session.poll()) == [(0, 1)]

    with_group(story)


def test_a_session_that_died_with_its_cluster_leaves_its_queue_after_both_session_timeouts():
    async def story(group):
        assert await group.session().poll() == []
        await group.end_broker(1, "kill")
        await group.world.start_broker(1)
        assert (await group.admin.describe_queue(QUEUE)).members
        await asyncio.sleep(8)  # The session's timeout is 6 s, and the broker's is 3 s.
        assert (await group.admin.describe_queue(QUEUE)).members
        await asyncio.sleep(2)
        assert not (await group.admin.describe_queue(QUEUE)).members

    with_group(story)


def test_a_kafka_producers_batches_arrive_whole_or_in_parts_with_any_codec():
    async def story(group):
        session = group.session()
        for codec in Codec:
            for number, parts in ((4, [4]), (4, [1, 3]), (300, [100, 200]), (600, [600])):
                values = [b"%20d" % each for each in range(number)]
                await session.client.call(PRODUCE, produce_request("t", kafka_batch(values, codec=codec)), 9)
                assert [each.value for part in parts for each in await session.take(part)] == values

    with_group(story)


def test_nothing_is_confirmed_while_the_queue_has_no_host_and_the_broker_says_why(caplog):
    async def story(group):
        host, other, third = group.host_and_others()
        await group.send(1)
        held = await (session := group.session(other)).take(1)
        for victim in (group.world.coordinators[1], group.world.brokers[host], group.world.brokers[third]):
            victim.kill()
        assert errors_of(await session.fetch()) == {ErrorCode.NOT_LEADER_OR_FOLLOWER}
        assert await session.settle(held, RENEW) == {ErrorCode.NOT_LEADER_OR_FOLLOWER}

    with_group(story, brokers=3)
    assert f"share group g gets no records: cannot use queue {QUEUE}" in caplog.text


def test_a_session_ends_when_a_truncation_takes_records_that_it_holds():
    async def story(group):
        await group.send(2)
        held = await (session := group.session()).take(2)
        queue = group.world.broker._services.hosts.groups.find(QUEUE).queues.find(QUEUE)
        group.world.brokers[1].machine.process.call(lambda: queue.truncated(0, Cursor(1)))
        errors = await session.settle(held[1:], ACCEPT)
        assert errors
        if ErrorCode.SHARE_SESSION_NOT_FOUND not in errors:  # It reached the broker before the host's news.
            errors = errors_of(await session.fetch())
        assert errors == {ErrorCode.SHARE_SESSION_NOT_FOUND}
        assert counts(await session.take(1)) == [(0, 2)]

    with_group(story)


def test_at_the_limit_of_relays_only_further_topics_are_refused(monkeypatch):
    async def story(group):
        await group.admin.create_topic("u", partitions=1)
        await group.subscribe("t", "u")
        for topic in "tu":
            await group.send(1, topic=topic)
        held = await (session := group.session()).take(1)
        assert errors_of(await session.fetch()) == {ErrorCode.NOT_LEADER_OR_FOLLOWER}
        assert not await session.settle(held, ACCEPT)

    monkeypatch.setattr(sessions, "MAX_RELAYS", 1)
    with_group(story)


def test_a_record_that_is_deleted_while_locked_can_be_accepted_but_does_not_return():
    async def story(group):
        await group.send(3)
        held = await (session := group.session()).take(3)
        await group.admin.delete_records({("t", 0): 2})
        await asyncio.sleep(2)
        outcomes = dict(zip(held, (ACCEPT, RELEASE, RELEASE), strict=True))
        assert counts(await session.poll(outcomes, max_wait_ms=2_000)) == [(2, 2)]
        assert (await group.admin.describe_queue(QUEUE)).expired == 1

    with_group(story)
