"""Spark Structured Streaming aggregates one topic into another, and resumes from its checkpoint.

A broker is killed between the job's two runs.
"""

from __future__ import annotations

import json
import sys
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path

from tests.ecosystem.trial import orders
from tests.ecosystem.trial.harness import HERE, INSTALLED, Program, Trial, run_installer
from tests.support.kafka.java import Jars

VERSION = "4.3.0"
CONNECTOR = Jars(f"spark-kafka-{VERSION}", (f"org.apache.spark:spark-sql-kafka-0-10_2.13:{VERSION}",))
ENVIRONMENT = INSTALLED / f"spark-{VERSION}"
PYTHON = ENVIRONMENT / "bin" / "python"
RECORDS_PER_RUN = 1_000

SETTINGS = {
    "spark.master": "local[2]",
    "spark.driver.host": "127.0.0.1",
    "spark.driver.bindAddress": "127.0.0.1",
    "spark.driver.memory": "768m",
    # Spark brings the connector's other dependencies, some of them in newer versions.
    "spark.jars": f"{CONNECTOR.directory}/*kafka*.jar,{CONNECTOR.directory}/commons-pool2-*.jar",
    "spark.ui.enabled": "false",
    "spark.sql.shuffle.partitions": 2,
}


def install() -> None:
    CONNECTOR.fetch()
    if not PYTHON.exists():
        run_installer(sys.executable, "-m", "venv", "--without-pip", ENVIRONMENT)
    uv = Path(sys.executable).with_name("uv")
    run_installer(uv, "pip", "install", "--quiet", "--no-cache", "--python", PYTHON, f"pyspark=={VERSION}")


def run_job(trial: Trial, name: str) -> str:
    options = " ".join(option for option in trial.jvm if not option.startswith("-Xmx"))
    settings = trial.properties("spark", {**SETTINGS, "spark.driver.extraJavaOptions": options})
    job = [HERE / "jobs" / "spark_totals.py", trial.cluster.kafka_bootstrap, trial.folder / "checkpoints"]
    return trial.run(
        name,
        [ENVIRONMENT / "bin" / "spark-submit", "--properties-file", settings, *job],
        SPARK_HOME=str(next(ENVIRONMENT.glob("lib/*/site-packages/pyspark"))),
        SPARK_LOCAL_IP="127.0.0.1",
        PYSPARK_PYTHON=str(PYTHON),
    )


def totals_of(written: Iterable[orders.Order]) -> dict[bytes, bytes]:
    amounts = defaultdict(list)
    for order in written:
        amounts[order.key].append(json.loads(order.value)["total"])
    return {key: f"{len(each)} {sum(each)}".encode() for key, each in amounts.items()}


def add_orders_and_run(trial: Trial, name: str, first: int) -> None:
    end = first + RECORDS_PER_RUN
    orders.write(trial.cluster, "orders", orders.orders(first, end))
    output = run_job(trial, name)
    assert f"rows read: {RECORDS_PER_RUN}\n" in output, f"{name} did not read exactly the new records"
    found = {record.key: record.value for record in trial.cluster.records("totals")}
    assert found == totals_of(orders.orders(0, end)), f"the totals after {name} are wrong\n{found}"


def check(trial: Trial) -> str:
    for topic in ("orders", "totals"):
        trial.cluster.create_topic(topic, partitions=orders.PARTITIONS)
    add_orders_and_run(trial, "first-run", 0)
    trial.cluster.kill_leader("orders")
    add_orders_and_run(trial, "second-run", RECORDS_PER_RUN)
    return (
        f"Structured Streaming aggregated {2 * RECORDS_PER_RUN:,} records into a topic, "
        "resuming from its checkpoint after a broker was killed"
    )


SPARK = Program("spark", VERSION, install, check)
