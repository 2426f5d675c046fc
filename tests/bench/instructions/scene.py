"""The process that runs under Callgrind: `scene.py FOLDER LIBRARY PROFILES GROUP...`.

It prints, as JSON, the profile's functions, and for each of Callgrind's files its workload and the calls on
sockets, which Callgrind does not see.
"""

import asyncio
import gc
import json
import logging
import os
import sys
from collections import Counter

from tests.bench.instructions import workloads
from tests.bench.instructions.callgrind import BLOCKS, Meter, root_of
from tests.bench.instructions.cluster import Cluster, fail
from tests.bench.instructions.machine import Loop
from tests.bench.instructions.rows import MANY, ROUNDS

GAP_S = 0.0125
"""The time from one round to the next."""
WARM_UP_ROUNDS = 16
"""The rounds of a group's last workload that come first, so that Python specializes the bytecode."""
OWNERS = {"broker-1": "leader", "broker-2": "follower", "broker-3": "follower"}
OWNERS |= {"producer": "producer", "consumer": "consumer"}


async def run_rounds(one_round, rounds):
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    for number in range(1, rounds + 1):
        await one_round()
        await asyncio.sleep(began_s + number * GAP_S - loop.time())


async def measure(meter, one_round):
    """Count BLOCKS blocks in a steady state, and return each role's calls on sockets in one."""
    loop, messages = asyncio.get_running_loop(), Counter()
    await asyncio.sleep(1 - loop.time() % 1)  # so that the work that is due every second is done
    await run_rounds(one_round, MANY)  # A log's first write after that has further checks.
    loop.messages.clear()
    meter.begin()
    loop.meter = meter
    for block in range(BLOCKS):
        loop.roots = {owner: root_of(block, role) for owner, role in OWNERS.items()}
        await run_rounds(one_round, ROUNDS)
    loop.meter = None
    meter.end()
    meter.rest()
    for owner, role in OWNERS.items():
        messages[role] += loop.messages[owner] / BLOCKS
    return messages


async def scene(folder, meter, groups):
    await (cluster := Cluster()).start(folder)
    files = []
    for group in groups:
        rounds = await getattr(workloads, group)(cluster)
        await run_rounds(list(rounds.values())[-1], WARM_UP_ROUNDS)
        for name, one_round in rounds.items():
            files.append((group, name, await measure(meter, one_round)))
    print(json.dumps([meter.functions(), files]), flush=True)


def main(folder, library, profiles, *groups):
    gc.disable()
    logging.disable(logging.WARNING)
    loop = Loop()
    loop.set_exception_handler(lambda _, context: fail(context.get("exception") or OSError(context)))
    loop.call_later(600, fail, TimeoutError("the cluster is stuck"))
    try:
        loop.run_until_complete(scene(folder, Meter(library, profiles=profiles == "True"), groups))
    except Exception as error:
        fail(error)
    os._exit(0)  # Stopping the cluster would only take time.


if __name__ == "__main__":
    main(*sys.argv[1:])
