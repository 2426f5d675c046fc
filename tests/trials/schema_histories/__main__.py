"""While schemas change, a Parquet folder and a PostgreSQL copy answer as their source does.

A sink may instead stop and name the field. Its advice is then followed, and the answers must agree.
See `make trial NAME=schema-histories`. A single seed also prints its history.
"""

import sys
import textwrap
import time
from collections import Counter

from tests.trials.schema_histories.batch import judge

SEEDS_PER_BATCH = 50
VERDICTS = ("equal", "stopped", "wrong")


def totals(cases):
    return ", ".join(f"{sum(each.verdict == verdict for each in cases)} {verdict}" for verdict in VERDICTS)


def report(case):
    print(f"seed {case.seed} ({case.history.kind}) is {case.verdict.replace('wrong', 'WRONG')}")
    print(textwrap.indent("\n".join([*case.history.events, *case.faults]), "    "))
    print(f"    repeat it with: make trial NAME=schema-histories FROM={case.seed} SEEDS=1")


def summarize(cases):
    for kind in sorted({each.history.kind for each in cases}):
        print(f"  {kind}: {totals([each for each in cases if each.history.kind == kind])}")
    changes = sum((each.history.changes for each in cases), Counter())
    for title, wanted in (("made", True), ("refused", False)):
        print(
            f"{title}: { {name: n for (name, is_made), n in sorted(changes.items()) if is_made == wanted} }"
        )
    print(f"stops: {dict(Counter(stop for each in cases for stop in each.stops))}")


def main(first, count):
    cases, kills, started_s = [], 0, time.perf_counter()
    for start in range(first, first + count, SEEDS_PER_BATCH):
        seeds = range(start, min(start + SEEDS_PER_BATCH, first + count))
        batch, batch_kills = judge(seeds)
        for case in batch:
            if count == 1 or case.verdict == "wrong":
                report(case)
        print(f"seeds {seeds[0]} to {seeds[-1]}: {totals(batch)}", flush=True)
        cases, kills = cases + batch, kills + batch_kills
    summarize(cases)
    print(f"{count} histories: {totals(cases)}; {kills} kills; {time.perf_counter() - started_s:.0f} s")
    return any(each.verdict == "wrong" for each in cases)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
