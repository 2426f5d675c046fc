"""`make bench ONLY=kafka-protocol`: Kafka's own performance tools against Streamkeep and against Kafka.

Three systems run at once and idle in turn: Kafka, and Streamkeep with its record converter in Python and
compiled. Kafka is warmed up first, rounds are interleaved, and the median counts. The tools have default
settings and write records of 100 bytes to six partitions. With one node, Streamkeep's topics have
durability=os, which is what Kafka does; with three nodes, they have three replicas and fsync.
"""

from __future__ import annotations

import argparse
import re
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

import confluent_kafka
from confluent_kafka.admin import AdminClient, NewTopic

from scripts.compile_rows import build
from streamkeep import blocking
from streamkeep_broker.kafka.records.compiled import PURE_PYTHON_VARIABLE
from tests.bench.metadata_rate import cpu_s
from tests.bench.peers.kafka import Kafka
from tests.bench.peers.streamkeep import Streamkeep
from tests.support.kafka.java import KAFKA, tool

WORK = Path(__file__).resolve().parents[2] / ".bench"
PARTITIONS = 6
RECORD_BYTES = 100
CACHED_RECORDS = 200_000
"""These fit into a broker's cache of Kafka batches."""
LATENCY_S = 2.0
IDLE_PARTITIONS = 1_000
IDLE_S = 10.0
TIMEOUT_S = 120
JVM = ("-Xmx512m",)

ROWS = {
    "produce": "ProducerPerformance, thousand records/s",
    "produce-cpu": "  brokers' CPU, µs a record",
    "consume": "ConsumerPerformance, thousand records/s",
    "consume-cpu": "  brokers' CPU, µs a record",
    "cached-cpu": "  the same for recent records",
    "ack-p50": "one record from librdkafka, median ms",
    "ack-cpu": "  brokers' CPU, µs a request",
    "idle-cpu": "idle Java consumer, brokers' % of a core",
    "native-alone": "native producer alone, p99 ms",
    "native-beside": "  beside ProducerPerformance, p99 ms",
}


@dataclass
class System:
    """A running cluster and its figures, one for each round."""

    name: str
    bootstrap: str
    broker_pids: list[int]
    native_bootstrap: str = ""
    figures: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))

    def cpu_s(self) -> float:
        return sum(map(cpu_s, self.broker_pids))

    @contextmanager
    def counting_cpu(self, figure: str, items: int) -> Iterator[None]:
        before_s = self.cpu_s()
        yield
        self.figures[figure].append((self.cpu_s() - before_s) / items * 1e6)


class Workloads:
    """The measurements of one system."""

    def __init__(self, system: System, replicas: int) -> None:
        self._system = system
        self._replicas = replicas
        self._admin = AdminClient({"bootstrap.servers": system.bootstrap, "log_level": 0})
        self._numbers = count()

    def throughput(self, records: int) -> None:
        system = self._system
        with self._topic() as topic:
            with system.counting_cpu("produce-cpu", records):
                system.figures["produce"].append(self._produce(topic, records) / 1e3)
            with system.counting_cpu("consume-cpu", records):
                system.figures["consume"].append(self._consume(topic, records) / 1e3)

    def recent_records(self, records: int) -> None:
        with self._topic() as topic:
            self._produce(topic, records)
            with self._system.counting_cpu("cached-cpu", records):
                self._consume(topic, records)

    def single_records(self) -> None:
        system = self._system
        producer = confluent_kafka.Producer({"bootstrap.servers": system.bootstrap, "linger.ms": 0})
        with self._topic() as topic:

            def send() -> None:
                outcomes: list[object] = []
                producer.produce(
                    topic,
                    bytes(RECORD_BYTES),
                    partition=0,
                    on_delivery=lambda error, _: outcomes.append(error),
                )
                while not outcomes:
                    producer.poll(TIMEOUT_S)
                assert outcomes == [None], outcomes

            send()
            before_s, times_ms = system.cpu_s(), latencies_ms(send)
            system.figures["ack-cpu"].append((system.cpu_s() - before_s) / len(times_ms) * 1e6)
            system.figures["ack-p50"].append(statistics.median(times_ms))

    def native_latency(self) -> None:
        """Time single records from the SDK, first alone and then while a Kafka producer runs flat out."""
        system = self._system
        with (
            self._topic() as topic,
            self._topic() as busy_topic,
            blocking.Producer(system.native_bootstrap, linger_ms=0) as producer,
        ):

            def send() -> None:
                producer.send(topic, bytes(RECORD_BYTES), partition=0).result()

            send()
            system.figures["native-alone"].append(p99(latencies_ms(send)))
            command = [*self._producer_command(busy_topic, 10**9), "--reporting-interval", "1000"]
            with subprocess.Popen(command, stdout=subprocess.PIPE) as load:
                try:
                    assert load.stdout is not None
                    assert b"records sent" in load.stdout.readline(), "ProducerPerformance has failed"
                    system.figures["native-beside"].append(p99(latencies_ms(send)))
                finally:
                    load.kill()

    def idle_consumer(self) -> None:
        """Measure what a Java consumer of IDLE_PARTITIONS partitions adds to the cost of idle brokers."""
        system = self._system
        producer = confluent_kafka.Producer({"bootstrap.servers": system.bootstrap})
        with self._topic(IDLE_PARTITIONS) as topic:
            for partition in range(IDLE_PARTITIONS):
                producer.produce(topic, b"v", partition=partition)
            assert not producer.flush(TIMEOUT_S), "the records were not delivered"
            target = "--bootstrap-server", system.bootstrap, "--topic", topic, "--from-beginning"
            command = tool("console-consumer", *target, "--command-property", "enable.auto.commit=false")
            with subprocess.Popen(command, stdout=subprocess.PIPE) as consumer:
                try:
                    assert consumer.stdout is not None
                    assert all(consumer.stdout.readline() for _ in range(IDLE_PARTITIONS))
                    with_consumer = self._idle_percent()
                finally:
                    consumer.terminate()
            system.figures["idle-cpu"].append(with_consumer - self._idle_percent())

    def _idle_percent(self) -> float:
        time.sleep(IDLE_S / 2)
        before_s = self._system.cpu_s()
        time.sleep(IDLE_S)
        return (self._system.cpu_s() - before_s) / IDLE_S * 100

    @contextmanager
    def _topic(self, partitions: int = PARTITIONS) -> Iterator[str]:
        name = f"bench-{next(self._numbers)}"
        is_like_kafka = self._system.native_bootstrap and self._replicas == 1
        config = {"streamkeep.durability": "os"} if is_like_kafka else {}
        self._admin.create_topics([NewTopic(name, partitions, self._replicas, config=config)])[name].result()
        yield name
        self._admin.delete_topics([name])[name].result()

    def _producer_command(self, topic: str, records: int) -> list[str]:
        target = "--bootstrap-server", self._system.bootstrap, "--topic", topic
        amount = "--num-records", records, "--record-size", RECORD_BYTES, "--throughput", -1
        return tool("producer-perf-test", *target, *amount, jvm=JVM)

    def _produce(self, topic: str, records: int) -> float:
        summary = last_line(self._producer_command(topic, records))
        found = re.match(rf"{records} records sent, ([\d.]+) records/sec", summary)
        assert found, f"ProducerPerformance did not send {records} records: {summary}"
        return float(found[1])

    def _consume(self, topic: str, records: int) -> float:
        """Return the rate without the time that joining the group takes."""
        target = "--bootstrap-server", self._system.bootstrap, "--topic", topic, "--group", topic
        amount = "--num-records", records, "--timeout", TIMEOUT_S * 1_000
        columns = last_line(tool("consumer-perf-test", *target, *amount, jvm=JVM)).split(", ")
        assert int(columns[4]) == records, f"ConsumerPerformance did not read {records} records: {columns}"
        return float(columns[9])


def last_line(command: list[str]) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"a performance tool failed:\n{done.stdout}{done.stderr}")
    return done.stdout.splitlines()[-1]


def latencies_ms(send: Callable[[], None]) -> list[float]:
    times_ms, end_s = [], time.perf_counter() + LATENCY_S
    while (began_s := time.perf_counter()) < end_s:
        send()
        times_ms.append((time.perf_counter() - began_s) * 1e3)
    return times_ms


def p99(times_ms: list[float]) -> float:
    return sorted(times_ms)[int(len(times_ms) * 0.99)]


def start_systems(stack: ExitStack, folder: Path, nodes: int) -> list[System]:
    """Start Kafka, which comes first in the result, and both forms of Streamkeep."""
    KAFKA.fetch()
    compiled_in = build(folder / "compiled-rows").parent
    kafka = Kafka(folder, nodes)
    stack.callback(kafka.stop)
    kafka.start()
    systems = [System("Kafka", kafka.bootstrap, kafka.pids())]
    forms = {
        "Python": {PURE_PYTHON_VARIABLE: "1"},
        "compiled": {PURE_PYTHON_VARIABLE: "0", "PYTHONPATH": str(compiled_in)},
    }
    for name, environment in forms.items():
        ours = Streamkeep(folder / name.lower(), nodes, kafka=True, environment=environment)
        stack.callback(ours.stop)
        ours.start()
        systems.append(System(name, ours.kafka_bootstrap, ours.pids("broker"), ours.bootstrap))
    return systems


def measure(systems: list[System], arguments: argparse.Namespace) -> None:
    workloads = [Workloads(system, arguments.nodes) for system in systems]
    print("warming up Kafka", file=sys.stderr)
    for _ in range(2):
        workloads[0].throughput(arguments.records)
        workloads[0].single_records()
    systems[0].figures.clear()
    for number in range(1, arguments.rounds + 1):
        print(f"round {number} of {arguments.rounds}", file=sys.stderr)
        for each in workloads:
            each.throughput(arguments.records)
        for each in workloads:
            each.recent_records(min(arguments.records, CACHED_RECORDS))
        for each in workloads:
            each.single_records()
        for each in workloads[1:]:
            each.native_latency()
    for each in workloads[:2]:  # The converter makes no difference.
        each.idle_consumer()


def report(systems: list[System]) -> None:
    print(f"{'median (range), and ratio to Kafka':42}" + "".join(f"{each.name:>32}" for each in systems))
    for figure, title in ROWS.items():
        cells, theirs = [], systems[0].figures[figure]
        for system in systems:
            values = system.figures[figure]
            cell = f"{statistics.median(values):.4g} ({min(values):.4g}-{max(values):.4g})" if values else ""
            if system is not systems[0] and values and theirs and statistics.median(theirs):
                cell += f" {statistics.median(values) / statistics.median(theirs):5.2f}x"
            cells.append(f"{cell:>32}")
        print(f"{title:42}{''.join(cells)}")


def main() -> None:
    parser = argparse.ArgumentParser(prog="make bench ONLY=kafka-protocol", description=__doc__)
    parser.add_argument("--records", type=int, default=2_000_000, help="in each run (default 2000000)")
    parser.add_argument("--rounds", type=int, default=3, help="counted rounds (default 3)")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1, help="of each system (default 1)")
    parser.add_argument("--folder", type=Path, default=WORK, help="for all data (default .bench/)")
    arguments = parser.parse_args()
    with ExitStack() as stack:
        systems = start_systems(stack, arguments.folder.resolve(), arguments.nodes)
        measure(systems, arguments)
    print(f"{arguments.records:,} records, {arguments.rounds} rounds, nodes and replicas: {arguments.nodes}")
    report(systems)


if __name__ == "__main__":
    main()
