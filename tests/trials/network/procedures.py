"""Measures what probes and retries cost, and runs a rolling restart while a broker is set aside."""

import asyncio
import os
import time
from pathlib import Path

from tests.support.waiting import eventually
from tests.trials.network.faults import FAULTS, others
from tests.trials.network.machines import NUMBERS
from tests.trials.network.servers import PORTS, SET_ASIDE

PROBING_S, RESTING_S = 60, 20
"""Probes replace their connections once a minute, which belongs to their cost."""
TARGET_SHARE = 0.01
TARGET_RATIO = 1.5
BACKING_OFF_S = 10
ROLLOUT_FAULTS = ("slow-disk", "request-port")
"""Faults with which the broker can still catch up."""


async def measure_idle_cost(cluster):
    """Print the processor time of idle servers, with and without probes, and without coordinators."""
    probing = await _shares_of_a_core(cluster, PROBING_S)
    await cluster.admin.alter_set_aside(enabled=False)
    resting = await _shares_of_a_core(cluster, RESTING_S)
    await cluster.admin.alter_set_aside(enabled=True)
    for role in PORTS:
        on, off = max(((probing[role, each], resting[role, each]) for each in NUMBERS), key=_difference)
        target = f" (target: {TARGET_SHARE:.0%})" if role == "broker" else ""
        print(
            f"probes cost an idle {role} {on - off:.2%} of a core{target}: {on:.2%} with, {off:.2%} without"
        )
    for lacking, numbers in (("a quorum", NUMBERS[:2]), ("coordinators", NUMBERS)):
        with cluster.without_coordinators(numbers):
            await asyncio.sleep(BACKING_OFF_S)
            alone = await _shares_of_a_core(cluster, RESTING_S)
        ratio = max(alone["broker", each] / probing["broker", each] for each in NUMBERS)
        print(
            f"without {lacking}, an idle broker uses {ratio:.2f} times its CPU time (target: {TARGET_RATIO})"
        )
        await cluster.settle()


async def roll_with_a_broker_aside(name, machines, cluster, load, rounds):
    """Restart every server as the runbook says, while a fault lasts."""
    victim = others(await cluster.active())[0]
    await FAULTS[name].inflict(machines, victim)

    async def is_aside():
        assert (await cluster.verdicts()).get(victim) == SET_ASIDE, f"{name} has not set {victim} aside"

    await eventually(is_aside)
    assert await rounds.until_steady(), f"service has not resumed with {name}"
    print(f"a rolling restart with {name} on machine {victim}")
    for role in PORTS:
        for number in NUMBERS:
            began_s = time.perf_counter()
            await cluster.restart(role, number)
            done = await cluster.streamctl("cluster", "health", "--wait", "--timeout", "300")
            assert not done.returncode, (
                f"the rollout hangs after {role} {number}:\n{done.stdout}{done.stderr}"
            )
            took_s, pause_s = time.perf_counter() - began_s, max(load.pauses(began_s).values())
            print(f"    {role} {number} took {took_s:.0f} s, with a longest pause of {pause_s:.1f} s")
    assert await rounds.until_steady(), "service has not resumed after the rollout"
    await is_aside()
    await rounds.repair(awaits_return=False)


async def _shares_of_a_core(cluster, seconds):
    await asyncio.sleep(3)
    before = {key: _processor_s(each.pid) for key, each in cluster.processes.items()}
    await asyncio.sleep(seconds)
    return {key: (_processor_s(each.pid) - before[key]) / seconds for key, each in cluster.processes.items()}


def _processor_s(pid):
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def _difference(pair):
    return pair[0] - pair[1]
