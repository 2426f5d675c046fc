"""A dead letter's traceback has the handler's own frames, and nothing that a caught error says."""

import asyncio
import concurrent.futures.process

import pytest

from streamkeep import Reject
from streamkeep.queues.processes.messages import Report
from streamkeep.queues.results import deciding_error
from streamkeep.queues.tracebacks import follows_another, traceback_of

SECRET = "key-4111"


def raised(function, *arguments):
    try:
        function(*arguments)
    except Exception as error:
        return error
    raise AssertionError


def provider(kind=OSError):
    error = kind(SECRET)
    error.add_note(SECRET)
    raise error


def as_context():
    try:
        provider()
    except OSError:
        raise Reject("declined")  # noqa: B904


def as_cause():
    raise Reject("declined") from raised(provider, SyntaxError)


def from_group():
    raise Reject("declined") from ExceptionGroup(SECRET, [raised(provider), raised(provider)])


def in_group():
    raise ExceptionGroup("both", [raised(as_context), raised(as_cause)])


def in_circle():
    first, last = raised(provider), Reject("declined")
    first.__cause__ = last
    raise last from first


def from_pool():
    sent = concurrent.futures.process._ExceptionWithTraceback(
        error := raised(as_context), error.__traceback__
    )
    raise concurrent.futures.process._rebuild_exc(Reject("declined"), sent.tb)


@pytest.mark.parametrize("handler", [as_context, as_cause, from_group, in_group, in_circle, from_pool])
def test_a_caught_error_shows_its_frames_and_leaves_its_text_to_the_log(handler):
    error = raised(handler)
    of_child = Report.of(error).error()
    for text in (traceback_of(error), traceback_of(of_child)):
        assert SECRET not in text and "in provider" in text and "Reject: declined" in text
    assert follows_another(of_child) and SECRET in of_child.__notes__[0]


def test_a_rejection_that_follows_no_error_needs_no_traceback_in_the_log():
    error = raised(provider, Reject)
    assert not follows_another(error) and not follows_another(Report.of(error).error())


def calls(file, count, last):
    """Return a function that calls `last` through `count` frames of a file."""
    for number in range(count):
        names = {"last": last}
        exec(compile(f"def call_{number}(): last()", file, "exec"), names)
        last = names[f"call_{number}"]
    return last


@pytest.mark.parametrize("home", ["/srv", "/venv/site-packages"])
@pytest.mark.parametrize("chained", [0, 1, 100])
def test_the_frames_of_libraries_do_not_displace_those_of_the_handler(home, chained):
    def fail():
        error = KeyError("long " * 1_000)
        for _ in range(chained):
            cause, error.__cause__ = (
                error.__cause__,
                raised(calls("/venv/site-packages/db/x.py", 50, provider)),
            )
            error.__cause__.__cause__ = cause
        raise error

    task = calls(f"{home}/shop/tasks.py", 2, calls("/venv/site-packages/orm/query.py", 100, fail))
    text = traceback_of(raised(calls("/venv/site-packages/decorators/wrap.py", 100, task)))
    assert len(text) <= 4_000 and text.splitlines()[-1].startswith("KeyError: 'long")
    assert text.count("shop/tasks.py") == 2 and "  ...\n" in text


async def test_the_only_error_of_a_group_keeps_the_frames_of_the_handler():
    async def handler():
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.sleep("never"))

    with pytest.raises(ExceptionGroup) as caught:
        await handler()
    text = traceback_of(deciding_error(caught.value))
    assert "in handler" in text and text.splitlines()[-1].startswith("TypeError")
