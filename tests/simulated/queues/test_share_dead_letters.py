"""A share group's rejected and exhausted records get dead letters, and wait until they have."""

import asyncio

import pytest

from streamkeep import Consumer
from streamkeep_broker.groups.queues.frames import FrameCache
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common.share_groups import COPY_RECORD, DEAD_LETTER_TOPIC
from tests.simulated.queues.test_share_sessions import QUEUE, counts, with_group
from tests.support.kafka.share_admin import RawShareGroup
from tests.support.kafka.share_session import ACCEPT, REJECT, RELEASE

TOPIC, OPTED_IN = "dlq.t", {"share_dead_letters": "on"}
RETRY_S = 5


async def configure(group, topic=TOPIC, *, copies=True, broker=1):
    configs = {DEAD_LETTER_TOPIC: topic, COPY_RECORD: str(copies)}
    return await RawShareGroup(group.world.connect(broker), "g").configure(configs)


async def prepare(group, *, copies=True, partitions=1, **settings):
    await group.admin.create_topic(TOPIC, partitions=partitions, settings=OPTED_IN | settings)
    assert not await configure(group, copies=copies)


async def reject(group, count, session=None):
    session = session or group.session()
    assert not await session.settle(await session.take(count), REJECT)
    await asyncio.sleep(1)


async def letters(group, topic=TOPIC, partition=0):
    place = topic, partition
    end = (await group.admin.list_offsets({place: "latest"})).values_or_raise()[place].offset
    async with Consumer(group.world.client()) as reader:
        await reader.assign([place])
        return [each async for each in reader.records(until={place: end})]


def offsets(found):
    return [int(dict(each.headers)["__dlq.errors.offset"]) for each in found]


async def state(group):
    info = await group.admin.describe_queue(QUEUE)
    return info.waiting, info.dead_lettered, info.discarded, "".join(info.problems)


@pytest.mark.parametrize("copies", [False, True])
def test_a_letter_has_kafkas_headers_and_only_on_request_its_record(copies, caplog):
    async def story(group):
        await prepare(group, copies=copies, partitions=2)
        for value in (b"rejected", None):
            await group.producer.send_and_wait("t", value, key=b"k", headers=[("own", b"h")], partition=3)
        await reject(group, 1, session := group.session())
        for _ in range(3):
            assert not await session.settle(await session.take(1), RELEASE)
        await asyncio.sleep(1)
        found = await letters(group, partition=1)
        expected = [(b"k", b"rejected"), (b"k", None)] if copies else [(None, None)] * 2
        assert [(each.key, each.value) for each in found] == expected
        names = "topic", "partition", "offset", "group", "delivery.count", "message"
        assert [name for name, _ in found[0].headers] == [f"__dlq.errors.{each}" for each in names]
        assert [[value for _, value in each.headers] for each in found] == [
            [b"t", b"3", b"0", b"g", b"1", b"Offset rejected by client."],
            [b"t", b"3", b"1", b"g", b"3", b"Offset delivery count exceeded the threshold."],
        ]
        assert await state(group) == (0, 2, 0, "")

    with_group(story, brokers=3, partitions=4)
    assert "dropped records" not in caplog.text


@pytest.mark.parametrize("ending", ["expiry", "disconnect"])
def test_a_last_delivery_that_is_never_acknowledged_gets_a_letter_by_the_current_configs(ending):
    async def story(group):
        await group.send(1)
        session = group.session()
        for _ in range(2):
            assert not await session.settle(await session.take(1), RELEASE)
        await session.take(1)
        await prepare(group)
        await asyncio.sleep(RETRY_S)
        if ending == "disconnect":
            await session.client.close()
        await asyncio.sleep(7)
        assert offsets(await letters(group)) == [0]

    with_group(story)


def test_a_record_waits_with_a_reason_until_its_topic_accepts_letters_and_others_go_on():
    async def story(group):
        await group.admin.create_topic("other", partitions=1, settings=OPTED_IN)
        assert not await configure(group, "other")
        await group.send(3)
        await reject(group, 2, session := group.session())
        assert "must begin with 'dlq.'" in (await state(group))[3]
        assert not await session.settle(await session.take(1), ACCEPT)
        assert not await configure(group)
        await asyncio.sleep(RETRY_S)
        assert "dlq.t: it does not exist" in (await state(group))[3]
        await group.admin.create_topic(TOPIC, partitions=1)
        await asyncio.sleep(RETRY_S)
        assert (found := await state(group))[:3] == (2, 0, 0) and "must opt in" in found[3]
        assert (await group.admin.describe_queue(QUEUE)).partitions[0].lag == 2
        assert await session.poll() == await letters(group, "other") == []
        await group.admin.alter_topic_settings(TOPIC, set=OPTED_IN)
        await asyncio.sleep(RETRY_S)
        assert (offsets(await letters(group)), await state(group)) == ([0, 1], (0, 2, 0, ""))

    with_group(story, brokers=3)


def test_waiting_records_outlive_their_host_and_their_own_deletion():
    async def story(group):
        host, other, _ = group.host_and_others()
        await prepare(group, share_dead_letters="off")
        await group.send(2)
        await reject(group, 2, group.session(other))
        await group.admin.delete_records({("t", 0): 1})
        await group.end_broker(host, "kill")
        await asyncio.sleep(RETRY_S)
        await group.admin.alter_topic_settings(TOPIC, set=OPTED_IN)
        await asyncio.sleep(RETRY_S)
        found = await letters(group)
        assert (offsets(found), [each.value for each in found]) == ([0, 1], [None, b"x" * 10])
        assert await group.session(other).poll() == []

    with_group(story, brokers=3)


def test_records_are_copied_although_the_cache_keeps_no_batch(monkeypatch):
    async def story(group):
        await prepare(group)
        for _ in range(3):
            await group.send(2)
        await reject(group, 6)
        assert [each.value for each in await letters(group)] == [b"x" * 10] * 6

    monkeypatch.setattr(FrameCache.__init__, "__defaults__", (2,))
    with_group(story)


def test_unsetting_the_topic_drops_the_waiting_records_with_a_report(caplog):
    async def story(group):
        assert not await configure(group)
        await group.send(2)
        await reject(group, 2)
        assert not await configure(group, "")
        await asyncio.sleep(RETRY_S)
        assert await state(group) == (0, 0, 2, "")

    with_group(story)
    assert "share group g dropped records that were rejected: t-0 offsets 0-1 " in caplog.text


async def exhaust(group, session):
    """Send a record, and let its consumer release it or outlast its lock until it comes no more."""
    await group.send(1)
    for _ in range(2):
        assert not await session.settle(await session.take(1), RELEASE)
    await session.take(1)
    await asyncio.sleep(11)
    assert await session.poll() == []


@pytest.mark.parametrize("remedy", ["redrive", "discard", "topic"])
def test_without_a_topic_an_exhausted_record_is_kept_until_somebody_decides(remedy):
    async def story(group):
        host, other, _ = group.host_and_others()
        await exhaust(group, session := group.session(other))
        await group.send(2)
        assert not await session.settle(await session.take(1), ACCEPT)
        await reject(group, 1, session)
        await group.end_broker(host, "kill")
        await asyncio.sleep(60)
        assert (found := await state(group))[:3] == (1, 0, 1) and f"queue redrive {QUEUE}" in found[3]
        assert (await group.admin.list_group_offsets([QUEUE]))[QUEUE]["t", 0].offset == 0
        if remedy == "redrive":
            assert await group.admin.redrive_queue(QUEUE) == 1
            assert counts(again := await session.take(1)) == [(0, 1)]
            assert not await session.settle(again, ACCEPT)
        elif remedy == "discard":
            assert await group.admin.discard_dead_letters(QUEUE) == 1
        else:
            await group.admin.create_topic(TOPIC, partitions=1, settings=OPTED_IN, replication_factor=2)
            assert not await configure(group, broker=other)
        await asyncio.sleep(RETRY_S)
        assert await state(group) == (0, remedy == "topic", 1 + (remedy == "discard"), "")

    with_group(story, brokers=3)


def test_a_kept_record_shows_as_a_stall_until_it_expires_with_its_deletion(caplog):
    async def story(group):
        await exhaust(group, group.session())
        for _ in range(12):
            group.world.metrics[1].render()
            await asyncio.sleep(5)
        assert group.world.metric('group_stalled_seconds{group="g",topic="t"}') > 30
        await group.admin.delete_records({("t", 0): 1})
        await asyncio.sleep(20)
        assert await state(group) == (0, 0, 0, "")
        assert (await group.admin.describe_queue(QUEUE)).expired == 1

    with_group(story)
    assert caplog.text.count("keeps records of t waiting") == 1


def test_a_copy_that_is_too_large_waits_alone():
    async def story(group):
        await prepare(group, max_batch_bytes="2048")
        noise = group.world.simulation.rng("noise").randbytes(3_000)
        for value in (b"a", noise, bytes(3_000), *[b"b"] * 40):
            await group.producer.send_and_wait("t", value)
        await reject(group, 43)
        assert offsets(await letters(group)) == [0, *range(2, 43)]
        assert "offset 1 in t-0 is too large" in (await state(group))[3]
        await group.admin.alter_topic_settings(TOPIC, set={"max_batch_bytes": "4096"})
        await asyncio.sleep(RETRY_S)
        assert (await letters(group))[-1].value == noise

    with_group(story)


def test_a_rejected_letter_does_not_get_another_in_its_own_topic():
    async def story(group):
        await prepare(group)
        await group.subscribe("t", TOPIC)
        await group.send(1)
        for _ in range(2):
            await reject(group, 1)
        assert (len(await letters(group)), await group.session().poll()) == (1, [])

    with_group(story)


def test_an_invalid_topic_name_is_refused():
    async def story(group):
        for name in ("__consumer_offsets", "dlq.a b", "d" * 250):
            assert await configure(group, name) == ErrorCode.INVALID_CONFIG

    with_group(story)
