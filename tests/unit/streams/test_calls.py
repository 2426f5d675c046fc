"""The retries and the timeout of `map_async`, and the order in which tasks work."""

import asyncio
from collections import Counter
from contextlib import closing
from itertools import count

import pytest

from streamkeep.streams import App, Metrics, ProcessingError
from streamkeep.streams.async_calls import AsyncCalls
from streamkeep.streams.engine.calls import CallPolicy, Calls
from streamkeep.streams.engine.context import Write
from streamkeep.streams.runtime.turns import Turns


@pytest.mark.parametrize("hangs", [False, True])
def test_the_error_policy_applies_only_after_the_last_retry(hangs):
    attempts = Counter()

    async def call(failures):
        attempts[failures] += 1
        if attempts[failures] <= failures:
            await asyncio.sleep(3_600 * hangs)
            raise ConnectionError
        return failures

    app = App("a", errors="skip")
    app.stream("in", value=int).map_async(call, retries=2, timeout="1ms").to("out")
    with app.test() as test:
        for failures in (2, 3, 0):
            test.send("in", failures)
        assert test.read("out") == [(None, 2), (None, 0)]
        assert (attempts, test.metrics.retried, test.metrics.failed) == ({2: 3, 3: 3, 0: 1}, 4, 1)


def test_a_timeout_says_how_long_it_was():
    app = App("a")
    app.stream("in", value=int).map_async(asyncio.sleep, timeout="1ms")
    with app.test() as test, pytest.raises(ProcessingError, match="the call took longer than 1ms"):
        test.send("in", 3_600)


@pytest.mark.parametrize("option", [{"retries": -1}, {"retries": 1.5}, {"timeout": 5}, {"timeout": "0s"}])
def test_an_invalid_option_is_refused(option):
    with pytest.raises(ValueError, match=next(iter(option))):
        App("a").stream("in").map_async(asyncio.sleep, **option)


def test_a_repartition_topic_is_drained_before_more_input_is_read():
    app, order = App("a"), []
    app.stream("in", value=str).peek(order.append).key_by(str).count().changes().for_each(order.append)
    with app.test() as test:
        run = test._run
        (sender,) = (task for task in run.tasks.values() if task.sources)
        for _ in range(4):
            sender.step()
            run.commit(sender)
            run.write(Write("in", None, [b"x"]))
        turns = Turns(run.environment.caller, count(step=0.0001).__next__)
        turns.set_tasks(run.tasks.values())
        assert not turns.run(1)
        assert order == ["x", "x", "x", 1, 2, 3, "x"]


@pytest.mark.parametrize(("timeout_ms", "own_timeout_s"), [(60_000, None), (None, 60)])
def test_a_call_does_not_time_out_while_another_function_blocks_it(monkeypatch, timeout_ms, own_timeout_s):
    now_s, answer = 0, asyncio.Event()
    monkeypatch.setattr(asyncio.BaseEventLoop, "time", lambda _loop: now_s)

    async def call(event):
        async with asyncio.timeout(own_timeout_s):
            return await event.wait()

    calls = Calls(CallPolicy(call, 2, timeout_ms=timeout_ms), [answer, asyncio.Event()])
    with closing(AsyncCalls(Metrics())) as caller:
        caller.start(calls)
        for turn in range(1_000):
            caller.wait(0)
            now_s += 3_600
            if turn == 3:
                answer.set()
    assert calls.results == [True, None] and isinstance(calls.errors[1], TimeoutError)
