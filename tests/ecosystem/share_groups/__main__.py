"""Java's and librdkafka's share consumers, beside Kafka and then while they, leaders and hosts are killed.

In the cases of comparison.py, no more jobs may be repeated than on Kafka. Through `kills`, every record must
be accepted or have a dead letter, and with `kills-without-letters` be accepted or given up with a report.
None may come again after its acceptance was confirmed. The logs are kept in .bench/ecosystem/logs/.
"""

import argparse
import logging
import random
import signal
import sys
from functools import partial

from tests.ecosystem.share_groups.comparison import CASES, compare
from tests.ecosystem.share_groups.workload import LIBRARIES, Workload
from tests.ecosystem.trial.__main__ import attempt
from tests.ecosystem.trial.harness import Program
from tests.support.kafka.java import KAFKA, VERSION

KILLS = {"kills": True, "kills-without-letters": False}


def check(options, trial, *, has_letters):
    rng = random.Random(options.seed)
    workload = Workload(trial, rng, has_letters=has_letters)
    faults = [partial(workload.kill_worker, library) for library in LIBRARIES]
    faults += [workload.kill_leader, workload.kill_queue_host, workload.kill_group_host]
    faults *= options.rounds
    rng.shuffle(faults)
    return workload.run(options.records, faults)


def main():
    parser = argparse.ArgumentParser(prog="make trial NAME=share-groups", description=__doc__)
    parser.add_argument("--records", type=int, default=500_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", default="", help=f"a list of {', '.join([*CASES, *KILLS])}")
    parser.add_argument("--peers", choices=("kafka", "none"), default="kafka")
    options = parser.parse_args()
    names = options.only.split(",") if options.only else [*CASES, *KILLS]
    if unknown := set(names) - {*CASES, *KILLS}:
        parser.error(f"unknown case {min(unknown)!r}: choose from {', '.join([*CASES, *KILLS])}")
    checks = {each: partial(check, options, has_letters=KILLS[each]) for each in names if each in KILLS}
    if cases := [each for each in names if each in CASES]:
        checks = {"comparison": partial(compare, names=cases, with_kafka=options.peers == "kafka")} | checks
    logging.disable(logging.WARNING)  # The SDK warns of brokers that the trial kills on purpose.
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Stops the programs, as Ctrl-C does.
    verdicts = set()
    for name, each in checks.items():
        verdict, details = attempt(Program(f"share-groups-{name}", VERSION, KAFKA.fetch, each))
        print(f"{name} {verdict}: {details}", flush=True)
        verdicts.add(verdict)
    return 0 if verdicts == {"passed"} else 1


if __name__ == "__main__":
    sys.exit(main())
