"""`make bench ONLY=scale`: each cost at the usual size and at ten times that, and the ratio of the two.

Times are CPU times, of one broker unless the row names another process. Linear growth gives a ratio of at
most 10.
"""

from __future__ import annotations

import argparse
import asyncio
import math
import resource

from tests.bench.scale import rows
from tests.bench.scale.rig import rig

TARGET = 12

# The title, the number of brokers, and the usual count.
ROWS = {
    "partitions": ("partitions of one topic, on 3 brokers", 3, 300),
    "topics": ("topics of one partition, on 3 brokers", 3, 300),
    "groups": ("groups with 20 offsets", 1, 200),
    "clients": ("idle clients", 1, 25),
    "segments": ("segments of one partition", 1, 300),
    "producers": ("producer ids", 1, 5_000),
    "members": ("classic members", 1, 80),
    "brokers": ("brokers with 240 partitions", 0, 3),
    "plan": ("partitions on 30 brokers, without servers", 0, 5_000),
}

SERVER_ROWS = [each for each in ROWS if each != "plan"]
"""The default. `plan` runs on request: it is a one-time cost of streamctl, not of a running cluster."""


async def measure(name, count, size):
    if name == "plan":
        return rows.plan(count)
    async with rig(ROWS[name][1] or count, size) as running:
        await getattr(rows, name)(running, count)
        return running.figures


def compare(name, size):
    """Print one group of rows, and return their ratios. Thirty brokers would not fit a small machine."""
    title, _, usual = ROWS[name]
    usual = usual if name == "brokers" else max(round(usual * size), 1)
    counts = usual, usual * (4 if name == "brokers" else 10)
    small, large = (asyncio.run(measure(name, each, size)) for each in counts)
    print(f"\n{title:52}{counts[0]:>10,}{counts[1]:>10,}{'ratio':>8}")
    ratios = {row: large[row] / small[row] if small[row] else math.inf for row in small}
    for row, ratio in ratios.items():
        verdict = "   MISSED" * (ratio > TARGET)
        print(f"  {row:50}{small[row]:>10.2f}{large[row]:>10.2f}{ratio:>8.1f}{verdict}", flush=True)
    return ratios.values()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size", type=float, default=1.0, help="multiplies the counts")
    parser.add_argument("rows", nargs="*", help=f"any of {', '.join(ROWS)}")
    options = parser.parse_args()
    if unknown := set(options.rows) - set(ROWS):
        parser.error(f"there are no rows named {', '.join(sorted(unknown))}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    highest = max(ratio for name in options.rows or SERVER_ROWS for ratio in compare(name, options.size))
    print(f"\nthe highest ratio is {highest:.1f}; the target is at most {TARGET}")


if __name__ == "__main__":
    main()
