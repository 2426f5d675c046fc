"""The event loop on which `map_async` runs the user's coroutines, in the processing thread."""

from __future__ import annotations

import asyncio
from collections import defaultdict, deque
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import Any

from streamkeep.streams.engine.calls import CallPolicy, Calls
from streamkeep.streams.metrics import Metrics
from streamkeep.streams.times import duration_text
from streamkeep_common.frozen_clocks import keep_ticking
from streamkeep_common.retry import RetryPolicy
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.tasks import AutoResetEvent, start_task

_BACKOFF = RetryPolicy(first_wait_ms=100, max_wait_ms=10_000)
_CLEAN_UP_S = 1.0
"""How long cancelled calls may take to end."""
_MAX_PAUSE_S = 0.1


@dataclass(slots=True)
class _Lane:
    """The batches that share a limit and have calls left to begin, and the asyncio tasks that make them."""

    queue: deque[Calls] = field(default_factory=deque)
    callers: dict[asyncio.Task[None], Calls | None] = field(default_factory=dict)


class _LoopTime:
    """The time of an event loop that stands still while other functions run. It skips most of a long pause,
    or calls would time out although their answers have arrived, also by the timeouts of their own libraries.
    """

    def __init__(self) -> None:
        self._skipped_s = 0.0
        self._paused_s: float | None = None

    def new_loop(self) -> asyncio.AbstractEventLoop:
        loop = keep_ticking(asyncio.new_event_loop())
        if isinstance(loop, asyncio.BaseEventLoop):  # The timers of uvloop do not ask `time`.
            real_s = loop.time
            loop.time = lambda: real_s() - self._skipped_s  # type: ignore[method-assign]
        return loop

    def pause(self, now_s: float) -> None:
        self._paused_s = now_s

    def resume(self, now_s: float) -> None:
        if self._paused_s is not None:
            self._skipped_s += max(0, now_s - self._paused_s - _MAX_PAUSE_S)
        self._paused_s = None


class AsyncCalls:
    """The `Caller` of one process. Its event loop is created for the first call, and runs only during `wait`.

    `rng` varies the delay before a retry. Without it, as in the test driver, there is no delay.
    """

    def __init__(self, metrics: Metrics, rng: Random | None = None) -> None:
        self._metrics = metrics
        self._rng = rng
        self._time = _LoopTime()
        self._runner = asyncio.Runner(loop_factory=self._time.new_loop)
        self._lanes: defaultdict[CallPolicy | None, _Lane] = defaultdict(_Lane)
        self._news = AutoResetEvent()
        self._escaped: BaseException | None = None
        self._has_abandoned = False

    def start(self, calls: Calls) -> None:
        self._lane(calls.policy).queue.append(calls)

    def cancel(self, calls: Calls) -> None:
        lane = self._lane(calls.policy)
        with suppress(ValueError):
            lane.queue.remove(calls)
        for task in [task for task, current in lane.callers.items() if current is calls]:
            del lane.callers[task]
            task.cancel()
            self._has_abandoned = True

    def queued(self, policy: CallPolicy) -> int:
        return sum(len(each.values) - each.started for each in self._lane(policy).queue)

    def wait(self, timeout_s: float | None) -> None:
        now_s = self._runner.get_loop().time
        self._time.resume(now_s())
        self._runner.run(self._wait(timeout_s))
        if any(lane.callers for lane in self._lanes.values()):
            self._time.pause(now_s())
        escaped, self._escaped = self._escaped, None
        if escaped is not None:
            raise escaped

    def close(self) -> None:
        if not self._has_abandoned:
            self._runner.close()
            return
        # The runner would wait forever for a call that ignores its cancellation or hangs in a thread.
        loop = self._runner.get_loop()
        tasks = asyncio.all_tasks(loop)
        for task in (each for each in tasks if not each.cancelling()):
            task.cancel()
        if tasks:
            loop.run_until_complete(asyncio.wait(tasks, timeout=_CLEAN_UP_S))
        loop.close()

    def _lane(self, policy: CallPolicy) -> _Lane:
        """Steps with `concurrency=1` take turns, since they may share a connection that allows no more."""
        return self._lanes[policy if policy.concurrency > 1 else None]

    async def _wait(self, timeout_s: float | None) -> None:
        for lane in (each for each in self._lanes.values() if each.queue):
            policy = lane.queue[0].policy
            for _ in range(min(policy.concurrency - len(lane.callers), self.queued(policy))):
                lane.callers[start_task(self._serve(lane))] = None
        await asyncio.sleep(0)
        await self._news.wait(timeout_s)

    async def _serve(self, lane: _Lane) -> None:
        """Make one queued call after another."""
        task = asyncio.current_task()
        assert task is not None
        try:
            while lane.queue and task in lane.callers:
                calls = lane.callers[task] = lane.queue[0]
                index, calls.started = calls.started, calls.started + 1
                if calls.started == len(calls.values):
                    lane.queue.popleft()
                    self._news.set()
                try:
                    calls.results[index] = await self._call(calls.policy, calls.values[index], task)
                except Exception as error:
                    calls.results[index], calls.errors[index] = None, error
                calls.unfinished -= 1
                if not calls.unfinished or calls.errors:
                    self._news.set()
        except BaseException as error:  # Such as SystemExit. `wait` raises it.
            if task in lane.callers:
                self._escaped = error
                self._news.set()
        finally:
            lane.callers.pop(task, None)

    async def _call(self, policy: CallPolicy, value: Any, task: asyncio.Task[None]) -> Any:
        for failures in range(policy.retries):
            try:
                return await self._attempt(policy, value, task)
            except Exception:
                if task not in self._lane(policy).callers:
                    raise
            self._metrics.retried += 1
            await RealClock().sleep(0 if self._rng is None else _BACKOFF.wait_s(failures, self._rng))
        return await self._attempt(policy, value, task)

    async def _attempt(self, policy: CallPolicy, value: Any, task: asyncio.Task[None]) -> Any:
        timeout = None
        try:
            if policy.timeout_ms is None:
                return await policy.function(value)
            async with asyncio.timeout(policy.timeout_ms / 1_000) as timeout:
                return await policy.function(value)
        except TimeoutError as error:
            if policy.timeout_ms is None or timeout is None or not timeout.expired():
                raise
            self._has_abandoned = True
            raise TimeoutError(f"the call took longer than {duration_text(policy.timeout_ms)}") from error
        except asyncio.CancelledError:
            if task.cancelling():
                raise
            raise RuntimeError("the map_async function awaited something that was cancelled") from None
