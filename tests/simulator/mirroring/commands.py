"""Runs a switchover, failover or failback as an operator would: again and again, until a run succeeds."""

import asyncio
from contextlib import suppress

from streamkeep import errors
from streamkeep_common import methods
from tests.simulator.mirroring.ledger import COPIED, INPUT, SIDE
from tests.simulator.mirroring.world import PATIENCE_S, RETENTION
from tests.simulator.victim import wake
from tests.simulator.violation import InvariantError, require

REPEATABLE = "an interrupted command can be run again"

CHANGES = (
    methods.ALTER_MIRRORS,
    methods.MIRROR_APPEND,
    methods.CREATE_TOPICS,
    methods.PRODUCE,
    methods.COMMIT_OFFSETS,
    methods.INIT_TRANSACTIONS,
    methods.END_TRANSACTION,
)


class Run:
    """One process that runs `command(source, destination)`. Its task returns the report or an error."""

    def __init__(self, world, name, command):
        async def work(*clients):
            try:
                report = await command(*clients)
            except errors.StreamkeepError as error:
                world.simulation.note(f"{name} failed", repr(error))
                return error
            world.simulation.note(f"{name} done", f"{report.partitions} {report.warnings}")
            return report

        self._world, self._name = world, name
        host = f"{world.destination.name}-operator-{len(world.simulation.processes)}"
        world.simulation.note(f"{name} begun", host)
        self.host = world.start_process(host, work, world.source, world.destination)

    async def interrupt(self):
        """Stop the process at a random await, and return whether that was before the command had ended.

        The await comes a random number of steps after a request that changes a cluster, because most steps
        of a command only wait.
        """
        world, process, rng = self._world, self.host.machine.process, self._world.rng
        changes, steps = rng.randint(0, rng.choice((4, 12))), rng.randint(1, rng.choice((3, 60)))
        stopped, watch = world.simulation.loop.create_future(), world.simulation.loop.after_step

        def tap(source, _target, _data):
            nonlocal changes
            changes -= source == process.name

        def after_step(stepped):
            nonlocal steps
            watch(stepped)
            if stepped is process and changes <= 0 and (steps := steps - 1) == 0:
                process.pause()
                stopped.set_result(None)

        taps = world.fabric.taps
        world.fabric.taps = taps | dict.fromkeys((each.path for each in CHANGES), tap)
        world.simulation.loop.after_step = after_step
        await asyncio.wait([stopped, self.host.task], return_when=asyncio.FIRST_COMPLETED)
        world.fabric.taps, world.simulation.loop.after_step = taps, watch
        if not self.host.task.done():
            world.simulation.note(f"{self._name} interrupted")
        return not self.host.task.done()


async def repeat_deletions(world, error):
    """Delete again what a crash has brought back in the source, if a refusal names such records."""
    for each in getattr(error, "details", ()):
        if each.code == "records-missing":
            is_deleted = each.topic == INPUT or (each.topic == SIDE and world.plan.hazard == RETENTION)
            require(is_deleted, COPIED, each.text)
            with suppress(errors.StreamkeepError):
                await world.source.admin.delete_records({(each.topic, each.partition): each.offsets.stop})


async def operate(world, name, command, *, after_kill=None):
    """Run a command to its end, after up to two runs that are interrupted. Returns the reports of all runs.

    An interrupted run is usually killed. Sometimes it is only suspended, and continues during the next run.
    """
    rng, suspended, runs = world.rng, [], []
    for _ in range(rng.choice((0, 1, 1, 2))):
        runs.append(run := Run(world, name, command))
        if not await run.interrupt():
            break
        if rng.random() < 0.2:
            suspended.append(run.host)
            continue
        await asyncio.sleep(rng.choice((0, 0.1)))
        run.host.kill()
        if after_kill is not None and not suspended:
            await after_kill()
    for host in suspended:
        world.simulation.note("command continued late", host.name)
        world.fabric.later(rng.uniform(0, 0.5), lambda host=host: host.is_up and wake(host.machine))
    deadline_s = world.now_s() + PATIENCE_S
    while True:
        runs.append(run := Run(world, name, command))
        if not isinstance(outcome := await run.host.task, Exception):
            break
        if world.now_s() > deadline_s:
            raise InvariantError(REPEATABLE, f"{name} keeps failing: {outcome!r}")
        await repeat_deletions(world, outcome)
        await asyncio.sleep(0.5)
    world.end_processes(suspended)
    outcomes = [each.host.task.result() for each in runs if each.host.task.done()]
    return [each for each in outcomes if not isinstance(each, Exception)]
