"""Java's and librdkafka's share consumers work together while they, leaders and hosts are killed.

Every record must be accepted, or be dropped with a report, and none may come again after its acceptance was
confirmed. The logs are kept in .bench/ecosystem/logs/share-groups/.
"""

import argparse
import logging
import random
import signal
import sys
from functools import partial

from tests.ecosystem.share_groups.workload import LIBRARIES, Workload
from tests.ecosystem.trial.__main__ import attempt
from tests.ecosystem.trial.harness import Program
from tests.support.kafka.java import KAFKA, VERSION


def check(options, trial):
    rng = random.Random(options.seed)
    workload = Workload(trial, rng)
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
    options = parser.parse_args()
    logging.disable(logging.WARNING)  # The SDK warns of brokers that the trial kills on purpose.
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Stops the programs, as Ctrl-C does.
    verdict, details = attempt(Program("share-groups", VERSION, KAFKA.fetch, partial(check, options)))
    print(f"{verdict}: {details}")
    return 0 if verdict == "passed" else 1


if __name__ == "__main__":
    sys.exit(main())
