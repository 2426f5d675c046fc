"""Takes a shop through the documented procedures: `make trial NAME=drills`.

The drills test the checkout whose Python runs them, and read that checkout's documents.
"""

import argparse
import logging
import shutil
import signal
import sys
import tempfile
import textwrap
import time
from pathlib import Path

import streamkeep
from tests.trials.drills import setups, walks
from tests.trials.drills.drill import Drill
from tests.trials.drills.manual import Manual
from tests.trials.drills.procedures import MISTAKES

SETS = {"alone": walks.alone, "careless": walks.careless, "pairs": walks.pairs}


def parse():
    parser = argparse.ArgumentParser(prog="python -m tests.trials.drills", description=__doc__)
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--only", choices=SETS, help="one set of walks instead of all")
    choice.add_argument("--steps", help="one walk instead, such as failover+partitions,rebuild")
    choice.add_argument("--pairs-of", choices=MISTAKES, help="only the pairs that have this procedure")
    parser.add_argument("--part", default="1/1", help="a share of the walks, such as 2/8")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--brokers", type=int, choices=range(1, 6), help="instead of the seed's choice")
    parser.add_argument("--list", action="store_true", help="only print the walks and their set-ups")
    options = parser.parse_args()
    try:
        if options.steps:
            return options, walks.part([walks.parse(options.steps, options.seed, MISTAKES)], options.part)
        if options.pairs_of:
            return options, walks.part(walks.pairs(options.seed, MISTAKES, options.pairs_of), options.part)
        sets = [SETS[options.only]] if options.only else SETS.values()
        return options, walks.part(
            [walk for each in sets for walk in each(options.seed, MISTAKES)], options.part
        )
    except ValueError as error:
        parser.error(str(error))


def passes(walk, manual, brokers):
    home, began_s = Path(tempfile.mkdtemp(prefix="drill-")), time.perf_counter()
    drill = Drill(walk, home, manual, brokers)
    try:
        drill.run()
    except KeyboardInterrupt:
        print(f"interrupted {walk}\n  The transcript, logs and data are in {home}", flush=True)
        raise
    verdict = "FAILED" if drill.failures else "passed"
    chosen = f" BROKERS={brokers}" if brokers else ""
    print(f"{verdict} {walk}{chosen} ({time.perf_counter() - began_s:.0f} s)", flush=True)
    for step, text in drill.failures:
        print(f"  in {step}:\n{textwrap.indent(text.strip(), '    ')}", flush=True)
    if drill.failures:
        print(f"  The set-up: {drill.setup}")
        print(f"  The transcript, logs and data are in {home}", flush=True)
    else:
        shutil.rmtree(home)
    return not drill.failures


def main():
    options, chosen = parse()
    if options.list:
        print(*(f"{walk}  # {setups.choose(walk.seed)}" for walk in chosen), sep="\n")
        return 0
    logging.disable(logging.WARNING)  # The clients complain of every accident.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    manual = Manual(Path(streamkeep.__file__).parents[2])
    passed = sum(passes(walk, manual, options.brokers) for walk in chosen)
    print(f"{passed} of {len(chosen)} walks passed")
    return int(passed < len(chosen))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
