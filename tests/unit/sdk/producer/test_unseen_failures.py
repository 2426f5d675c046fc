"""`flush`, `close` and `async with` raise the failures that nobody has seen, once."""

import asyncio
import gc
import sys
from contextlib import suppress

import pytest

from streamkeep import Producer, ProducerInterceptor
from streamkeep.errors import InvalidTimestampError, MissingKeyError
from streamkeep.producer.unseen import FailedRecords
from tests.unit.sdk.world import in_world


def with_producer(story, **options):
    """Topic t refuses records without a key."""

    async def run(world):
        world.cluster.create_topic("t")
        world.cluster.refuses_missing_keys = True
        async with world.client() as client:
            producer = Producer(client, **options)
            await producer.start()
            await story(producer, world)
            await producer.close()

    in_world(run)


@pytest.mark.parametrize("method", ["flush", "close"])
def test_unseen_failures_are_raised_once_and_counted(method):
    async def story(producer, world):
        world.cluster.refused_times_ms = {9_000_000}
        for number in range(10):
            await producer.send("t", b"v", key=b"k" if number % 5 else None)
        await producer.send("t", b"v", key=b"k", timestamp_ms=9_000_000)
        with pytest.raises((MissingKeyError, InvalidTimestampError)) as raised:
            await getattr(producer, method)()
        assert "2 records for topic 't' failed: a record has no key" in str(raised.value)
        assert "1 record for topic 't' failed: timestamp" in str(raised.value)
        await getattr(producer, method)()

    with_producer(story)


def test_failures_that_the_program_has_got_are_not_raised_again():
    async def story(producer, world):
        with pytest.raises(MissingKeyError):
            await producer.send_and_wait("t", b"v")
        with pytest.raises(MissingKeyError):
            await (await producer.send_many("t", [b"v"] * 5))
        one, many = await producer.send("t", b"v"), await producer.send_many("t", [b"v"] * 5)
        await world.until(many.done)
        assert one.exception() and one.exception() and len(many.failures()) == 5
        await producer.flush()

    with_producer(story)


def test_seeing_one_record_of_a_batch_leaves_its_others_unseen():
    async def story(producer, _world):
        forgotten = await producer.send("t", b"v")
        with pytest.raises(MissingKeyError):
            await producer.send_and_wait("t", b"v")
        assert forgotten.done() and "MissingKeyError" in repr(forgotten)
        with pytest.raises(MissingKeyError, match=r"^1 record "):
            await producer.flush()

    with_producer(story, interceptors=[ProducerInterceptor()])


def test_a_flush_leaves_a_failure_to_the_task_that_awaits_it():
    async def story(producer, _world):
        delivery = await producer.send("t", b"v")
        flushed, awaited = await asyncio.gather(producer.flush(), delivery, return_exceptions=True)
        assert flushed is None and isinstance(awaited, MissingKeyError)

    with_producer(story)


@pytest.mark.parametrize(
    ("error", "raised"),
    [
        (None, MissingKeyError),
        (KeyError(), KeyError),
        (SystemExit(3), SystemExit),
        (SystemExit(0), MissingKeyError),
        (GeneratorExit(), MissingKeyError),
    ],
)
@pytest.mark.parametrize("form", ["with", "close", "flush"])
def test_flushing_or_closing_hides_no_other_failure(form, error, raised):
    async def story(producer, _world):
        async def work():
            await producer.send("t", b"v")
            if error is not None:
                raise error

        with pytest.raises(raised, match="1 record for topic 't' failed"):  # in its message or its notes
            if form == "with":
                async with producer:
                    await work()
            else:
                try:
                    await work()
                finally:
                    await getattr(producer, form)()
        with suppress(MissingKeyError):
            await producer.close()

    with_producer(story)


@pytest.mark.parametrize("method", ["flush", "close"])
def test_an_except_block_does_not_go_on_after_a_failure(method):
    async def story(producer, _world):
        with pytest.raises(KeyError, match="1 record for topic 't' failed"):
            try:
                raise KeyError
            except KeyError:
                await producer.send("t", b"v", key=b"k")
                await producer.flush()
                await producer.send("t", b"v")
                await getattr(producer, method)()
                pytest.fail("the program would now commit its input")
        # Whoever has caught the KeyError need not have read its note.
        with pytest.raises(MissingKeyError):
            await getattr(producer, method)()

    with_producer(story)


def test_a_producer_that_lives_within_an_except_block_raises():
    async def story(outer, _world):
        try:
            raise KeyError
        except KeyError:
            assert sys.exception() is not None
            producer = Producer(outer._client)
            await producer.start()
            await producer.send("t", b"v")
            with pytest.raises(MissingKeyError):
                await producer.close()

    with_producer(story)


def test_failures_that_nobody_asks_for_are_counted_but_not_kept():
    async def story(producer, world):
        for _ in range(200):
            await world.until((await producer.send("t", b"v")).done)
        gc.collect()
        assert sum(isinstance(each, FailedRecords) for each in gc.get_objects()) < 20
        with pytest.raises(MissingKeyError, match=r"^200 records "):
            await producer.flush()

    with_producer(story)
