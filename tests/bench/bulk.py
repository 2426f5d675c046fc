"""The SDK's bulk rates beside the last release's, each with its own SDK and three nodes.

Rounds are interleaved, and the first is a warm-up. The table shows medians, and the range of the ratio.
"""

import argparse
import statistics
from contextlib import ExitStack, closing
from pathlib import Path

from tests.bench.driver import Driver
from tests.bench.peers.release import RELEASE, Release
from tests.bench.peers.streamkeep import Streamkeep
from tests.bench.report import Figures
from tests.bench.rounds import Round

WORK = Path(__file__).resolve().parents[2] / ".bench"


def start(system, stack, variables=None):
    stack.callback(system.stop)
    system.start()
    driver = Driver(system.python, "drive_streamkeep.py", system.bootstrap, variables, replicas=3)
    return stack.enter_context(closing(driver))


def measure(drivers, rounds, share):
    figures = [Figures() for _ in drivers]
    for number in range(rounds + 1):
        turns = list(zip(drivers, figures, strict=True))
        # The second runs while the disk still frees the first one's files, so they take turns to go first.
        for driver, counted in turns[:: -1 if number % 2 else 1]:
            rates = dict(Round(driver, number, share=share).rates(["send_many", "send_nowait"], ["batches"]))
            for name, rate in rates.items() if number else ():
                counted.add(name, rate)
    return figures


def report(mine, theirs=None):
    print(f"{'mode/partitions/bytes':24}{'records/s':>12}" + (f"   relative to {RELEASE}" if theirs else ""))
    for name, rates in mine.values.items():
        line = f"{name:24}{mine.median(name):>12,.0f}"
        if theirs:
            ratios = [ours / other for ours, other in zip(rates, theirs.values[name], strict=True)]
            line += f"   {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        print(line)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--peers", default="release", choices=["release", "none"])
    parser.add_argument("--share", type=float, default=0.25, help="of the records of `make bench`")
    arguments = parser.parse_args()
    with ExitStack() as stack:
        drivers = [start(Streamkeep(WORK / "bulk", 3), stack)]
        if arguments.peers == "release":
            release = Release(WORK)
            drivers.append(start(release, stack, release.variables))
        report(*measure(drivers, arguments.rounds, arguments.share))


if __name__ == "__main__":
    main()
