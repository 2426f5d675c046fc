"""The rows of `make bench` beside the last release's, each with its own SDK and three nodes.

Rounds are interleaved, and the first is a warm-up. The table shows medians, and the range of the ratio.
"""

import argparse
import statistics
from contextlib import ExitStack, closing
from itertools import chain, product
from pathlib import Path
from typing import NamedTuple

from tests.bench import transactions
from tests.bench.driver import Driver
from tests.bench.peers.release import RELEASE, Release
from tests.bench.peers.streamkeep import Streamkeep
from tests.bench.report import LATENCY_TOPICS, Figures
from tests.bench.rounds import Round

WORK = Path(__file__).resolve().parents[2] / ".bench"


class Drivers(NamedTuple):
    records: Driver
    transactions: Driver


def start(system, stack, variables=None):
    stack.callback(system.stop)
    system.start()
    records, transacting = (
        stack.enter_context(closing(Driver(system.python, script, system.bootstrap, variables, replicas=3)))
        for script in ("drive_streamkeep.py", "transact_streamkeep.py")
    )
    return Drivers(records, transacting)


def bulk_rates(drivers, number, share):
    return Round(drivers.records, number, share=share).rates(["send_many", "send_nowait"], ["batches"])


def small_writes(drivers, number, share):
    one_round = Round(drivers.records, number, share=share)
    return chain(one_round.latencies(LATENCY_TOPICS), one_round.callers())


def in_transactions(drivers, number, share):
    return transactions.run_round(drivers.transactions, number, share).items()


ROWS = {"rates": bulk_rates, "small": small_writes, "transactions": in_transactions}


def measure(systems, rows, rounds, share):
    figures = [Figures() for _ in systems]
    for number, work in product(range(rounds + 1), rows):
        turns = list(zip(systems, figures, strict=True))
        # The second runs while the disk still frees the first one's files, so they take turns to go first.
        for drivers, counted in turns[:: -1 if number % 2 else 1]:
            measured = dict(work(drivers, number, share))
            for name, figure in measured.items() if number else ():
                counted.add(name, figure)
    return figures


def report(mine, theirs=None):
    print(f"{'':20}records/s, or ms" + (f"   relative to {RELEASE}" if theirs else ""))
    for name, rates in mine.values.items():
        line = f"{name:24}{mine.median(name):>12,.1f}"
        if theirs:
            ratios = [ours / other for ours, other in zip(rates, theirs.values[name], strict=True)]
            line += f"   {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        print(line)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--rows", default="rates", help=f"any of {', '.join(ROWS)}, separated by commas")
    parser.add_argument("--peers", default="release", choices=["release", "none"])
    parser.add_argument("--share", type=float, default=0.25, help="of the records of `make bench`")
    arguments = parser.parse_args()
    with ExitStack() as stack:
        drivers = [start(Streamkeep(WORK / "bulk", 3), stack)]
        if arguments.peers == "release":
            release = Release(WORK)
            drivers.append(start(release, stack, release.variables))
        rows = [ROWS[name] for name in arguments.rows.split(",")]
        report(*measure(drivers, rows, arguments.rounds, arguments.share))


if __name__ == "__main__":
    main()
