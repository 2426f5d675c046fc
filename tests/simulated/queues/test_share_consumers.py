"""What a share consumer with sessions on three brokers gets, with models of how Kafka's clients ask."""

import asyncio
from collections import Counter, deque
from itertools import cycle

import pytest

from streamkeep import Producer
from streamkeep_broker.groups.queues.frames import DecodedFrames, Frame
from streamkeep_broker.groups.shares.calls import host_of
from streamkeep_broker.kafka import connection
from streamkeep_broker.kafka.wire.handshake import API_VERSIONS, ApiVersionsRequest
from tests.simulated.queues.test_share_sessions import QUEUE, counts, with_group
from tests.support.kafka.share_admin import RawShareGroup
from tests.support.kafka.share_session import ACCEPT, RawSession, records_of

BROKERS = (1, 2, 3)


def now():
    return asyncio.get_running_loop().time()


class Model:
    """Broker n serves partition n - 1 of each topic, unless `served` says otherwise."""

    def __init__(self, group, name, served=None):
        served = served or {each: dict.fromkeys(group.partitions, (each - 1,)) for each in BROKERS}
        self.sessions = [RawSession(group.world.connect(at), "g", name, served[at]) for at in served]

    async def work(self, job_s, done):
        while True:
            session, records = await self.poll()
            done += ((each, now()) for each in records)
            await asyncio.sleep(job_s)
            await self.commit(session, records)

    async def commit(self, session, records):
        await session.settle(records, ACCEPT)


class InTurn(Model):
    """Like librdkafka, it has one fetch at a time."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._turns = cycle(self.sessions)

    async def poll(self):
        while not (records := records_of(await (session := next(self._turns)).fetch(max_records=1))):
            pass
        return session, records


class AtOnce(Model):
    """Like Java's client, it asks all brokers while it has no records, and buffers what they send."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.buffer, self._fetches = deque(), {}

    async def poll(self):
        while not self.buffer:
            for each in self.sessions:
                if each not in self._fetches:
                    self._fetches[each] = asyncio.create_task(self._fetch(each))
            await asyncio.wait(self._fetches.values(), return_when=asyncio.FIRST_COMPLETED)
        return self.buffer.popleft()

    async def _fetch(self, session):
        if records := records_of(await session.fetch(max_records=1)):
            self.buffer.append((session, records))
        del self._fetches[session]

    async def close(self):
        await asyncio.gather(*self._fetches.values())
        await asyncio.gather(*(each.acknowledge({}, closes=True) for each in self.sessions))


def on_three_brokers(story):
    with_group(story, brokers=3, partitions=3)


async def work_until(count, workers, *, after=None):
    """`workers` has each model's time for a job. Returns the records that they got, with the times."""
    done = []
    tasks = [asyncio.create_task(each.work(job_s, done)) for each, job_s in workers.items()]
    if after is not None:
        await asyncio.sleep(2.2)
        await after()
    async with asyncio.timeout(300):
        while len(done) < count:
            await asyncio.sleep(0.05)
    for each in tasks:
        assert each.cancel(), each.exception()
    return done


async def fill(group, count, topic="t"):
    await asyncio.gather(*(group.send(count, topic=topic, partition=each) for each in range(3)))


@pytest.mark.parametrize("members", [1, 2, 5])
def test_a_job_that_takes_most_of_its_lock_runs_once_and_no_member_stays_idle(members):
    async def story(group):
        workers = {AtOnce(group, f"m{each}"): 9 for each in range(members)}
        done = await work_until(9, workers, after=lambda: fill(group, 3))
        assert [each.delivery_count for each, _ in done] == [1] * 9
        assert done[members - 1][1] - done[0][1] < 1
        assert not any(each.buffer for each in workers)

    on_three_brokers(story)


def test_topics_with_different_leaders_and_hosts_do_not_fill_the_buffer_either():
    async def story(group):
        for topic in "uv":
            await group.admin.create_topic(topic, partitions=1)
        await group.subscribe(*"tuv")
        for topic in "tuv":
            await group.send(2, topic=topic)
        served = {at: {each: [0]} for at, each in zip(BROKERS, group.partitions, strict=True)}
        done = await work_until(6, {AtOnce(group, "m", served): 9})
        assert [each.delivery_count for each, _ in done] == [1] * 6

    on_three_brokers(story)


@pytest.mark.parametrize("job_s", [0, 0.05, 0.3, 2])
def test_a_worker_that_closes_after_one_job_spends_no_delivery_of_another(job_s):
    async def story(group):
        await fill(group, 3)
        for number in range(9):
            session, records = await (worker := AtOnce(group, f"m{number}")).poll()
            await asyncio.sleep(job_s)
            await worker.commit(session, records)
            await worker.close()
            assert ([each.delivery_count for each in records], list(worker.buffer)) == ([1], [])

    on_three_brokers(story)


@pytest.mark.parametrize("model", [AtOnce, InTurn])
@pytest.mark.parametrize("job_s", [0, 0.5])
def test_no_partition_starves_while_all_have_a_backlog(model, job_s):
    async def story(group):
        await fill(group, 30)
        done = await work_until(24, {model(group, "m"): job_s})
        served = Counter(each.partition for each, _ in done[:24])
        assert min(served[each] for each in range(3)) >= 5, served
        for partition, count in served.items():
            assert [it.offset for it, _ in done[:24] if it.partition == partition] == list(range(count))

    on_three_brokers(story)


@pytest.mark.parametrize("model", [AtOnce, InTurn])
@pytest.mark.parametrize("job_s", [0, 0.3])
def test_a_backlog_on_one_broker_does_not_wait_for_the_others(model, job_s):
    async def story(group):
        done = await work_until(20, {model(group, "m"): job_s}, after=lambda: group.send(20, partition=1))
        assert done[19][1] - done[0][1] < 19 * (job_s + 0.1)

    on_three_brokers(story)


def test_a_consumer_that_waits_at_another_broker_comes_for_a_new_record():
    async def story(group):
        done, sent = [], []
        working = asyncio.create_task(InTurn(group, "m").work(0, done))
        for number in range(9):
            await asyncio.sleep(3.3)
            await group.send(1, partition=number % 3)
            sent.append(now())
        await asyncio.sleep(1)
        working.cancel()
        assert max(got_s - sent_s for (_, got_s), sent_s in zip(done, sent, strict=True)) < 0.2

    on_three_brokers(story)


def test_javas_client_gets_nothing_more_if_it_goes_on_fetching_behind_its_program():
    async def story(group):
        partitions = group.world.broker.watch.image.topic("t").partitions
        served = {it.leader: dict.fromkeys(group.partitions, (it.partition,)) for it in partitions}
        worker, hello = (
            AtOnce(group, "m", served),
            ApiVersionsRequest(client_software_name="apache-kafka-java"),
        )
        for each in worker.sessions:
            await each.client.call(API_VERSIONS, hello)
        await fill(group, 2)
        await worker.poll()
        began_s = now()
        await worker.poll()
        assert now() - began_s > 9.5  # until the lock has expired

    on_three_brokers(story)


def test_a_consumer_that_holds_a_record_and_asks_elsewhere_gets_more():
    async def story(group):
        await fill(group, 1)
        async with asyncio.timeout(5):
            taken = [await each.take(1) for each in Model(group, "m").sessions]
        assert [counts(each) for each in taken] == [[(0, 1)]] * 3

    on_three_brokers(story)


@pytest.mark.parametrize("fault", ["kill", "cut_power"])
def test_consumers_go_on_without_their_arbiter_and_then_use_the_next(fault):
    async def story(group):
        host = host_of(group.world.broker.watch.image, "g")
        others = [each for each in BROKERS if each != host]
        served = {at: dict.fromkeys(group.partitions, (n,)) for n, at in enumerate(others)}
        await fill(group, 20)
        await work_until(2, {(worker := InTurn(group, "m", served)): 0})
        getattr(group.world.brokers[host], fault)()
        worker = AtOnce(group, "n", served)
        await work_until(12, {worker: 1})
        await work_until(4, {worker: 1})
        assert not worker.buffer

    on_three_brokers(story)


def test_an_idle_connection_stays_open_while_it_has_locks_and_a_client_that_closes_it_is_logged(
    monkeypatch, caplog
):
    async def story(group):
        assert not await RawShareGroup(group.world.connect(), "g").configure(
            {"share.record.lock.duration.ms": "60000"}
        )
        await group.send(2)
        kept, closed = group.session(), group.session()
        held, _ = await kept.take(1), await closed.take(1)
        await asyncio.sleep(35)
        assert not await kept.settle(held, ACCEPT)
        await closed.client.close()
        await asyncio.sleep(11)
        assert await kept.client.reader.read() == b""

    monkeypatch.setattr(connection, "IDLE_S", 10)
    with_group(story)
    assert "closed its session or its connection: t-0 offsets 1 " in caplog.text


def test_markers_and_aborted_records_at_an_empty_groups_position_are_no_lag():
    async def story(group):
        async with Producer(group.world.client(), transactional_id="x") as producer:
            for _ in range(3):
                transaction = await producer.begin_transaction()
                await transaction.send_and_wait("t", b"v")
                await transaction.abort()
        await asyncio.sleep(3)
        assert (await group.admin.describe_queue(QUEUE)).partitions[0].lag == 0

    with_group(story)


def test_batches_that_do_not_fit_into_the_cache_together_are_not_decoded_for_every_poll(monkeypatch):
    decoded = Counter()

    def decode(frame, correct=Frame.decode):
        decoded[frame] += 1
        return correct(frame)

    async def story(group):
        for partition in range(12):
            await group.send(400, partition=partition)
        session, records, taken = group.session(), [], 0
        while records := await session.poll(dict.fromkeys(records, ACCEPT), max_records=30):
            taken += len(records)
        assert (taken, len(decoded)) == (4_800, 12)
        assert max(decoded.values()) <= 4

    monkeypatch.setattr(Frame, "decode", decode)
    monkeypatch.setattr(
        "streamkeep_broker.groups.queues.frames.DecodedFrames", lambda _limit: DecodedFrames(300_000)
    )
    with_group(story, partitions=12)
