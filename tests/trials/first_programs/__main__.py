"""`make trial NAME=first-programs`: the guides' first examples, through kills and deployments.

All run at once on one cluster, with no option added. Every accepted record and committed task must be
accounted for, and only a kill may repeat a job. A failed run keeps its folder, with the logs and ledgers.
"""

import argparse
import asyncio
import logging
import random
import shutil
import sys
import tempfile
from pathlib import Path

from streamkeep import Admin
from tests.support.processes.cluster import Cluster
from tests.support.waiting import eventually
from tests.trials.first_programs.faults import Faults
from tests.trials.first_programs.programs import PROGRAMS
from tests.trials.first_programs.witness import now_s
from tests.trials.mirroring.regions import Checks

QUIET_S = 3
"""The least time between faults, so that a kill is not blamed for what the next deployment does."""


async def until_all_work(programs):
    before = {each: each.progress for each in programs}

    async def check():
        stalled = [each.name for each in programs if each.progress == before[each]]
        assert not stalled, f"these programs make no progress: {stalled}"

    await asyncio.gather(eventually(check), asyncio.sleep(QUIET_S))


async def until_finished(programs, admin):
    async def check():
        unfinished = [each.name for each in programs if not await each.is_finished(admin)]
        assert not unfinished, f"these programs do not finish their jobs: {unfinished}"

    await eventually(check)


async def run_with_faults(programs, faults, checks, minutes):
    async with asyncio.TaskGroup() as loads:
        for each in programs:
            loads.create_task(each.load())
        await until_all_work(programs)
        end_s = now_s() + 60 * minutes
        for fault in faults.endlessly():
            if (began_s := now_s()) >= end_s:
                break
            await faults.apply(fault)
            await until_all_work(programs)
            name = fault.__name__.replace("_", " ")
            checks.note(f"{began_s:.0f}: {name}; all work again after {now_s() - began_s:.0f} s")
        for each in programs:
            each.stopping.set()


async def trial(folder, checks, options):
    async with Cluster(folder, brokers=3) as cluster, Admin(cluster.bootstrap) as admin:
        programs = [PROGRAMS[name](folder, cluster) for name in options.only]
        await asyncio.gather(*(asyncio.to_thread(each.set_up) for each in programs))
        faults = Faults(cluster, admin, programs, random.Random(options.seed))
        services = [service for each in programs for service in each.services]
        try:
            await asyncio.gather(*(each.start() for each in services))
            await run_with_faults(programs, faults, checks, options.minutes)
            await until_finished(programs, admin)
            await asyncio.gather(*(each.stop() for each in services))
        finally:
            await asyncio.gather(*(each.kill() for each in services))
            problems = [
                f"{each.name}: {it}" for each in programs for one in each.services for it in one.problems
            ]
            checks.expect(not problems, f"programs that ended by themselves or badly: {problems}")
        for each in programs:
            await each.judge(checks, admin, faults.kills)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=5)
    parser.add_argument("--only", type=lambda names: names.split(","), default=list(PROGRAMS))
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    options = parser.parse_args()
    if unknown := set(options.only) - PROGRAMS.keys():
        parser.error(f"{min(unknown)!r} is not one of {', '.join(PROGRAMS)}")
    logging.getLogger("streamkeep").setLevel(logging.ERROR)  # The trial's own clients warn of every kill.
    checks, folder = Checks(), Path(tempfile.mkdtemp(prefix="streamkeep-first-programs-"))
    checks.note(f"SEED={options.seed}, in {folder}")
    asyncio.run(trial(folder, checks, options))
    if not checks.failures:
        shutil.rmtree(folder)
    sys.exit(bool(checks.failures))


if __name__ == "__main__":
    main()
