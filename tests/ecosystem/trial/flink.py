"""Flink copies a topic with its exactly-once sink, is killed in a transaction, and is restored.

The restored job commits the checkpoint's transactions again from a new process, and aborts the later ones.
Job restarts are disabled, so any error that Flink gets from a broker fails the run.
"""

from __future__ import annotations

import signal
from collections import Counter
from pathlib import Path

from tests.ecosystem.trial import orders
from tests.ecosystem.trial.harness import HERE, Process, Program, Trial
from tests.support.kafka.java import LOGGING, Jars

VERSION = "2.1.2"
CONNECTOR_VERSION = "5.0.0-2.1"
JARS = Jars(
    f"flink-{VERSION}",
    (
        f"org.apache.flink:flink-connector-kafka:{CONNECTOR_VERSION}",
        f"org.apache.flink:flink-clients:{VERSION}",
        f"org.apache.flink:flink-connector-base:{VERSION}",
        *LOGGING,
    ),
)
STEP = 500

ADDRESSES = (
    "jobmanager.bind-host",
    "jobmanager.rpc.address",
    "rest.address",
    "rest.bind-address",
    "taskmanager.bind-host",
    "taskmanager.host",
)
SETTINGS = {
    **dict.fromkeys(ADDRESSES, "127.0.0.1"),
    "rest.bind-port": 0,
    "parallelism.default": 2,
    "restart-strategy.type": "none",
    "execution.checkpointing.interval": "5s",
    "execution.checkpointing.externalized-checkpoint-retention": "RETAIN_ON_CANCELLATION",
}


def start_job(trial: Trial, name: str, checkpoint: Path | None = None) -> Process:
    settings = {**SETTINGS, "execution.checkpointing.dir": (trial.folder / "checkpoints").as_uri()}
    if checkpoint is not None:
        settings["execution.state-recovery.path"] = checkpoint.as_uri()
    job = str(HERE / "jobs" / "FlinkCopy.java")
    arguments = trial.cluster.kafka_bootstrap, trial.properties(name, settings)
    return trial.start(name, JARS.command(job, *arguments, jvm=trial.jvm, log_level="info"))


def add_orders(trial: Trial) -> int:
    """Write more orders, and return the number of orders in the topic."""
    count = len(trial.cluster.records("orders"))
    orders.write(trial.cluster, "orders", orders.orders(count, count + STEP))
    return count + STEP


def count_copies(trial: Trial, isolation: orders.Isolation = "read_committed") -> int:
    return len(orders.read(trial.cluster, "copies", isolation))


def latest_checkpoint(trial: Trial) -> Path:
    complete = (metadata.parent for metadata in trial.folder.glob("checkpoints/*/chk-*/_metadata"))
    return max(complete, key=lambda checkpoint: int(checkpoint.name.removeprefix("chk-")))


def kill_in_transaction(trial: Trial, job: Process) -> bool:
    """Give the job more orders, and kill it unless a checkpoint has completed in the meantime."""
    checkpoint, count = latest_checkpoint(trial), add_orders(trial)
    trial.wait_until("the new orders are copied", lambda: count_copies(trial, "read_uncommitted") >= count)
    job.send(signal.SIGSTOP)
    is_in_transaction = latest_checkpoint(trial) == checkpoint
    if is_in_transaction:
        job.kill()
    else:
        job.send(signal.SIGCONT)
    return is_in_transaction


def check(trial: Trial) -> str:
    for topic in ("orders", "copies"):
        trial.cluster.create_topic(topic, partitions=orders.PARTITIONS)
    add_orders(trial)
    job = start_job(trial, "first-run")
    trial.wait_until("the first orders are committed", lambda: count_copies(trial) >= STEP)
    trial.wait_until("the job is killed in a transaction", lambda: kill_in_transaction(trial, job))
    count = add_orders(trial)
    start_job(trial, "restored-run", latest_checkpoint(trial))
    ends = orders.end_offsets(orders.orders(0, count))
    trial.wait_until(
        "a checkpoint covers all orders",
        lambda: orders.committed_offsets(trial.cluster, "flink", "orders") == ends,
    )
    trial.wait_until("all copies are committed", lambda: count_copies(trial) >= count)
    found = Counter(record.value for record in trial.cluster.records("copies"))
    assert found == Counter(order.value for order in orders.orders(0, count)), (
        "copies are missing or repeated"
    )
    aborted = count_copies(trial, "read_uncommitted") - count
    assert aborted > 0, "the killed job left no open transaction"
    return (
        f"the sink of connector {CONNECTOR_VERSION} wrote {count:,} records exactly once through kill -9 and "
        f"a restore from a checkpoint, which aborted {aborted:,}"
    )


FLINK = Program("flink", VERSION, JARS.fetch, check)
