"""Helpers for running connectors in tests. Each takes a connector's definition as a dict with the content of
its TOML file.
"""

from __future__ import annotations

import asyncio
import gc
import types
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from streamkeep._cluster.client import Client
from streamkeep.connect.control.log import open_control
from streamkeep.connect.control.operations import change
from streamkeep.connect.control.state import Status
from streamkeep.connect.settings.definition import parse_definition
from streamkeep.connect.tasks.runtime import Job, Runtime, Spawn, stop_tasks
from streamkeep.connect.tasks.task import Task
from streamkeep.connect.workers.standalone import check_runtime, clean_up, register_standalone
from streamkeep_common.tasks import start_task

__all__ = ["Run", "Status", "check", "delete", "kill_at_every_await", "run_once", "running"]

_UNWIND_S = 0.05


class Run:
    """A handle to a connector that `running` has started in the background."""

    def __init__(self, client: Client, task: Task) -> None:
        self._clock = client.clock
        self._task = task

    @property
    def statuses(self) -> list[Status]:
        """Return the current statuses: one for a sink, or one for each independently read part of a
        source."""
        return self._task.statuses()

    async def wait_for(self, state: str, *, timeout_s: float = 30) -> Status:
        """Wait until one of the connector's statuses has the given state, and return that status. Raises
        AssertionError on timeout, or as soon as the connector has failed permanently.
        """
        deadline_s = self._clock.monotonic() + timeout_s
        while not (found := [each for each in self.statuses if each.state == state]):
            if self._clock.monotonic() > deadline_s or all(each.state == "refused" for each in self.statuses):
                raise AssertionError(f"the connector is not {state}: {self.statuses}")
            await self._clock.sleep(0.01)
        return found[0]


async def run_once(bootstrap: str, definition: Mapping[str, object]) -> list[Status]:
    """Run the connector until it has processed all available input, and return its statuses. The first
    failure is raised, not retried."""
    async with Client(bootstrap) as client:
        task = await _task(client, definition, once=True)
        await task.run_or_raise()
        return task.statuses()


@asynccontextmanager
async def running(bootstrap: str, definition: Mapping[str, object]) -> AsyncIterator[Run]:
    """Run the connector in the background, with retries, until the `async with` block ends."""
    async with Client(bootstrap) as client:
        task = await _task(client, definition, once=False)
        background = start_task(task.run())
        try:
            yield Run(client, task)
        finally:
            await stop_tasks(background)


async def check(bootstrap: str, definition: Mapping[str, object]) -> None:
    """Validate the connector's settings and call its `check` method, as `streamctl connect check` does."""
    async with Client(bootstrap) as client, open_control(client) as log:
        runtime = check_runtime(log, parse_definition(definition))
        await runtime.factory().create(runtime.context()).check()


async def delete(bootstrap: str, definition: Mapping[str, object]) -> None:
    """Call the connector's `delete` and remove its offsets, if it has ever run."""
    parsed = parse_definition(definition)
    async with Client(bootstrap) as client, open_control(client) as log:
        if entry := log.state.entry(parsed.name):
            await clean_up(log, await change(log, entry, "deleting"), parsed)


async def kill_at_every_await(
    bootstrap: str, scenario: Callable[[], AbstractAsyncContextManager[Mapping[str, object]]]
) -> int:
    """Test a connector's crash recovery by killing its task at each `await` in turn. Return the number of
    kills.

    The test runs in rounds. Each round kills the task just as it resumes from the first `await` that no
    earlier round has tested, and then runs the connector to completion. The test ends when no untested
    `await` is left. An `await` is identified by its call stack and by how often the round has reached it, so
    none is skipped if timing differs between rounds.

    `scenario` returns an async context manager, which is entered once per round. It must prepare fresh input,
    yield a connector definition with a fresh name, and then assert the outcome.

    A killed task loses its connection first, so it can neither commit, abort nor leave its group. It is then
    cancelled to free its resources: unlike after SIGKILL, the connector's `finally` blocks run.
    """
    killed_at: set[_Wait] = set()
    async with AsyncExitStack() as leftovers:
        while True:
            killer = _Killer(killed_at, leftovers)
            try:
                async with scenario() as definition:
                    await killer.run(bootstrap, definition)
                    if killer.wait is None:
                        break
                    killed_at.add(killer.wait)
                    await run_once(bootstrap, definition)
            except Exception as error:
                error.add_note(f"in the round with a kill at {killer.wait or 'no await'}")
                raise
    return len(killed_at)


async def _task(
    client: Client, values: Mapping[str, object], *, once: bool, spawn: Spawn = start_task
) -> Task:
    definition = replace(parse_definition(values), processes=1)
    async with open_control(client) as log:
        entry = await register_standalone(log, definition, "test")
    job = Job(id=entry.id, definition=definition, once=once, max_attempts=1 if once else None)
    return Task(Runtime(client, job, spawn))


class _Wait(NamedTuple):
    stack: tuple[tuple[str, int], ...]
    visit: int

    def __str__(self) -> str:
        calls = " > ".join(f"{Path(file).name}:{line}" for file, line in self.stack)
        return f"visit {self.visit} of {calls}"


def _stack_of(waiting: object) -> Iterator[tuple[str, int]]:
    """Yield the file and line at which a coroutine, and each one that it awaits, is suspended."""
    while waiting is not None:
        if isinstance(waiting, types.CoroutineType):
            frame, waiting = waiting.cr_frame, waiting.cr_await
        elif isinstance(waiting, types.AsyncGeneratorType):
            frame, waiting = waiting.ag_frame, waiting.ag_await
        else:
            # `async for` awaits a wrapper, which shows its generator only to the garbage collector.
            held = gc.get_referents(waiting)
            frame, waiting = None, next((x for x in held if isinstance(x, types.AsyncGeneratorType)), None)
        if frame is not None:
            yield frame.f_code.co_filename, frame.f_lineno


class _Killer:
    """Simulates a crash of a connector task at an `await` where no earlier test run has crashed it."""

    def __init__(self, spared: set[_Wait], leftovers: AsyncExitStack) -> None:
        self.wait: _Wait | None = None
        """The `await` at which the task was killed, or None if it has not been killed."""
        self._spared = spared
        self._leftovers = leftovers
        self._visits: Counter[tuple[tuple[str, int], ...]] = Counter()
        self._tasks: list[asyncio.Task[None]] = []
        self._halted = asyncio.Event()
        self._is_unwinding = False

    async def run(self, bootstrap: str, definition: Mapping[str, object]) -> None:
        try:
            async with Client(bootstrap) as client:
                task = await _task(client, definition, once=True, spawn=self._spawn)
                main = self._spawn(task.run_or_raise())
                main.add_done_callback(lambda _: self._halted.set())
                await self._halted.wait()
                if main.done():
                    main.result()
        finally:
            self._is_unwinding = True
            # Without a connection, the task's attempts to abort and to leave its group can only time out, so
            # they finish in the background.
            unwinding = start_task(stop_tasks(*self._tasks))
            self._leftovers.push_async_callback(asyncio.wait, [unwinding])
            await asyncio.wait([unwinding], timeout=_UNWIND_S)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        async def stepped() -> None:
            await self._step(work)

        task = start_task(stepped())
        task.add_done_callback(lambda _: work.close())
        self._tasks.append(task)
        return task

    @types.coroutine
    def _step(self, work: Coroutine[Any, Any, None]) -> Generator[Any, None, None]:
        error: BaseException | None = None
        while True:
            try:
                awaited = work.send(None) if error is None else work.throw(error)
            except StopIteration:
                return
            try:
                error = yield awaited
            except (Exception, asyncio.CancelledError) as thrown:
                error = thrown
            if self.wait is None and not self._is_unwinding:
                self._visit(tuple(_stack_of(work)))
            while self.wait is not None and not self._is_unwinding:
                self._halted.set()
                error = asyncio.CancelledError()
                with suppress(asyncio.CancelledError):
                    yield from asyncio.get_running_loop().create_future()

    def _visit(self, stack: tuple[tuple[str, int], ...]) -> None:
        self._visits[stack] += 1
        if (wait := _Wait(stack, self._visits[stack])) not in self._spared:
            self.wait = wait
