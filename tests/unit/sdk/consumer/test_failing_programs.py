"""What is committed when a program fails, and what a program that recovers may still decide for itself.

tests/simulator/programs checks that nothing is lost. These tests fix the exact offsets, and cover threads.
"""

import asyncio
import threading
from contextlib import suppress
from itertools import islice

import pytest

from streamkeep import blocking
from streamkeep.blocking.portal import PORTAL
from streamkeep.errors import NotEnoughReplicasError, OffsetOutOfRangeError, RecordDecodeError
from tests.unit.sdk.blocking.test_groups import FakeInProcess, until
from tests.unit.sdk.blocking.world import cluster
from tests.unit.sdk.members import member
from tests.unit.sdk.numbered_records import produce, read
from tests.unit.sdk.world import in_world

__all__ = ["cluster"]


class FailsOnThree:
    name = "a number other than 3"

    def decode(self, data):
        if data.endswith(b"3"):
            raise ValueError("it is 3")
        return data


def committed_after(program, **options):
    """The group's offset after `program(consumer, world)` has run on ten records, with a committing hook."""

    async def story(world):
        (partition,) = world.cluster.create_topic("t")
        async with world.client() as client:
            await produce(client, "t", 10)
            with suppress(LookupError):
                async with member(client, **options) as consumer:
                    await consumer.subscribe("t", on_revoked=lambda _partitions: consumer.commit())
                    await program(consumer, world)
        committed = world.cluster.groups.group("g").offsets.get((partition.topic_id, 0))
        return None if committed is None else committed.offset

    return in_world(story)


def test_a_program_that_ends_normally_commits_its_last_record():
    assert committed_after(lambda consumer, _world: read(consumer, 4)) == 4


def test_a_failure_while_waiting_for_records_leaves_nothing_out():
    async def program(consumer, _world):
        with suppress(TimeoutError):
            async with asyncio.timeout(5):
                await read(consumer, 11)
        raise LookupError

    assert committed_after(program) == 10


def test_a_failure_does_not_take_back_a_commit():
    async def program(consumer, _world):
        await read(consumer, 4)
        await consumer.commit()
        raise LookupError

    assert committed_after(program) == 4


def test_a_failed_commit_can_be_repeated_in_its_exception_handler():
    async def program(consumer, world):
        await read(consumer, 4)
        world.cluster.groups.commit_errors.append(NotEnoughReplicasError("one is in sync"))
        try:
            await consumer.commit()
        except NotEnoughReplicasError:
            await consumer.commit()
            raise LookupError from None

    assert committed_after(program) == 4


def test_a_swallowed_cancellation_leaves_out_the_last_record():
    async def program(consumer, _world):
        await read(consumer, 4)
        asyncio.current_task().cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(1)

    assert committed_after(program) == 3


@pytest.mark.parametrize("commits", [False, True])
def test_a_timeout_that_is_caught_outside_the_loop_leaves_out_the_last_record(commits):
    async def program(consumer, _world):
        with suppress(TimeoutError):
            async with asyncio.timeout(5):
                async for record in consumer:
                    await asyncio.sleep(10 if record.offset == 3 else 0)
        if commits:
            await consumer.commit()

    assert committed_after(program) == 3


def test_a_loop_that_reads_to_its_end_commits_everything():
    async def program(consumer, _world):
        async for _record in consumer.records(until={("t", 0): 6}):
            pass

    assert committed_after(program) == 6


def test_a_loop_that_runs_inside_an_exception_handler_is_not_failing():
    async def program(consumer, _world):
        try:
            raise OSError
        except OSError:
            await read(consumer, 4)
            await consumer.commit()
            assert (await consumer.committed())["t", 0].offset == 4

    assert committed_after(program) == 4


def test_a_commit_in_an_exception_handler_is_completed_when_the_program_reads_on():
    async def program(consumer, world):
        await read(consumer, 4)
        try:
            raise OSError
        except OSError:
            await consumer.commit()
        assert (await consumer.committed())["t", 0].offset == 3
        assert await read(consumer, 1) == [b"00004"]
        await world.sleep(1)
        assert (await consumer.committed())["t", 0].offset == 4

    assert committed_after(program) == 5


@pytest.mark.parametrize(
    ("decide", "offset"),
    [
        pytest.param(lambda consumer: consumer.committed(), 3, id="nothing"),
        pytest.param(lambda consumer: consumer.commit(), 3, id="commit"),
        pytest.param(lambda consumer: consumer.commit({("t", 0): 4}), 4, id="commit offsets"),
        pytest.param(lambda consumer: consumer.seek(("t", 0), 4), 4, id="seek"),
        pytest.param(lambda consumer: read(consumer, 2), 6, id="read on"),
    ],
)
def test_an_undecodable_record_is_skipped_only_if_the_program_decides_so(decide, offset):
    async def program(consumer, _world):
        try:
            await read(consumer, 10)
        except RecordDecodeError:
            await decide(consumer)

    assert committed_after(program, value_serializer=FailsOnThree()) == offset


def test_a_group_that_refuses_to_start_commits_no_offset():
    async def program(consumer, _world):
        with pytest.raises(OffsetOutOfRangeError):
            await anext(consumer)

    assert committed_after(program, start="error", commit_interval_ms=10) is None


# --- threads ---

READS = {
    "records": lambda consumer: ([record.offset] for record in consumer),
    "batches": lambda consumer: (batch.offsets for batch in consumer.batches()),
    "records until": lambda consumer: ([record.offset] for record in consumer.records(until={("t", 0): 9})),
    "batches until": lambda consumer: (batch.offsets for batch in consumer.batches(until={("t", 0): 9})),
    "next_batches": lambda consumer: iter(lambda: consumer.next_batches(max_records=3)[0].offsets, None),
}


@pytest.fixture
def world():
    """Nine records in batches of three."""
    world = FakeInProcess()
    world.cluster.create_topic("t")
    with blocking.Producer(world.bootstrap) as producer:
        for first in (0, 3, 6):
            producer.send_many("t", [b"%d" % number for number in range(first, first + 3)]).result()
    return world


def subscribed(world, **options):
    consumer = blocking.Consumer(world.bootstrap, group="g", **options)
    consumer.subscribe("t", on_revoked=lambda _partitions: consumer.commit())
    return consumer


def fail_on_record_four(consumer, reads, error):
    for offsets in READS[reads](consumer):
        if 4 in offsets:
            raise error


@pytest.mark.parametrize("reads", READS)
@pytest.mark.parametrize("error", [LookupError, KeyboardInterrupt, SystemExit])
@pytest.mark.parametrize("closes", ["with", "finally", "commit in finally"])
def test_a_failing_thread_commits_exactly_what_it_has_processed(world, reads, error, closes):
    consumer = subscribed(world)
    with pytest.raises(error), consumer:
        try:
            fail_on_record_four(consumer, reads, error)
        finally:
            if closes == "finally":
                consumer.close()
            elif closes == "commit in finally":
                consumer.commit()
    assert world.offsets() == {0: 4 if reads.startswith("records") else 3}


LOOPS = {
    "records": lambda consumer: consumer,
    "batches": lambda consumer: consumer.batches(),
    "records until": lambda consumer: consumer.records(until={("t", 0): 9}),
    "batches until": lambda consumer: consumer.batches(until={("t", 0): 9}),
}


def offsets_of(item):
    return item.offsets if hasattr(item, "offsets") else [item.offset]


@pytest.mark.parametrize("reads", LOOPS)
def test_a_thread_that_breaks_out_of_its_loop_commits_its_last_records(world, reads):
    with subscribed(world) as consumer:
        for item in LOOPS[reads](consumer):
            if 4 in offsets_of(item):
                break
    assert world.offsets() == {0: offsets_of(item)[-1] + 1}


@pytest.mark.parametrize("reads", READS)
def test_a_thread_that_reads_to_the_end_commits_everything(world, reads):
    with subscribed(world, idle_timeout_ms=100) as consumer, suppress(IndexError):
        list(READS[reads](consumer))
    assert world.offsets() == {0: 9}


@pytest.mark.parametrize("reads", READS)
@pytest.mark.parametrize("commits_in_handler", [False, True])
def test_an_exception_that_is_caught_before_the_close_loses_no_record(world, reads, commits_in_handler):
    consumer = subscribed(world)
    try:
        fail_on_record_four(consumer, reads, KeyboardInterrupt)
    except KeyboardInterrupt:
        if commits_in_handler:
            consumer.commit()
    finally:
        consumer.close()
    assert world.offsets() == {0: 4 if reads.startswith("records") else 3}


@pytest.mark.parametrize("reads", LOOPS)
def test_a_commit_after_an_exception_has_ended_the_loop_leaves_out_the_last_records(world, reads):
    with subscribed(world) as consumer:
        with suppress(LookupError):
            for item in LOOPS[reads](consumer):
                if 4 in offsets_of(item):
                    raise LookupError
        consumer.commit()
    assert world.offsets() == {0: offsets_of(item)[0]}


def test_an_earlier_break_says_nothing_about_later_records(world):
    with subscribed(world) as consumer:
        for _record in consumer:
            break
        next(consumer)
    assert world.offsets() == {0: 1}


def test_a_commit_after_taking_some_records_covers_them_all(world):
    with subscribed(world) as consumer:
        list(islice(consumer, 4))
        consumer.commit()
    assert world.offsets() == {0: 4}


@pytest.mark.parametrize("reads", READS)
@pytest.mark.parametrize("interval_ms", [None, 5_000])
def test_a_thread_does_not_commit_an_undecodable_record(world, reads, interval_ms):
    consumer = subscribed(world, value_serializer=FailsOnThree(), commit_interval_ms=interval_ms)
    with consumer, pytest.raises(RecordDecodeError):
        list(READS[reads](consumer))
    assert world.offsets() == {0: 3}


def test_pausing_does_not_make_the_current_record_count_as_processed(world):
    with pytest.raises(LookupError), subscribed(world, commit_interval_ms=5_000) as consumer:
        next(consumer), next(consumer)
        consumer.pause(("t", 0))
        raise LookupError
    assert world.offsets() == {0: 1}


def test_closing_from_another_thread_leaves_out_the_record_that_the_reader_has(world):
    with subscribed(world) as consumer:
        reader = threading.Thread(target=lambda: (next(consumer), next(consumer)))
        reader.start()
        reader.join()
    assert world.offsets() == {0: 1}


def test_a_decode_error_that_ctrl_c_kept_from_the_thread_is_raised_later(world):
    with subscribed(world, value_serializer=FailsOnThree()) as consumer:
        next(consumer.batches())
        consumer._wait()  # Ctrl-C strikes just as the wait ends.
        consumer.commit()
        assert world.offsets() == {0: 3}
        with pytest.raises(RecordDecodeError):
            next(consumer)


def test_a_hook_that_raises_does_not_keep_the_consumer_in_its_group(world):
    consumer = blocking.Consumer(world.bootstrap, group="g")
    consumer.subscribe("t", on_revoked=lambda _partitions: 1 / 0)
    next(consumer)
    with pytest.raises(ZeroDivisionError):
        consumer.close()
    until(lambda: not world.cluster.groups.group("g").members)


@pytest.mark.parametrize("has_begun", [False, True])
def test_ctrl_c_while_a_transaction_begins_rewinds_the_consumer(cluster, monkeypatch, has_begun):
    topic = cluster.topic(partitions=1)
    with (
        blocking.Producer(cluster.bootstrap, transactional_id=topic) as producer,
        blocking.Consumer(cluster.bootstrap, group=topic) as consumer,
    ):
        with producer.transaction() as transaction:
            transaction.send_many(topic, [b"first", b"second"])
        consumer.subscribe(topic)
        next(consumer)

        def interrupt(work):
            monkeypatch.undo()
            if has_begun:
                PORTAL.call(work)
            raise KeyboardInterrupt

        monkeypatch.setattr(PORTAL, "call", interrupt)
        with pytest.raises(KeyboardInterrupt):
            producer.begin_transaction(consumer)
        assert next(consumer).value == b"first"
        producer.begin_transaction(consumer).commit()
        assert consumer.committed()[topic, 0].offset == 1


@pytest.mark.parametrize(("commits_itself", "offset", "warnings"), [(False, 3, 1), (True, 4, 0)])
def test_a_loop_that_can_catch_exceptions_must_commit_its_last_record(
    commits_itself, offset, warnings, caplog
):
    async def program(consumer, _world):
        async for record in consumer:
            with suppress(ConnectionError):
                await asyncio.sleep(0)
            if record.offset == 3:
                break
        if commits_itself:
            await consumer.commit()

    assert committed_after(program) == offset
    assert caplog.text.count("call commit()") == warnings


def test_a_commit_after_a_wrapped_loop_covers_every_record(world):
    with blocking.Consumer(world.bootstrap, group="g") as consumer:
        consumer.subscribe("t")
        for count, _record in enumerate(consumer):
            with suppress(ConnectionError):
                if count == 3:
                    break
        consumer.commit()
    assert world.offsets() == {0: 4}
