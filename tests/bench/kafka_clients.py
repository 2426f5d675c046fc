"""The clients that load a cluster in the benchmark of Kafka's protocol. Their rates are records a second."""

from __future__ import annotations

import json
import random
import re
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import confluent_kafka

from streamkeep import Consumer, Producer
from tests.support.kafka.java import KAFKA, TOOLS

DRIVERS = Path(__file__).with_name("drivers")
PARTITIONS = 6
RECORD_BYTES = 100
TIMEOUT_S = 120


def events(count: int) -> list[bytes]:
    """Return JSON values of RECORD_BYTES, which compress about as well as real events."""
    rng = random.Random(1)

    def event() -> bytes:
        fields = {
            "user": rng.randrange(10**6),
            "action": rng.choice(["view", "click", "search", "buy"]),
            "page": f"/items/{rng.randrange(10**4)}",
            "time": 1_700_000_000_000 + rng.randrange(10**7),
        }
        return json.dumps(fields).encode().ljust(RECORD_BYTES)

    return [event() for _ in range(count)]


class WarmJava:
    """ProducerPerformance and ConsumerPerformance with their default settings, always in the same JVM."""

    def __init__(self, stack: ExitStack, values: Path) -> None:
        self._values = values
        self._log = values.with_name("java-tools.log")
        command = KAFKA.command(str(DRIVERS / "WarmTools.java"), jvm=("-Xmx1g", "-Xms1g"))
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        log = stack.enter_context(self._log.open("w"))
        self._jvm = stack.enter_context(subprocess.Popen(command, stderr=log, text=True, **pipes))
        stack.callback(self._jvm.kill)

    def produce(self, bootstrap: str, topic: str, records: int, codec: str) -> float:
        load = "--throughput", -1, "--payload-file", self._values
        setting = "--command-property", f"compression.type={codec}"
        said = self._run("producer-perf-test", bootstrap, topic, records, *load, *setting)
        found = re.match(rf"{records} records sent, ([\d.]+) records/sec", said)
        assert found, f"ProducerPerformance did not send {records} records: {said}"
        return float(found[1])

    def consume(self, bootstrap: str, topic: str, records: int) -> float:
        """Return the rate without the time that joining the group takes."""
        options = "--group", topic, "--timeout", TIMEOUT_S * 1_000
        columns = self._run("consumer-perf-test", bootstrap, topic, records, *options).split(", ")
        assert int(columns[4]) == records, f"ConsumerPerformance did not read {records} records: {columns}"
        return float(columns[9])

    def _run(self, name: str, bootstrap: str, topic: str, records: int, *options: object) -> str:
        """Run a tool, and return the last line that it printed."""
        target = "--bootstrap-server", bootstrap, "--topic", topic, "--num-records", records
        print(TOOLS[name], *target, *options, sep="\t", file=self._jvm.stdin, flush=True)
        last = ""
        while (line := self._jvm.stdout.readline()) != "ENDED\n":
            if not line:
                raise SystemExit(f"kafka-{name} has failed:\n{last}{self._log.read_text()}")
            last = line
        return last


def build_rdkafka_load(folder: Path) -> Path:
    """Compile the C driver against the library in confluent-kafka's wheel, and return the program."""
    program = folder / "rdkafka_load"
    (library,) = Path(confluent_kafka.__file__).parents[1].glob("confluent_kafka.libs/librdkafka*")
    linking = library, f"-Wl,-rpath,{library.parent}", "-pthread"
    subprocess.run(["cc", "-O2", "-o", program, DRIVERS / "rdkafka_load.c", *linking], check=True)
    return program


class Librdkafka:
    """The library in confluent-kafka's wheel, driven from C."""

    def __init__(self, values: Path) -> None:
        self._values = values
        self._program = build_rdkafka_load(values.parent)

    def produce(self, bootstrap: str, topic: str, records: int, codec: str) -> float:
        return self._run("produce", bootstrap, topic, records, f"compression.type={codec}")

    def consume(self, bootstrap: str, topic: str, records: int) -> float:
        # By default, it would pause for a second whenever its own queue is full.
        return self._run("consume", bootstrap, topic, records, "fetch.queue.backoff.ms=10")

    def lone_ms(self, bootstrap: str, topic: str, records: int) -> float:
        """Send one record at a time, and return the median time until its acknowledgement."""
        return self._run("lone", bootstrap, topic, records, "linger.ms=0")

    def _run(self, mode: str, bootstrap: str, topic: str, records: int, setting: str) -> float:
        arguments = mode, bootstrap, topic, PARTITIONS, records, self._values, setting
        return float(subprocess.check_output([self._program, *map(str, arguments)], timeout=5 * TIMEOUT_S))


async def sdk_produce(bootstrap: str, topic: str, records: int) -> None:
    values = events(1_000)
    async with Producer(bootstrap) as producer:
        for sent in [
            await producer.send_many(topic, values[:left]) for left in range(records, 0, -len(values))
        ]:
            await sent


async def sdk_consume(bootstrap: str, topic: str, records: int) -> float:
    """The clock starts at the first batch."""
    async with Consumer(bootstrap) as consumer:
        await consumer.assign({(topic, number): "earliest" for number in range(PARTITIONS)})
        left, began_s = records, 0.0
        async for batch in consumer.batches():
            began_s, left = began_s or time.perf_counter(), left - len(batch.values)
            if left <= 0:
                break
        assert not left, f"the SDK has read {records - left} of {records} records"
        return records / (time.perf_counter() - began_s)
