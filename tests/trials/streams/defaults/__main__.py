"""Random programs without any option equal PostgreSQL, or are refused before they write.

See `make trial NAME=streams-defaults`. A single seed also prints its program and its query.
"""

import gc
import logging
import sys
import textwrap
import time
from collections import Counter

from tests.connectors.postgres_server import PostgresServer
from tests.trials.streams.defaults.batch import Case, judge

SEEDS_PER_BATCH = 30
VERDICTS = ("equal", "refused", "wrong")


class WarningCodes(logging.Handler):
    def __init__(self):
        super().__init__()
        self.counts = Counter()

    def emit(self, record):
        self.counts[getattr(record, "code", record.name)] += 1


def totals(cases):
    return ", ".join(f"{sum(each.verdict == verdict for each in cases)} {verdict}" for verdict in VERDICTS)


def report(case):
    print(f"seed {case.seed} ({case.program.kind}) is WRONG")
    print(textwrap.indent("\n".join(case.reasons), "    "))
    print(f"    repeat it with: make trial NAME=streams-defaults FROM={case.seed} SEEDS=1")


def main(first, count):
    warnings, cases, started_s = WarningCodes(), [], time.perf_counter()
    gc.set_threshold(50_000)  # The servers are in this process, so there are many objects to look at.
    if count > 1:
        logging.getLogger().addHandler(warnings)
    with PostgresServer(max_slot_wal_keep_size="1GB") as server:
        for start in range(first, first + count, SEEDS_PER_BATCH):
            seeds = range(start, min(start + SEEDS_PER_BATCH, first + count))
            batch = list(map(Case, seeds))
            judge(batch, server.create_database())
            for case in batch:
                if count == 1:
                    print(f"{case.program.text}\n{case.program.query}\n")
                if case.verdict == "wrong":
                    report(case)
            print(f"seeds {seeds[0]} to {seeds[-1]}: {totals(batch)}", flush=True)
            cases += batch
    for kind in sorted({each.program.kind for each in cases}):
        print(f"  {kind}: {totals([each for each in cases if each.program.kind == kind])}")
    grounds = Counter(each.reasons[0] for each in cases if each.verdict == "refused")
    print(f"refusals: {dict(grounds)}\nwarnings: {dict(warnings.counts)}")
    rows = sum(each.rows for each in cases if each.verdict == "equal")
    print(
        f"{count} programs: {totals(cases)}; {rows} rows are equal; {time.perf_counter() - started_s:.0f} s"
    )
    return any(each.verdict == "wrong" for each in cases)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
