"""What a transactional producer promises, when all goes well and when it is misused or overtaken."""

import asyncio
from unittest.mock import patch

import pytest

from streamkeep import errors
from streamkeep_broker.transactions import host, machine
from streamkeep_common.topics import partition_of_transactional_id
from streamkeep_proto.v1.transactions_pb2 import TRANSACTION_PREPARE_COMMIT
from tests.simulator.transactions.stage import commit_one, play, staged, write_both


@staged(brokers=3)
async def test_records_are_visible_when_the_commit_returns_and_not_before(stage):
    producer = await stage.producer()
    async with producer.transaction() as transaction:
        await write_both(transaction, b"a")
        assert await stage.read() == []
    assert await stage.read() == [b"a", b"a"]


@staged()
async def test_an_exception_aborts_what_is_stored_and_what_is_buffered(stage):
    producer = await stage.producer()
    with pytest.raises(KeyError):
        async with producer.transaction() as transaction:
            await write_both(transaction, b"stored")
            buffered = await transaction.send("out", b"buffered")
            raise KeyError
    assert isinstance(buffered.exception(), errors.TransactionAbortedError)
    await commit_one(producer, b"next")
    assert await stage.read() == [b"next"]
    assert producer.metrics().buffer_used_bytes == 0


@staged(brokers=3)
async def test_a_batch_in_flight_at_an_abort_never_joins_the_next_transaction(stage):
    producer = await stage.producer()
    for step in range(20):
        transaction = await producer.begin_transaction()
        await transaction.send("out", b"aborted", partition=0)
        await stage.sleep(step * 0.0005)
        await transaction.abort()
        await commit_one(producer, b"kept")
    assert await stage.read() == [b"kept"] * 20


@pytest.mark.parametrize("doing", ["commit", "send", "await"])
def test_a_second_producer_with_the_id_fences_the_first_which_says_who_and_when(doing):
    async def story(stage):
        first = await stage.producer()
        who_and_when = r"'successor' at \S+ took over the transactional id 'tx' at \d{4}-.* UTC"
        with pytest.raises(errors.ProducerFencedError, match=who_and_when):
            async with first.transaction() as transaction:
                await write_both(transaction, b"old")
                await commit_one(await stage.producer(client_id="successor"), b"new")
                if doing == "send":
                    await transaction.send("in", b"old")
                elif doing == "await":
                    await write_both(transaction, b"old")
        with pytest.raises(errors.ProducerFencedError, match=who_and_when):
            await first.begin_transaction()
        assert await stage.read() == [b"new"]
        assert await stage.read("in", isolation="read_uncommitted") == []

    play(story)


@pytest.mark.parametrize("sends_on", [False, True])
def test_a_commit_after_the_timeout_fails_and_the_producer_goes_on(sends_on):
    async def story(stage):
        producer = await stage.producer(transaction_timeout_ms=1_000)
        with pytest.raises(errors.TransactionAbortedError, match="transaction_timeout_ms=1000"):
            async with producer.transaction() as transaction:
                await write_both(transaction, b"late")
                await stage.sleep(2)
                for _ in range(3 * sends_on):
                    await transaction.send("out", b"later", partition=0)
                    await producer.flush()
        await commit_one(producer, b"next")
        assert await stage.read() == [b"next"]

    play(story)


@pytest.mark.parametrize("by", ["operator", "program"])
def test_of_an_abort_and_a_commit_that_race_exactly_one_wins(by):
    async def story(stage):
        producer, committed = await stage.producer(), []

        async def after(delay_s, end):
            await stage.sleep(max(0, delay_s))
            try:
                return await end() is not False
            except (errors.TransactionAbortedError, errors.InvalidTransactionStateError):
                return False

        for step in range(-10, 10):
            transaction = await producer.begin_transaction()
            await write_both(transaction, b"%d" % step)
            await transaction.send("out", b"%d" % step)
            abort = transaction.abort if by == "program" else lambda: stage.admin.abort_transaction("tx")
            won = await asyncio.gather(after(step / 500, transaction.commit), after(-step / 500, abort))
            assert sum(won) == 1
            committed += [b"%d" % step] * 3 * won[0]
        assert 0 < len(committed) < 60
        assert await stage.read() == sorted(committed)

    play(story)


@staged()
async def test_sends_outside_a_transaction_are_refused(stage):
    producer = await stage.producer()
    for _ in range(2):
        assert await producer.partitions_for("out") == 2
        for key in (None, b"k"):
            with pytest.raises(errors.InvalidTransactionStateError, match="outside a transaction"):
                await producer.send("out", b"stray", key=key)
        with pytest.raises(errors.InvalidTransactionStateError):
            producer.send_nowait("out", b"stray")
        with pytest.raises(errors.InvalidTransactionStateError):
            await producer.send_many("out", [b"stray"])
        async with producer.transaction() as ended:
            await producer.send("out", b"a")
    async with producer.transaction():
        with pytest.raises(errors.InvalidTransactionStateError, match="has ended"):
            await ended.send("out", b"stray")
        with pytest.raises(errors.InvalidTransactionStateError, match="has not ended"):
            await producer.begin_transaction()
    assert await stage.read(isolation="read_uncommitted") == [b"a", b"a"]


@staged()
async def test_a_send_that_waits_for_room_does_not_spill_into_the_next_transaction(stage):
    producer = await stage.producer(buffer_bytes=4_096, batch_bytes=1_024)
    transaction = await producer.begin_transaction()
    await write_both(transaction, b"old")
    sending = asyncio.gather(
        *(transaction.send_many("out", [bytes(500)] * 500) for _ in range(3)), return_exceptions=True
    )
    await stage.sleep(0.01)
    await transaction.abort()
    await commit_one(producer, b"next")
    assert {type(each) for each in await sending} == {errors.InvalidTransactionStateError}
    assert await stage.read() == [b"next"]


@staged()
async def test_wrong_options_are_named(stage):
    with pytest.raises(ValueError, match="transactional_id='name'"):
        await (await stage.producer("")).begin_transaction()
    with pytest.raises(ValueError, match="249"):
        await stage.producer("x" * 250)
    with pytest.raises(errors.InvalidSettingError, match="transaction_max_timeout_ms"):
        await stage.producer(transaction_timeout_ms=3_600_000)


@staged()
async def test_a_transaction_may_be_larger_than_the_buffers_of_producer_and_consumer(stage):
    producer = await stage.producer(buffer_bytes=65_536, batch_bytes=32_768)
    values = [b"%01000d" % number for number in range(4_000)]
    for is_committed in (False, True):
        transaction = await producer.begin_transaction()
        await transaction.send_many("out", values)
        await (transaction.commit() if is_committed else transaction.abort())
    assert await stage.read(fetch_buffer_bytes=131_072) == values


@staged()
async def test_one_refused_record_aborts_the_transaction_although_nobody_awaits_it(stage):
    await stage.admin.create_topic("keyed", settings={"cleanup_policy": "compact"})
    producer = await stage.producer()
    with pytest.raises(errors.TransactionAbortedError) as raised:
        async with producer.transaction() as transaction:
            await write_both(transaction, b"a")
            await transaction.send("keyed", b"without a key")
    assert isinstance(raised.value.__cause__, errors.MissingKeyError)
    assert await stage.read() == []


@staged()
async def test_closing_aborts_the_open_transaction(stage):
    producer = await stage.producer()
    await write_both(await producer.begin_transaction(), b"open")
    await producer.close()
    await commit_one(await stage.producer("other"), b"behind")
    assert await stage.read() == [b"behind"]


@staged()
async def test_a_transaction_whose_first_records_are_deleted_is_aborted(stage):
    transaction = await (await stage.producer()).begin_transaction()
    await write_both(transaction, b"a")
    (await stage.admin.delete_records({("out", 0): 1})).values_or_raise()
    await stage.sleep(2)
    with pytest.raises(errors.TransactionAbortedError, match="retention"):
        await transaction.commit()
    assert await stage.read() == []


@staged()
async def test_a_deleted_topic_does_not_keep_a_transaction_from_ending(stage):
    producer = await stage.producer()
    transaction = await producer.begin_transaction()
    await (await transaction.send("in", b"a"))
    await stage.admin.delete_topic("in")
    await transaction.abort()
    await commit_one(producer, b"next")
    assert await stage.read() == [b"next"]


@staged(transactional_id_expiration_ms="60000")
async def test_a_producer_whose_id_has_expired_loses_one_transaction_and_goes_on(stage):
    producer = await stage.producer()
    await stage.sleep(125)
    assert await stage.admin.list_transactions() == []
    with pytest.raises(errors.TransactionAbortedError):
        await commit_one(producer, b"first")
    await commit_one(producer, b"second")
    assert await stage.read() == [b"second"]


@staged(max_transactional_ids="160")
async def test_new_transactional_ids_are_refused_at_the_limit_until_idle_ones_expire(stage):
    shard = partition_of_transactional_id("tx")
    names = [name for name in map(str, range(1_000)) if partition_of_transactional_id(name) == shard]
    producer = await stage.producer()
    for name in names[:9]:
        await (await stage.producer(name)).close()
    with pytest.raises(errors.InvalidRequestError, match="max_transactional_ids=160"):
        await stage.producer(names[9])
    await commit_one(producer, b"known")
    with patch.object(host, "CROWDED_EXPIRATION_MS", 30_000):
        await stage.sleep(125)
    await commit_one(await stage.producer(names[9]), b"new")
    assert await stage.read() == [b"known", b"new"]


def test_a_producer_gets_a_new_id_when_its_epochs_are_used_up(monkeypatch):
    async def story(stage):
        producer = await stage.producer()
        for _ in range(7):
            await commit_one(producer, b"a")
        assert await stage.read() == [b"a"] * 7
        assert (await stage.admin.describe_producers("out", 0)).total == 3

    monkeypatch.setattr(machine, "STORED_EPOCH_LIMIT", 3)
    play(story)


@staged(brokers=3)
async def test_a_partition_without_a_leader_gets_its_marker_when_it_is_back(stage):
    await stage.admin.create_topic("single", partitions=3, replication_factor=1)
    producer = await stage.producer(delivery_timeout_ms=4_000)
    leader = await stage.leader("single")
    async with producer.transaction() as transaction:
        await write_both(transaction, b"a")
        await (await transaction.send("single", b"a", partition=0))
        stage.cluster.brokers[leader].kill()
    record = (await stage.admin.describe_transaction("tx")).record
    assert record.state == TRANSACTION_PREPARE_COMMIT
    assert [each.topic for each in record.participants.topics] == ["single"]
    with pytest.raises(errors.TransactionAbortedError, match="markers"):
        await commit_one(producer, b"blocked")
    await stage.cluster.start_broker(leader)
    await commit_one(producer, b"b")
    assert (await stage.read("single"), await stage.read()) == ([b"a"], [b"a", b"a", b"b"])


@staged(brokers=3)
async def test_a_commit_survives_the_death_of_its_host_at_any_moment_within_a_second(stage):
    producer, now = await stage.producer(), asyncio.get_running_loop().time
    for step in range(8):
        transaction, host = await producer.begin_transaction(), await stage.host()
        await write_both(transaction, b"a")
        committing, began_s = asyncio.ensure_future(transaction.commit()), now()
        await stage.sleep(step * 0.0015)
        stage.cluster.brokers[host].kill()
        await committing
        assert now() - began_s < 1
        assert len(await stage.read()) == 2 * (step + 1)
        await stage.cluster.start_broker(host)
        await stage.sleep(2)


@staged()
async def test_an_unanswered_commit_is_called_unknown_and_can_be_asked_again(stage):
    producer = await stage.producer(delivery_timeout_ms=1_000)
    with pytest.raises(errors.TransactionOutcomeUnknownError):
        async with producer.transaction() as transaction:
            await write_both(transaction, b"a")
            stage.cluster.brokers[1].cut_power()
    with pytest.raises(errors.TransactionOutcomeUnknownError):
        await producer.begin_transaction()
    await stage.cluster.start_broker(1)
    await transaction.commit()
    assert await stage.read() == [b"a", b"a"]


@staged()
async def test_a_cancelled_commit_has_the_outcome_that_a_second_call_tells(stage):
    producer, expected = await stage.producer(), []
    for step in range(20):
        transaction = await producer.begin_transaction()
        await transaction.send("out", b"%02d" % step)
        committing = asyncio.ensure_future(transaction.commit())
        await stage.sleep(step * 0.001)
        committing.cancel()
        (error,) = await asyncio.gather(transaction.commit(), return_exceptions=True)
        assert error is None or isinstance(error, errors.TransactionAbortedError)
        expected += [b"%02d" % step] * (error is None)
    assert 0 < len(expected) < 20
    assert await stage.read() == expected
