"""Read, process, write: offsets in transactions, while groups change."""

import asyncio
import re
from contextlib import suppress
from unittest.mock import patch

import pytest

from streamkeep import CommittedOffset, errors
from streamkeep.producer.transactions.session import TransactionSession
from streamkeep.serializers import STR
from streamkeep_broker.groups import offsets as group_offsets
from streamkeep_broker.transactions.host_calls import HostCalls
from streamkeep_common.image import ClusterImage
from tests.simulator.seed_run import until
from tests.simulator.transactions.stage import play, staged, write_both


async def copy(consumer, producer):
    """The loop of docs/guides/transactions.md, until the consumer is idle."""
    while batches := await consumer.next_batches():
        with suppress(errors.TransactionAbortedError):
            async with producer.transaction(consumer) as transaction:
                for batch in batches:
                    await transaction.send_many("out", batch.values)


@staged()
async def test_offsets_are_committed_with_the_records_and_an_abort_reads_them_again(stage):
    values = await stage.fill(5)
    consumer, producer = await stage.member(idle_timeout_ms=500), await stage.producer()
    turn = 0
    async for record in consumer:
        before, turn = await stage.offsets(), turn + 1
        transaction = await producer.begin_transaction()
        await (await transaction.send("out", record.value))
        if turn % 3:
            transaction.commit_offsets(consumer)
            await transaction.commit()
            assert await stage.offsets() == {**before, record.partition: record.offset + 1}
        else:
            await transaction.abort()
            assert await stage.offsets() == before
    assert await stage.read() == values


@staged()
async def test_a_consumer_without_membership_commits_chosen_offsets_with_metadata(stage):
    consumer, producer = await stage.consumer(group="g"), await stage.producer()
    await consumer.assign([("in", 0)])
    async with producer.transaction() as transaction:
        transaction.commit_offsets(consumer, {("in", 0): CommittedOffset(3, "state")})
    assert (await consumer.committed())["in", 0][:2] == (3, "state")


@staged()
async def test_ways_to_process_a_record_twice_or_never_are_refused(stage):
    await stage.fill(1)
    consumer, producer = await stage.member(), await stage.producer()
    record = await anext(consumer)
    await (await producer.begin_transaction(consumer)).abort()
    with pytest.raises(errors.InvalidTransactionStateError, match="iterate again"):
        async with producer.transaction(consumer) as transaction:
            await transaction.send("out", record.value)
    with pytest.raises(ValueError, match="commit_interval_ms"):
        await producer.begin_transaction(await stage.member(commit_interval_ms=100))
    assert await stage.read() == []


@pytest.mark.parametrize("has_partitions_back", [False, True])
@pytest.mark.parametrize("is_chosen", [False, True])
def test_offsets_for_a_group_that_moved_on_abort_the_transaction(is_chosen, has_partitions_back):
    async def story(stage):
        values = await stage.fill(3)
        slow = await stage.member(stage.client_on("slow"), session_timeout_ms=1_000, idle_timeout_ms=500)
        producer, record = await stage.producer(), await anext(slow)
        stage.cluster.fabric.cut_both("slow", "broker-1")
        other = await stage.member(idle_timeout_ms=3_000)
        await copy(other, await stage.producer("other"))
        if has_partitions_back:
            await other.close()
            stage.cluster.fabric.heal()
            await until(lambda: any(slow.position(each) == 3 for each in slow.assignment()), 30, "it is back")
        with pytest.raises(errors.TransactionAbortedError, match="member"):
            async with producer.transaction() as transaction:
                await transaction.send("out", record.value)
                transaction.commit_offsets(slow, {("in", record.partition): 1} if is_chosen else None)
        stage.cluster.fabric.heal()
        await copy(slow, producer)
        assert (await stage.read(), await stage.offsets()) == (values, {0: 3, 1: 3})

    play(story)


@staged()
async def test_a_partition_that_is_revoked_in_the_middle_of_a_transaction_aborts_it(stage):
    values = await stage.fill(3)
    first, producer = await stage.member(idle_timeout_ms=500), await stage.producer()
    with pytest.raises(errors.TransactionAbortedError, match="reassigned to another member"):
        async with producer.transaction(first) as transaction:
            async for record in first:
                await transaction.send("out", record.value)
            await copy(await stage.member(idle_timeout_ms=500), await stage.producer("second"))
    await copy(first, producer)
    assert await stage.read() == values


@staged()
async def test_members_that_come_and_go_abort_nothing_in_a_loop_of_one_transaction_a_record(stage):
    values = await stage.fill(40)

    async def work(number):
        await stage.sleep(number * 0.3)
        consumer, producer = await stage.member(idle_timeout_ms=1_000), await stage.producer(f"tx-{number}")
        async for record in consumer:
            async with producer.transaction(consumer) as transaction:
                await transaction.send("out", record.value)
                await stage.sleep(0.02)
            if number and record.offset % 5 == 0:
                break
        await consumer.close()

    await asyncio.gather(*map(work, range(4)))
    assert await stage.read() == values


@pytest.mark.parametrize("instance_id", ["", "static"])
def test_the_transaction_of_a_hung_member_is_aborted_before_its_partitions_are_given_out(instance_id):
    async def story(stage):
        await stage.fill(1)
        client = stage.client_on("hung")
        hung = await stage.member(client, session_timeout_ms=1_000, instance_id=instance_id)
        await anext(hung)
        transaction = await (await stage.producer("hung", client)).begin_transaction(hung)
        await write_both(transaction, b"hung")
        stage.cluster.fabric.cut_both("hung", "broker-1")
        async with asyncio.timeout(3):
            await anext(await stage.member(instance_id=instance_id))
        assert await stage.admin.list_open_transactions([("out", 0), ("out", 1)]) == []
        stage.cluster.fabric.heal()
        with pytest.raises(errors.TransactionAbortedError, match="removed from its group"):
            await transaction.commit()

    play(story)


@pytest.mark.parametrize("joins_after_s", [0.5, 1.5, 2.5, 4])
def test_a_partition_moves_on_from_a_member_that_was_never_told_of_it(monkeypatch, joins_after_s):
    """The assignment that gives it waits for an abort, and meanwhile a newer one takes it away again."""
    abort = HostCalls.abort_for_group

    async def slow_abort(*arguments):
        await asyncio.sleep(2)
        await abort(*arguments)

    async def story(stage):
        await stage.fill(1)
        staying, client = await stage.member(), stage.client_on("hung")
        hung = await stage.member(client, session_timeout_ms=1_000)
        await anext(hung)
        await write_both(await (await stage.producer("hung", client)).begin_transaction(hung), b"hung")
        stage.cluster.fabric.cut_both("hung", "broker-1")
        await stage.sleep(joins_after_s)
        joining = await stage.member()
        await until(lambda: len(staying.assignment()) == len(joining.assignment()) == 1, 5, "each has one")

    monkeypatch.setattr(HostCalls, "abort_for_group", slow_abort)
    play(story)


@staged()
async def test_closing_a_consumer_leaves_a_later_transaction_of_its_producer_alone(stage):
    values = await stage.fill(1)
    consumer, producer = await stage.member(idle_timeout_ms=500), await stage.producer()
    await copy(consumer, producer)
    async with producer.transaction() as transaction:
        await write_both(transaction, b"last")
        await consumer.close()
        await stage.sleep(1)
    assert await stage.read() == [*values, b"last", b"last"]
    (await stage.admin.delete_groups(["g"])).values_or_raise()
    assert await stage.admin.list_groups() == []


@staged()
async def test_a_new_producer_cannot_commit_past_records_whose_outcome_is_unknown(stage):
    await stage.fill(2)
    consumer, producer = await stage.member(), await stage.producer()
    await anext(consumer)
    transaction = await producer.begin_transaction()
    transaction.commit_offsets(consumer, {})
    successor = await stage.producer()
    with pytest.raises(errors.ProducerFencedError):
        await transaction.commit()
    with pytest.raises(errors.TransactionOutcomeUnknownError, match="positions may be wrong"):
        await successor.begin_transaction(consumer)


@staged()
async def test_a_rebalance_waits_for_claimed_offsets_and_no_longer(stage):
    await stage.fill(1)
    first, producer = await stage.member(idle_timeout_ms=100), await stage.producer()
    assert len([record async for record in first]) == 2
    async with producer.transaction() as transaction:
        transaction.commit_offsets(first)
        second = await stage.member()
        await stage.sleep(1)
        assert second.assignment() == []
    await until(second.assignment, 1, "the second member has its partition")
    assert second.position(*second.assignment()) == 1


@staged()
async def test_a_backlog_of_small_batches_comes_in_few_rounds_that_stop_at_an_unreadable_record(stage):
    producer, rounds = await stage.producer(""), []
    for values in [[b"a", b"b", b"c"]] * 6 + [[b"\xff", b"d"]]:
        await (await producer.send_many("in", values, partition=0))
    consumer = await stage.member(value_serializer=STR, idle_timeout_ms=500)
    await stage.sleep(1)
    for max_records in (2, 9, 9, 9, 9, 9):
        try:
            batches = await consumer.next_batches(max_records=max_records)
            rounds.append("".join(value for batch in batches for value in batch.values))
        except errors.RecordDecodeError as error:
            rounds.append(error.offset)
    assert rounds == ["ab", "cabcabcab", "cabcabc", 18, "d", ""]
    assert consumer.metrics().records_undecodable == 1
    with pytest.raises(ValueError, match="max_records"):
        await consumer.next_batches(max_records=0)


@pytest.mark.parametrize("failing_turns", [{0}, {0, 1, 2}, {1}, {0, 4}])
def test_an_abort_before_the_consumer_was_ever_named_loses_no_input(failing_turns):
    async def story(stage):
        values = await stage.fill(5)
        consumer, producer = await stage.member(idle_timeout_ms=500), await stage.producer()
        turn = 0
        async for record in consumer:
            with suppress(LookupError, errors.TransactionAbortedError):
                async with producer.transaction() as transaction:
                    await transaction.send("out", record.value)
                    if turn in failing_turns:
                        raise LookupError
                    transaction.commit_offsets(consumer)
            turn += 1
        assert await stage.read() == values

    play(story)


@staged()
async def test_an_abort_does_not_concern_records_that_were_read_after_it(stage):
    await stage.fill(1)
    consumer, producer = await stage.member(), await stage.producer()
    await (await producer.begin_transaction()).abort()
    record = await anext(consumer)
    async with producer.transaction() as transaction:
        transaction.commit_offsets(consumer)
    assert await stage.offsets() == {record.partition: 1}


@pytest.mark.parametrize("tries_again", [False, True])
def test_after_an_error_in_beginning_a_program_may_try_again_or_read_on(tries_again):
    async def story(stage):
        values = await stage.fill(3)
        consumer, producer = await stage.member(idle_timeout_ms=500), await stage.producer()
        record = await anext(consumer)
        refusal = patch.object(TransactionSession, "begin", side_effect=errors.TimedOutError("no answer"))
        with refusal, pytest.raises(errors.TimedOutError):
            await producer.begin_transaction(consumer)
        if tries_again:
            async with producer.transaction(consumer) as transaction:
                await transaction.send("out", record.value)
        await copy(consumer, producer)
        assert await stage.read() == values

    play(story)


@staged()
async def test_a_hook_cannot_commit_the_transaction_of_a_program_that_is_failing(stage):
    await stage.fill(3)
    consumer, producer = await stage.consumer(group="g"), await stage.producer()
    await consumer.subscribe("in", on_revoked=lambda _partitions: transaction.commit())
    transaction = await producer.begin_transaction(consumer)
    with pytest.raises(errors.TransactionAbortedError, match="the program failed"):
        async with consumer:
            await anext(consumer)
            raise LookupError
    assert await stage.offsets() == {}


@pytest.mark.parametrize("way", ["member", "outsider", "transaction", "admin"])
def test_the_error_of_a_commit_to_a_deleted_topic_names_the_topic(way):
    """The topic is deleted after the client has looked up its id, which is all that the host receives."""

    async def story(stage):
        await stage.fill(1)
        offsets = {("in", 0): 1}
        consumer = await (stage.member() if way == "member" else stage.consumer(group="g"))
        if way != "member":
            await consumer.assign(list(offsets))
        await anext(consumer)
        producer = await stage.producer()
        with (
            pytest.raises(errors.StreamkeepError, match="topic 'in' was deleted") as raised,
            topics_missing(),
        ):
            if way == "transaction":
                async with producer.transaction() as transaction:
                    transaction.commit_offsets(consumer, offsets)
            elif way == "admin":
                (await stage.admin.alter_group_offsets("g", offsets)).values_or_raise()
            else:
                await consumer.commit(offsets)
        assert not re.search("[0-9a-f]{32}", str(raised.value))

    play(story)


def topics_missing():
    """Make hosts check commits against an image without topics."""
    check = group_offsets._check_offset
    return patch.object(group_offsets, "_check_offset", lambda _image, *rest: check(ClusterImage(), *rest))


@pytest.mark.parametrize(
    ("ends", "keeps_id"),
    [("abort", True), ("close", True), ("dropped", True), ("abort", False), ("close", False)],
)
def test_replacing_the_producer_after_an_abort_loses_no_input(ends, keeps_id):
    async def story(stage):
        values = await stage.fill(5)
        consumer = await stage.member(idle_timeout_ms=500)
        turn = 0
        async for record in consumer:
            producer, turn = await stage.producer("tx" if keeps_id else f"id-{turn}"), turn + 1
            transaction = await producer.begin_transaction()
            await transaction.send("out", record.value)
            if turn not in (1, 4):
                transaction.commit_offsets(consumer)
                with suppress(errors.TransactionAbortedError):
                    await transaction.commit()
            elif ends != "dropped":
                await (transaction.abort() if ends == "abort" else producer.close())
        assert await stage.read() == values

    play(story)


@pytest.mark.parametrize(("abandons", "warnings"), [(True, 1), (False, 0)])
def test_a_transaction_left_open_under_another_id_causes_one_warning(abandons, warnings, caplog):
    async def story(stage):
        await stage.fill(2)
        consumer = await stage.member()
        for number in range(2):
            await anext(consumer)
            producer = await stage.producer(f"id-{number}")
            transaction = await producer.begin_transaction()
            if number or not abandons:
                transaction.commit_offsets(consumer)
                await transaction.commit()

    play(story)
    assert caplog.text.count("has not ended it") == warnings


@pytest.mark.parametrize("reads_first", [False, True])
def test_abandoning_a_linked_producer_for_one_with_another_id_loses_no_input(reads_first):
    async def story(stage):
        values = await stage.fill(5)
        consumer = await stage.member(idle_timeout_ms=500)
        for turn in range(30):
            producer = await stage.producer(f"id-{turn}", transaction_timeout_ms=5_000)
            record = await anext(consumer, None) if reads_first else None
            transaction = await producer.begin_transaction(consumer)
            if (record := record or await anext(consumer, None)) is None:
                await transaction.abort()
                break
            await transaction.send("out", record.value)
            if turn not in (0, 4, 5):
                with suppress(errors.TransactionAbortedError):
                    await transaction.commit()
        await asyncio.sleep(30)  # Simulated time, in which the abandoned transactions expire.
        assert await stage.read() == values

    play(story)


@staged()
async def test_nested_transactions_of_two_producers_can_both_name_the_consumer(stage):
    values = await stage.fill(3)
    consumer = await stage.member(idle_timeout_ms=500)
    outer, inner = await stage.producer("outer"), await stage.producer("inner")
    async for record in consumer:
        async with outer.transaction(consumer) as first, inner.transaction(consumer) as second:
            await first.send("out", record.value)
            await second.send("out", record.value)
    assert await stage.read() == sorted(values * 2)
