"""Kafka's transactions, request by request, in virtual time."""

from unittest.mock import patch

import pytest

from streamkeep_broker.kafka.wire import groups, transactions
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.handshake import API_VERSIONS, ApiVersionsRequest
from streamkeep_broker.kafka.wire.records import READ_COMMITTED
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.transactions import machine
from streamkeep_common.errors import NotLeaderError
from tests.support.kafka.batches import fetch, rows_by_offset, split_batches
from tests.support.kafka.group_member import RawMember, commit, committed
from tests.support.kafka.simulated import run_kafka_world
from tests.support.kafka.transactions import Session, first_error

T0, T1 = ("t", 0), ("t", 1)
PROTOCOLS = pytest.mark.parametrize("protocol", [1, 2])


class RawProducer:
    """Sends a producer's requests to the only broker, and returns their error codes."""

    def __init__(self, world, protocol, transactional_id="copier"):
        self.client = world.connect()
        self.session = Session(transactional_id, protocol)

    async def start(self, timeout_ms=60_000):
        find = groups.FindCoordinatorRequest(
            key_type=groups.TRANSACTION_KEY, key=self.session.transactional_id
        )
        await self.client.call(groups.FIND_COORDINATOR, find, 3)
        assert not await self.init(timeout_ms)
        return self

    async def send(self, request):
        return first_error(await self.client.call(*request))

    async def init(self, timeout_ms=60_000):
        return await self._adopt(self.session.init(timeout_ms))

    async def end(self, *, commit=True):
        return await self._adopt(self.session.end(commit=commit))

    async def write(self, sequence, value, partition=T0):
        if self.session.protocol == 1:
            await self.send(self.session.add_partitions(partition))
        return await self.send(self.session.produce(partition, sequence, value))

    async def commit_offset(self, offset, partition=T0, **member):
        if self.session.protocol == 1:
            await self.send(self.session.add_offsets("g"))
        return await self.send(self.session.commit_offset("g", partition, offset, **member))

    async def _adopt(self, request):
        response = await self.client.call(*request)
        self.session = self.session.after(response)
        return first_error(response)


def run(story):
    async def with_topic(world):
        await world.admin.create_topic("t", partitions=2)
        await world.sleep(1)
        await story(world)

    run_kafka_world(with_topic)


async def visible(world):
    response = await fetch(world.connect(), "t", isolation_level=READ_COMMITTED)
    return [row.value for row in rows_by_offset(response.records).values()]


async def open_group(world):
    await world.connect().call(groups.FIND_COORDINATOR, groups.FindCoordinatorRequest(key="g"), 3)


@pytest.mark.parametrize("limit_bytes", [100, 200, 300, 500])
def test_small_fetches_hide_aborted_and_open_records_whatever_was_read_ahead(limit_bytes):
    async def story(world):
        producer, client = await RawProducer(world, 2).start(), world.connect()
        for value in (b"committed", b"aborted", b"committed", b"aborted", b"open"):
            for sequence in range(4):
                assert not await producer.write(sequence, value)
            assert value == b"open" or not await producer.end(commit=value == b"committed")

        async def read(offset, level):
            response = await fetch(
                client, "t", offset, isolation_level=level, partition_max_bytes=limit_bytes
            )
            await world.sleep(0.1)
            last = split_batches(response.records)[-1]
            return last.base_offset + last.last_offset_delta + 1, rows_by_offset(response.records)

        for first_level in (0, READ_COMMITTED):
            for start in range(14):
                offset, _ = await read(start, first_level)
                wanted, found = [each for each in (*range(4), *range(10, 14)) if each >= offset], []
                while offset < 20:
                    offset, rows = await read(offset, READ_COMMITTED)
                    found += rows
                assert found == wanted

    run(story)


def test_a_v1_producer_keeps_its_epoch_and_sequences_beyond_the_limit_on_client_epochs(monkeypatch):
    async def story(world):
        producer = await RawProducer(world, 1).start()
        first = producer.session
        for number in range(6):
            assert not await producer.write(number, b"%d" % number)
            assert not await producer.end(commit=number != 2)

        assert producer.session == first and await visible(world) == [b"0", b"1", b"3", b"4", b"5"]
        assert not await producer.init()
        assert producer.session.epoch == 0 and producer.session.producer_id != first.producer_id

    monkeypatch.setattr(machine, "KAFKA_EPOCH_LIMIT", 3)
    run(story)


@PROTOCOLS
def test_batches_behind_one_that_is_refused_again_and_again_get_no_sequence_error(protocol):
    async def story(world):
        producer = await RawProducer(world, protocol).start()
        assert not await producer.write(0, b"v")
        for _ in range(3):
            with patch.object(Partition, "check_clients_may_write", side_effect=NotLeaderError("not yet")):
                assert await producer.write(1, b"v") == ErrorCode.NOT_LEADER_OR_FOLLOWER
            assert {await producer.write(each, b"v") for each in range(2, 6)} == {
                ErrorCode.NOT_ENOUGH_REPLICAS
            }

        assert not any([await producer.write(each, b"v") for each in range(1, 6)])
        assert not await producer.end() and await visible(world) == [b"v"] * 6

    run(story)


def test_a_v2_commit_that_exhausts_the_epochs_can_be_retried(monkeypatch):
    async def story(world):
        producer = await RawProducer(world, 2).start()
        for value in (b"a", b"b"):
            before = producer.session
            assert not await producer.write(0, value) and not await producer.end()

        assert producer.session.epoch == 0 and producer.session.producer_id != before.producer_id
        assert before.after(await producer.client.call(*before.end(commit=True))) == producer.session
        assert not await producer.write(0, b"c") and not await producer.end()
        assert await visible(world) == [b"a", b"b", b"c"]

    monkeypatch.setattr(machine, "KAFKA_EPOCH_LIMIT", 2)
    run(story)


def test_a_partition_that_was_added_but_not_written_does_not_inherit_an_earlier_producers_sequence():
    async def story(world):
        earlier = await RawProducer(world, 1).start()
        assert not await earlier.write(0, b"earlier") and not await earlier.end()
        later = await RawProducer(world, 1).start()
        assert not await later.send(later.session.add_partitions(T0)) and not await later.end(commit=False)

        assert not await later.write(0, b"later") and not await later.end()
        assert await visible(world) == [b"earlier", b"later"]

    run(story)


def test_a_late_copy_of_a_v1_batch_is_neither_stored_nor_acknowledged():
    async def story(world):
        producer = await RawProducer(world, 1).start()
        assert not await producer.write(0, b"a") and not await producer.end()
        late = producer.session.produce(T0, 0, b"a")

        assert await producer.send(late) == ErrorCode.TRANSACTION_ABORTABLE
        assert await producer.send(late._replace(version=10)) == ErrorCode.INVALID_TXN_STATE
        assert await producer.write(0, b"a") == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert not await producer.write(1, b"b") and not await producer.end()
        assert await visible(world) == [b"a", b"b"]

    run(story)


@PROTOCOLS
def test_a_batch_cannot_overtake_the_first_one_of_a_new_producer(protocol):
    async def story(world):
        producer = await RawProducer(world, protocol).start()

        assert await producer.write(1, b"second") == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER

    run(story)


@PROTOCOLS
@pytest.mark.parametrize("cause", ["timeout", "operator"])
def test_a_producer_cannot_commit_the_rest_of_an_aborted_transaction_but_can_recover(protocol, cause):
    async def story(world):
        producer = await RawProducer(world, protocol).start(timeout_ms=5_000)
        assert not await producer.write(0, b"first half")
        await (world.sleep(7) if cause == "timeout" else world.admin.abort_transaction("copier"))

        assert await producer.write(0, b"second half", T1) == ErrorCode.INVALID_PRODUCER_EPOCH
        assert await producer.end() == ErrorCode.PRODUCER_FENCED
        assert not await producer.end(commit=False)
        assert protocol == 2 or not await producer.init()
        assert not await producer.write(0, b"whole") and not await producer.end()
        assert await visible(world) == [b"whole"]

    run(story)


@PROTOCOLS
def test_a_retried_recovery_gets_the_same_epoch_until_a_successor_starts(protocol):
    async def story(world):
        producer = await RawProducer(world, protocol).start()
        assert not await producer.write(0, b"a")
        before = producer.session
        assert not await producer.init()

        assert before.after(await producer.client.call(*before.init())) == producer.session != before
        await RawProducer(world, protocol).start()
        assert await producer.send(before.init()) == await producer.init() == ErrorCode.PRODUCER_FENCED
        assert await producer.send(before.init()._replace(version=3)) == ErrorCode.INVALID_PRODUCER_EPOCH

    run(story)


def test_another_process_commits_a_v2_transaction_with_a_v1_request_any_number_of_times():
    async def story(world):
        producer = await RawProducer(world, 2).start()
        assert not await producer.write(0, b"a")
        resumed = producer.session.end(commit=True)._replace(version=4)

        for _ in range(2):
            assert not first_error(await world.connect().call(*resumed))
        assert await visible(world) == [b"a"]

    run(story)


def test_an_empty_v2_commit_after_a_committed_transaction_changes_nothing():
    async def story(world):
        producer = await RawProducer(world, 2).start()
        assert not await producer.write(0, b"a") and not await producer.end()
        before = producer.session

        assert not await producer.end() and producer.session == before
        assert not await producer.write(0, b"b") and not await producer.end()
        assert await visible(world) == [b"a", b"b"]

    run(story)


def test_no_partition_is_added_if_one_is_unknown_or_internal():
    async def story(world):
        producer = await RawProducer(world, 1).start()
        response = await producer.client.call(
            *producer.session.add_partitions(T0, ("t", 2), ("__transaction_state", 0))
        )

        assert [
            each.results_by_partition[0].partition_error_code
            for each in response.results_by_topic_v3_and_below
        ] == [
            ErrorCode.OPERATION_NOT_ATTEMPTED,
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
            ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ]
        assert await producer.end() == ErrorCode.INVALID_TXN_STATE

    run(story)


def test_offsets_can_be_added_before_any_group_exists():
    async def story(world):
        producer = await RawProducer(world, 1).start()

        assert not await producer.send(producer.session.add_offsets("g"))

    run(story)


@PROTOCOLS
def test_pending_offsets_are_merged_and_make_other_committers_wait(protocol):
    async def story(world):
        await open_group(world)
        producer, other = (
            await RawProducer(world, protocol).start(),
            await RawProducer(world, protocol, "other").start(),
        )
        for offset, partition in ((1, T0), (2, T1), (3, T0)):
            assert not await producer.commit_offset(offset, partition)

        assert await other.commit_offset(9) == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        assert await commit(other.client, "g", {T0: 9}) == [ErrorCode.COORDINATOR_LOAD_IN_PROGRESS]
        assert await committed(other.client, "g", [T0, T1]) == [-1, -1]
        assert not await producer.end()
        assert await committed(other.client, "g", [T0, T1]) == [3, 2]

    run(story)


def test_a_client_that_cannot_retry_a_loading_error_gets_another_error_for_pending_offsets():
    async def story(world):
        first, second = await RawProducer(world, 1).start(), await RawProducer(world, 1, "other").start()
        assert not await first.commit_offset(1) and not await second.send(second.session.add_offsets("g"))
        request = second.session.commit_offset("g", T0, 2)

        assert await second.send(request._replace(version=1)) == ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert await second.send(request._replace(version=2)) == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS

    run(story)


def test_a_member_is_checked_in_any_state_of_its_group_and_its_departure_aborts_nothing():
    async def story(world):
        await open_group(world)
        member, producer = RawMember(world.connect(), "g"), await RawProducer(world, 2).start()
        await member.join()  # The group now waits for the leader's assignment.
        sender = {"member_id": member.member_id, "generation_id": member.generation}

        assert (
            await producer.commit_offset(1, **sender | {"generation_id": 9}) == ErrorCode.ILLEGAL_GENERATION
        )
        assert await producer.commit_offset(1, **sender | {"member_id": "x"}) == ErrorCode.UNKNOWN_MEMBER_ID
        assert not await producer.commit_offset(2, **sender) and not await producer.commit_offset(3, T1)
        assert not await member.leave()
        await world.sleep(3)
        assert not await producer.end()
        assert await committed(producer.client, "g", [T0, T1]) == [2, 3]

    run(story)


def test_transactions_are_described_with_the_client_epoch_and_listed_by_state_producer_and_age():
    async def story(world):
        producer, _ = await RawProducer(world, 1).start(), await RawProducer(world, 2, "idle").start()
        assert (
            not await producer.write(0, b"a")
            and not await producer.end()
            and not await producer.write(1, b"b")
        )
        await world.sleep(5)

        async def listed(**filters):
            request = transactions.ListTransactionsRequest(**filters)
            response = await producer.client.call(transactions.LIST_TRANSACTIONS, request)
            return [each.transactional_id for each in response.transaction_states]

        request = transactions.DescribeTransactionsRequest(transactional_ids=["copier", "missing"])
        found, missing = (
            await producer.client.call(transactions.DESCRIBE_TRANSACTIONS, request)
        ).transaction_states
        assert (found.transaction_state, found.producer_epoch, found.transaction_timeout_ms) == (
            "Ongoing",
            0,
            60_000,
        )
        assert [(each.topic, each.partitions) for each in found.topics] == [("t", [0])]
        assert missing.error_code == ErrorCode.TRANSACTIONAL_ID_NOT_FOUND
        assert await listed() == ["copier", "idle"] and await listed(state_filters=["Empty"]) == ["idle"]
        assert await listed(producer_id_filters=[found.producer_id]) == ["copier"]
        assert await listed(state_filters=["Ongoing"], duration_filter=4_000) == ["copier"]
        assert await listed(state_filters=["Ongoing"], duration_filter=9_000) == []
        assert await listed(transactional_id_pattern="c.*r|dle") == ["copier"]

    run(story)


def test_clients_learn_the_versions_of_transactions_and_share_groups():
    async def story(world):
        response = await RawProducer(world, 2).client.call(API_VERSIONS, ApiVersionsRequest())
        features = {each.name: each.max_version_level for each in response.finalized_features}
        assert features == {"transaction.version": 2, "share.version": 2}

    run(story)
