"""`make bench ONLY=scaling-model`: small writes on 3 to 96 brokers, each with a virtual core and equal load.

Messages, flushes and Python calls are counted, so a busy machine changes no figure. The rates are modelled:
cores.py has the assumptions. gRPC, TLS, checkpoints, garbage collection, and shared disks and caches are left
out. `make bench ONLY=shards` runs the same load on real processes.

The brokers are shards of three machines. Every three get a topic with 96 partitions and three replicas, a
consumer and four producers. For each broker, 64 callers await one 500-byte record after the other.
"""

import argparse
import json
import os
import resource
import subprocess
import sys
import tempfile

from streamkeep_common.kafka_rows.compiled import PURE_PYTHON_VARIABLE
from tests.bench.scaling.load import MACHINES

HEADINGS = (
    "brokers",
    "modelled records/s",
    "for each broker",
    "efficiency",
    "cores busy",
    "thousand instructions",
    "to brokers",
    "to clients",
    "flushes",
)


def run_scene(brokers, seconds):
    """Return the acknowledged records and the brokers' counts."""
    # Flushes take virtual time, so on a disk they would only slow the model down.
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        command = [sys.executable, "-m", "tests.bench.scaling.scene", folder, str(brokers), str(seconds)]
        environment = os.environ | {"PYTHONHASHSEED": "0", PURE_PYTHON_VARIABLE: "1"}
        return json.loads(subprocess.check_output(command, env=environment))


def show(cells):
    print(
        "  ".join(f"{cell:>{len(heading)}}" for cell, heading in zip(cells, HEADINGS, strict=True)),
        flush=True,
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--brokers", type=int, nargs="+", default=(3, 12, 24, 96))
    parser.add_argument("--seconds", type=float, default=0.3, help="the measured virtual time")
    options = parser.parse_args()
    if any(each <= 0 or each % MACHINES for each in options.brokers):
        parser.error(f"the brokers are shards of {MACHINES} machines, so give multiples of {MACHINES}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    print("The last four columns are all brokers' counts for a record; two of them are messages.")
    show(HEADINGS)
    rates = []
    for brokers in options.brokers:
        counts = run_scene(brokers, options.seconds)
        records, core_s = counts["records"], options.seconds * brokers
        rates.append(rate := records / core_s)
        speeds = f"{rate * brokers:,.0f}", f"{rate:,.0f}", f"{rate / rates[0]:.2f}"
        costs = f"{counts['busy_s'] / core_s:.0%}", f"{counts['instructions'] / records / 1e3:.0f}"
        events = (f"{counts[each] / records:.2f}" for each in ("to brokers", "to clients", "flushes"))
        show((brokers, *speeds, *costs, *events))


if __name__ == "__main__":
    main()
