"""`make bench-streams`: one job in Streamkeep, Bytewax, Quix Streams and Faust, in records a CPU second.

The job decodes flights from JSON, keeps those more than 15 minutes late, and counts them by carrier and hour.
The records are keyed by carrier, in one partition. Each measurement is a process of its own, rounds are
interleaved, and the median counts. The brokers' processor time is counted for nobody. The last release's
SDK runs the same modes against the same brokers.

Bytewax gets whole batches, Quix Streams decodes with msgspec, and Faust runs on uvloop with a larger buffer.
Streamkeep is timed over all of `run`, and Quix Streams and Faust over their first 200,000 records. Both of
Streamkeep's guarantees commit state in a transaction, which is why they cost about the same.
"""

import argparse
import json
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from streamkeep.testing import Cluster
from tests.bench.drivers.cpu_use import PEER_CPU
from tests.bench.peers.kafka import Kafka
from tests.bench.peers.release import RELEASE, unpack_release
from tests.support.streams.flights import load

HERE = Path(__file__).parent
WORK = HERE.parents[2] / ".bench"
PEERS = [
    "bytewax==0.21.1",
    "quixstreams==3.28.*",
    "faust-streaming[uvloop]==0.15.3",
    "aiokafka<0.15",
    "msgspec",
    "orjson",
]
OURS = [
    "memory",
    "memory-key_by",
    "at_least_once",
    "exactly_once",
    "at_least_once-key_by",
    "exactly_once-key_by",
]
TABLE_ROWS = 1_000_000
RATIOS = [
    ("memory", "bytewax-msgspec"),
    ("memory", "bytewax-orjson"),
    ("memory-key_by", "bytewax-msgspec"),
    ("at_least_once", "quix"),
    ("at_least_once", "faust"),
    ("exactly_once", "at_least_once"),
]


def install_peers():
    """The Python that has them."""
    python = WORK / "streams-venv" / "bin" / "python"
    if not python.exists():
        subprocess.run([sys.executable, "-m", "venv", "--without-pip", python.parents[1]], check=True)
    subprocess.run(
        [sys.executable, "-m", "uv", "pip", "install", "-q", "--no-cache", "--python", python, *PEERS],
        check=True,
    )
    return python


def write_flights(path, file):
    """One line for each record: time, key and value. Returns how many windows the job must find."""
    flights = load(path)
    file.write_text(
        "".join(
            f"{time} {row['carrier']} {json.dumps(row, separators=(',', ':'))}\n" for time, row in flights
        )
    )
    windows = len(
        {(row["carrier"], time // 3_600_000) for time, row in flights if (row["dep_delay"] or 0) > 15}
    )
    print(f"{len(flights):,} flights, {windows:,} windows")
    return windows


def drive(command, mode):
    done = subprocess.run(
        [*command, mode.removeprefix(f"{RELEASE} ")], stdout=subprocess.PIPE, check=True, timeout=600
    )
    return json.loads(done.stdout.splitlines()[-1])


def measure(drivers, rounds, windows):
    rates = {mode: [] for mode in drivers}
    for _ in range(rounds):
        for mode, command in drivers.items():
            figures = drive(command, mode)
            print(f"  {mode}: {figures}", file=sys.stderr)
            assert figures.get("windows", windows) == windows, f"{mode} has a wrong result: {figures}"
            rates[mode].append(figures["rate"])
            if "cpu_use" in figures:
                PEER_CPU.add(f"{mode}, without its broker", figures["cpu_use"])
    medians = {mode: median(each) for mode, each in rates.items()}
    for mode, rate in medians.items():
        print(f"{mode:32} {rate:12,.0f} records a CPU second")
    for one, other in (*RATIOS, *((mode, f"{RELEASE} {mode}") for mode in OURS)):
        if other in medians:
            print(f"{one} / {other}: {medians[one] / medians[other]:.2f}")
    PEER_CPU.report()


def measure_table_aggregates(command, rounds):
    for mode, what in (("group_by", "count and total"), ("group_by-extremes", "also mean, least and most")):
        rate = median(drive(command, f"{mode}:{TABLE_ROWS}")["rate"] for _ in range(rounds))
        print(f"group_by of {TABLE_ROWS:,} rows, {what}: {rate:,.0f} updates a CPU second (target: 100,000)")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--file")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--peers", choices=["all", "release", "none"], default="all")
    arguments = parser.parse_args()
    with ExitStack() as stack:
        file = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "flights"
        windows = write_flights(arguments.file, file)
        ours = [
            sys.executable,
            HERE / "drive_streamkeep.py",
            file,
            stack.enter_context(Cluster(processes=True)).bootstrap,
        ]
        drive(ours, "produce")
        drivers = dict.fromkeys(OURS, ours)
        if arguments.peers != "none":
            earlier = ["env", *map("=".join, unpack_release(file.parent).items()), *ours]
            drivers |= {f"{RELEASE} {mode}": earlier for mode in OURS}
        if arguments.peers == "all":
            kafka = Kafka(WORK)
            kafka.get()
            theirs = [install_peers(), HERE / "drive_peers.py", file, kafka.bootstrap]
            stack.callback(kafka.stop)
            kafka.start()
            drive(theirs, "produce")
            drivers |= dict.fromkeys(["bytewax-msgspec", "bytewax-orjson", "quix", "faust"], theirs)
        measure(drivers, arguments.rounds, windows)
        measure_table_aggregates(ours, arguments.rounds)
        restores = dict.fromkeys(["restore-memory", "restore-sqlite"], ours)
        if arguments.peers != "none":
            restores[f"{RELEASE} restore-sqlite"] = earlier
        for mode, command in restores.items():
            print(f"{mode}, from `run` until it has 1,000,000 keys: {drive(command, mode)['seconds']:.2f} s")


if __name__ == "__main__":
    main()
