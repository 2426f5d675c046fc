"""A dead letter shows where its job failed, unless that would cost it anything else."""

import logging

import pytest

from streamkeep import Reject, Retry
from streamkeep_common.limits import MAX_HEADERS_PER_RECORD
from tests.simulated.queues.world import on_cluster


def charge(depth, message):
    card = "-".join(["4111"] * 4)
    if depth:
        return relay(depth - 1, message)
    raise KeyError(message or len(card))


def relay(depth, message):
    return charge(depth, message)


async def bury(world, count=1, depth=0, message="", **options):
    """Fail the queue's jobs until its topic has `count` letters, and return the last."""

    async def handler(job):
        charge(depth, message)

    async with world.working(handler, max_failures=1, **options):
        await world.described(lambda info: info.redrive_offset + info.dead == count and info.dead)
    return (await world.read("q.dead"))[-1]


@pytest.mark.parametrize(("depth", "message"), [(0, ""), (200, ""), (0, "long " * 5_000)], ids=range(3))
def test_a_letter_has_the_end_of_the_traceback_without_locals(depth, message):
    async def story(world):
        await world.send([b"job"])
        text = dict((await bury(world, depth=depth, message=message)).headers)["error.traceback"].decode()
        assert "raise KeyError(message" in text and text.splitlines()[-1].startswith("KeyError: ")
        assert len(text) <= 4_000 and "4111" not in text and "handlers.py" not in text

    on_cluster(story)


def test_a_letter_that_fails_again_has_only_the_new_traceback_or_none_if_they_are_off():
    async def story(world):
        await world.send([b"job"])
        await bury(world)
        for count, tracebacks in ((2, True), (3, False)):
            await world.admin.redrive_queue("q")
            letter = await bury(world, count, tracebacks=tracebacks)
            assert [name for name, _ in letter.headers].count("error.traceback") == tracebacks

    on_cluster(story)


@pytest.mark.parametrize(("size", "header_count"), [(14_000, 0), (1, MAX_HEADERS_PER_RECORD - 10)])
def test_the_traceback_is_omitted_before_anything_is_truncated(size, header_count):
    async def story(world):
        limit = {} if header_count else {"max_batch_bytes": 16_384}
        await world.admin.create_topic("q.dead", partitions=1, settings=limit)
        value = world.client.rng.randbytes(size)
        await world.send([value], headers=[[("h", b"")] * header_count])
        letter = await bury(world, depth=200)
        assert letter.value == value
        assert not {"error.traceback", "error.truncated"} & dict(letter.headers).keys()

    on_cluster(story)


def test_an_exception_that_cannot_be_formatted_still_gets_its_letter(monkeypatch):
    class FieldsError(Exception):
        def __getattr__(self, name):
            return {}[name]

    async def story(world):
        async def handler(job):
            raise FieldsError

        await world.send([b"job"])
        async with world.working(handler, max_failures=1):
            await world.described(lambda info: info.dead)

    monkeypatch.setattr(logging.getLogger("streamkeep.queues.member"), "disabled", True)
    on_cluster(story)


def test_a_retry_without_a_reason_has_the_message_of_its_cause():
    async def story(world):
        async def handler(job):
            raise Retry from OSError("no route")

        await world.send([b"job"])
        async with world.working(handler, max_failures=1):
            await world.described(lambda info: info.dead)
        assert dict((await world.read("q.dead"))[0].headers)["error.message"] == b"OSError: no route"

    on_cluster(story)


def test_the_log_has_the_message_of_a_caught_error_and_the_letter_does_not(caplog):
    secret = "key-" + "4111"

    async def story(world):
        async def handler(job):
            try:
                charge(0, secret)
            except KeyError:
                raise Reject("declined")  # noqa: B904

        await world.send([b"job"])
        async with world.working(handler):
            await world.described(lambda info: info.dead)
        assert not any(secret.encode() in value for _, value in (await world.read("q.dead"))[0].headers)

    on_cluster(story)
    assert secret in caplog.text
