"""`make bench`: Streamkeep beside a real Apache Kafka in one run, as ratios.

Three nodes of each with three replicas, or one node of each. Both systems run at once and idle in turn;
rounds are interleaved (Kafka, Streamkeep, Kafka, ...), the first round of each warms caches and the JVM's
compiler and is dropped, and the median of the others counts, for both alike. Durability differs in Kafka's
favour: its acknowledgement means the page caches of all replicas in sync, ours their disks.

The cores that Kafka keeps busy are printed too. A peer that uses less than half a core at full speed is
flagged, because a setting may be holding it back.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from tests.bench import transactions
from tests.bench.disk import flushed_mb_s, wait_until_removed
from tests.bench.driver import Driver
from tests.bench.drivers.cpu_use import PEER_CPU
from tests.bench.peers.kafka import Kafka
from tests.bench.peers.streamkeep import Streamkeep
from tests.bench.report import LATENCY_TOPICS, RATES, Figures, report, resident_mib
from tests.bench.rounds import Round

WORK = Path(__file__).resolve().parents[2] / ".bench"
BACKLOG_PARTITIONS = 6
BACKLOG_SIZE = 1_000
BACKLOG_RECORDS = (150_000, 600_000)


def memory(kafka: Kafka, ours: Streamkeep) -> str:
    return f"Streamkeep {resident_mib(ours.pids()):.0f} MiB, Kafka {resident_mib(kafka.pids()):.0f} MiB"


def measure(
    folder: Path, arguments: argparse.Namespace, their_driver: Driver, our_driver: Driver
) -> tuple[Figures, Figures]:
    """All rounds; Kafka's figures and ours."""
    theirs, mine = Figures(), Figures()
    rounds: int = arguments.rounds
    producing = [rate for rate in RATES[arguments.nodes] if rate.operation == "produce"]
    consuming = [rate for rate in RATES[arguments.nodes] if rate.operation == "consume"]
    for number in range(rounds + 1):
        print(f"round {number} of {rounds}{' (warm-up, dropped)' if number == 0 else ''}", file=sys.stderr)
        their_round = Round(their_driver, number, share=arguments.share)
        our_round = Round(our_driver, number, share=arguments.share)
        their_modes = list(dict.fromkeys(rate.theirs for rate in producing))
        their_readers = list(dict.fromkeys(rate.theirs for rate in consuming))
        rates = [
            (theirs, their_round.rates(their_modes, their_readers)),
            (mine, our_round.rates([rate.ours for rate in producing], [rate.ours for rate in consuming])),
        ]
        waits = [
            (theirs, their_round.latencies({"sync": {}, "paced": {}})),
            (mine, our_round.latencies(LATENCY_TOPICS)),
            (mine, our_round.callers()),
        ]
        for phase in (rates, waits):
            for figures, measured in phase:
                for name, figure in measured:
                    if number > 0:
                        figures.add(name, figure)
            wait_until_removed(folder)
    return theirs, mine


def compare_backlogs(arguments: argparse.Namespace, their_driver: Driver, our_driver: Driver) -> None:
    """Print the rates at which both read large records. A topic is filled once, and read in every round."""
    sides = [(their_driver, "plain", "records"), (our_driver, "send_many", "batches")]
    for records in (int(each * arguments.share) for each in BACKLOG_RECORDS):
        rates = Figures()
        shapes = [
            Round(driver, 0, share=1).fill(writer, BACKLOG_PARTITIONS, BACKLOG_SIZE, records)
            for driver, writer, _ in sides
        ]
        for number in range(arguments.rounds + 1):
            for (driver, _, reader), shape in zip(sides, shapes, strict=True):
                seconds = Round(driver, number, share=1).consume(reader, shape)
                if number > 0:
                    rates.add(reader, records / seconds)
        ours, theirs = rates.median("batches"), rates.median("records")
        print(
            f"consume {records:,} records of {BACKLOG_SIZE} B, {BACKLOG_PARTITIONS}p: "
            f"Streamkeep {ours:,.0f}/s, Kafka {theirs:,.0f}/s, {ours / theirs:.2f}x   "
            f"spread {rates.spread('batches'):.2f}, {rates.spread('records'):.2f}"
        )


def options() -> argparse.Namespace:
    """Of the command line."""
    parser = argparse.ArgumentParser(prog="make bench", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="counted rounds (default 3)")
    parser.add_argument("--nodes", type=int, choices=sorted(RATES), default=3, help="of each (default 3)")
    parser.add_argument(
        "--only", choices=("records", "transactions", "backlog"), help="one part (default: the first two)"
    )
    parser.add_argument("--share", type=float, default=1.0, help="of the records (default 1: 2 M of 100 B)")
    parser.add_argument(
        "--kafka-batch-bytes",
        type=int,
        default=1_000_000,
        help="Kafka's batch.size (default 1000000, which serves it best; 262144 is a common choice)",
    )
    parser.add_argument(
        "--folder",
        type=Path,
        default=WORK,
        help="where both keep all they have (default .bench/); on a RAM disk, flushes cost nothing",
    )
    return parser.parse_args()


def compare_records(kafka: Kafka, ours: Streamkeep, folder: Path, arguments: argparse.Namespace) -> None:
    nodes: int = arguments.nodes
    disk_mb_s = flushed_mb_s(folder, nodes)
    disk = f"the disk flushes {nodes} files at once with {disk_mb_s:.0f} MB/s each"
    print(f"Kafka's batch.size: {arguments.kafka_batch_bytes}; {disk}")
    their_driver = Driver(
        kafka.python,
        "drive_kafka.py",
        kafka.bootstrap,
        replicas=nodes,
        batch_bytes=arguments.kafka_batch_bytes,
        servers=kafka.pids(),
    )
    our_driver = Driver(ours.python, "drive_streamkeep.py", ours.bootstrap, replicas=nodes)
    print(f"nodes and replicas: {nodes}; an acknowledgement means, on all replicas in sync:")
    print("Streamkeep fsync, Kafka page cache")
    if arguments.only == "backlog":
        compare_backlogs(arguments, their_driver, our_driver)
    else:
        report(nodes, *measure(folder, arguments, their_driver, our_driver), disk_mb_s=disk_mb_s)
    their_driver.close()
    our_driver.close()
    PEER_CPU.report()
    print(f"memory, after: {memory(kafka, ours)}")


def main() -> int:
    arguments = options()
    nodes: int = arguments.nodes
    folder: Path = arguments.folder.resolve()
    kafka, ours = Kafka(folder, nodes), Streamkeep(folder, nodes)
    kafka.get()
    try:
        kafka_start = kafka.start()
        our_start = ours.start()
        print(f"ready after: Streamkeep {our_start:.2f} s, Kafka {kafka_start:.2f} s")
        print(f"memory, idle: {memory(kafka, ours)}")
        if arguments.only != "transactions":
            compare_records(kafka, ours, folder, arguments)
        if arguments.only in (None, "transactions"):
            transactions.compare(kafka, ours, nodes=nodes, rounds=arguments.rounds, share=arguments.share)
        return 0
    finally:
        ours.stop()
        kafka.stop()


if __name__ == "__main__":
    sys.exit(main())
