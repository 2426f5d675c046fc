"""`make bench ONLY=serializers`: the CPU time of encoding a value, and of importing `Producer`.

Each serializer is compared with its bare library: `json.dumps`, pydantic's or fastavro's own calls. The
small value is an order with one line, and the large one has 200. An import is compared with that of
confluent-kafka, and both include the interpreter's start. The least of several interleaved rounds counts.
"""

import argparse
import json
import os
import resource
import subprocess
import sys

from tests.bench.__main__ import WORK
from tests.bench.driver import DRIVERS
from tests.bench.peers.release import RELEASE, unpack_release

MEASUREMENT_S = 0.02
IMPORT_ROUNDS = 7
PEER_IMPORT = "from confluent_kafka import Producer"
IMPORTS = {
    "import: Producer": "from streamkeep import Producer",
    "import: blocking.Producer": "from streamkeep.blocking import Producer",
}
TARGETS = {"pydantic": 2, "pydantic, a None": 2, "Avro": 3, "Avro, logical types": 3, "import": 2}


def python(*arguments, variables):
    """Run an interpreter that may keep bytecode, as an installed package has it, and return its output."""
    environment = os.environ | {"PYTHONDONTWRITEBYTECODE": ""} | variables
    return subprocess.check_output([sys.executable, *arguments], env=environment)


def process_cost_us(statement, variables):
    began_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    python("-c", statement, variables=variables)
    return (sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - began_s) * 1e6


def measure(variables):
    """Return our cost and the baseline's for each row, in microseconds."""
    costs_us = json.loads(python(DRIVERS / "serialize.py", str(MEASUREMENT_S), variables=variables))
    statements = [PEER_IMPORT, *IMPORTS.values()]
    rounds = [[process_cost_us(each, variables) for each in statements] for _ in range(IMPORT_ROUNDS)]
    peer_us, *ours_us = map(min, zip(*rounds, strict=True))
    return costs_us | {name: (cost_us, peer_us) for name, cost_us in zip(IMPORTS, ours_us, strict=True)}


def report(now, released):
    print(f"{'CPU time':42}{'ours, µs':>12}{'baseline':>12}{'ratio':>8}{RELEASE if released else '':>10}")
    for name, (ours_us, baseline_us) in now.items():
        ratio, target = ours_us / baseline_us, TARGETS.get(name.partition(":")[0])
        earlier = f"{released[name][0] / released[name][1]:.2f}" if released else ""
        verdict = f"   target {target}, {'met' if ratio <= target else 'MISSED'}" if target else ""
        print(f"{name:42}{ours_us:12,.1f}{baseline_us:12,.1f}{ratio:8.2f}{earlier:>10}{verdict}")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--peers", choices=("all", "none"), default="all", help="none omits the last release")
    options = parser.parse_args()
    report(measure({}), measure(unpack_release(WORK)) if options.peers == "all" else None)


if __name__ == "__main__":
    main()
