"""Kafka Streams' own smoke test with exactly-once, while a processor and a broker are killed.

The test's driver writes 20,000 records over 90 seconds. It then verifies the counts, sums, joins and
suppressed windows that the processors have computed, and that no transaction is left open.
"""

from __future__ import annotations

from tests.ecosystem.trial.harness import Process, Program, Trial
from tests.support.kafka.java import LOGGING, VERSION, Jars

JARS = Jars(
    f"kafka-streams-smoke-test-{VERSION}",
    (
        f"org.apache.kafka:kafka-streams:{VERSION}",
        f"org.apache.kafka:kafka-streams:{VERSION}:test",
        f"org.apache.kafka:kafka-streams:{VERSION}:test-fixtures",
        f"org.apache.kafka:kafka-clients:{VERSION}:test-fixtures",
        *LOGGING,
    ),
)
AGGREGATES = ("min", "min-raw", "min-suppressed", "max", "sum", "cnt", "dif", "avg", "tagg")
TOPICS = ("data", "fk", "echo", "sws-raw", "sws-suppressed", *AGGREGATES)
PARTITIONS = 2

# The driver closes its windows with records that are dated two days ahead, which Kafka also refuses.
FUTURE_MS = 3 * 24 * 3_600_000


def start(trial: Trial, name: str, role: str) -> Process:
    settings = {
        "bootstrap.servers": trial.cluster.kafka_bootstrap,
        "processing.guarantee": "exactly_once_v2",
        "state.dir": trial.folder / name,
        "commit.interval.ms": 1_000,
        "transaction.timeout.ms": 60_000,
        "session.timeout.ms": 15_000,
        "topic.message.timestamp.after.max.ms": FUTURE_MS,
        "enable.metrics.push": "false",
    }
    main = "org.apache.kafka.streams.tests.StreamsSmokeTest"
    return trial.start(name, JARS.command(main, trial.properties(name, settings), role, jvm=trial.jvm))


def wait_for_output(trial: Trial, processor: Process) -> None:
    """Wait until the processor has committed new results."""
    count = len(trial.cluster.records("cnt"))

    def has_committed() -> bool:
        assert "FATAL" not in processor.output, f"{processor.log.stem} has failed"
        return "processed" in processor.output and len(trial.cluster.records("cnt")) > count

    trial.wait_until(f"{processor.log.stem} commits results", has_committed)


def check(trial: Trial) -> str:
    for topic in TOPICS:
        trial.cluster.create_topic(
            topic, partitions=PARTITIONS, settings={"timestamp_after_max_ms": FUTURE_MS}
        )
    first = start(trial, "first-processor", "process")
    trial.wait_until("the first processor runs", lambda: "REBALANCING -> RUNNING" in first.output)
    driver = start(trial, "driver", "run")
    wait_for_output(trial, first)
    first.kill()
    second = start(trial, "second-processor", "process")
    wait_for_output(trial, second)
    trial.cluster.kill_leader("cnt")
    assert "Result Verification" not in driver.output, "the driver had finished before the faults"
    lines = trial.finish(driver).splitlines()
    assert "FATAL" not in second.output, "second-processor has failed"
    assert "skipping transaction verification" not in driver.output, "the driver did not verify transactions"
    for verdict in ("ALL-RECORDS-DELIVERED", "SUCCESS"):
        assert verdict in lines, f"the driver did not print {verdict!r}"
    return (
        "StreamsSmokeTest with exactly_once_v2 printed ALL-RECORDS-DELIVERED and SUCCESS "
        "after kill -9 of a processor and a broker"
    )


KAFKA_STREAMS = Program("kafka-streams", VERSION, JARS.fetch, check)
