"""Iceberg's sink for Kafka Connect, set up as in the guide, fills a table while a broker is killed.

Iceberg's own reader must then find every order once: updates of a key are appended, and tombstones ignored.
"""

from __future__ import annotations

import json
import re

from tests.ecosystem.trial import orders
from tests.ecosystem.trial.harness import HERE, Process, Program, Trial
from tests.support.documents import blocks
from tests.support.kafka.java import CONNECT, Jars
from tests.support.ports import reserve_address

VERSION = "1.12.0"
JARS = Jars(
    f"iceberg-{VERSION}",
    (
        *(f"org.apache.iceberg:iceberg-{name}:{VERSION}" for name in ("kafka-connect", "parquet", "orc")),
        *(f"org.apache.hadoop:hadoop-client-{name}:3.4.1" for name in ("api", "runtime")),
    ),
)
CONTROL_TOPIC = "control-iceberg"
TABLE = "warehouse/shop/orders"
STEP = 500


def install() -> None:
    CONNECT.fetch()
    JARS.fetch()


def start_worker(trial: Trial) -> Process:
    worker, sink = (
        dict(line.split("=", 1) for line in block.text.splitlines())
        for block in blocks("docs/guides/iceberg.md")
    )
    worker |= {
        "bootstrap.servers": trial.cluster.kafka_bootstrap,
        "listeners": f"http://{reserve_address()}",
        "plugin.discovery": "service_load",
    }
    (trial.folder / "plugins").mkdir()
    (trial.folder / "plugins" / "iceberg").symlink_to(JARS.directory)
    files = trial.properties("worker", worker), trial.properties("iceberg", sink)
    main = "org.apache.kafka.connect.cli.ConnectStandalone"
    return trial.start("worker", CONNECT.command(main, *files, jvm=trial.jvm, log_level="info"))


def committed_rows(trial: Trial, worker: Process) -> int:
    assert "unrecoverable exception" not in worker.output, "the sink's task has failed"
    versions = (json.loads(each.read_text()) for each in trial.folder.glob(f"{TABLE}/metadata/v*.json"))
    return max(
        (int(it["summary"]["total-records"]) for each in versions for it in each["snapshots"]), default=0
    )


def check(trial: Trial) -> str:
    cluster = trial.cluster
    cluster.create_topic("orders", partitions=orders.PARTITIONS)
    cluster.create_topic(CONTROL_TOPIC, partitions=1)
    first = orders.orders(0, STEP)
    orders.write(cluster, "orders", [*first, first[0]._replace(value=None)])
    worker = start_worker(trial)
    trial.wait_until("the first orders are committed", lambda: committed_rows(trial, worker) >= STEP)
    orders.write(cluster, "orders", orders.orders(STEP, 2 * STEP))
    cluster.kill_leader(CONTROL_TOPIC)
    orders.write(cluster, "orders", orders.orders(2 * STEP, count := 3 * STEP))
    trial.wait_until("all orders are committed", lambda: committed_rows(trial, worker) >= count)
    reader = JARS.command(str(HERE / "jobs" / "IcebergTotals.java"), TABLE, jvm=trial.jvm)
    totals = re.findall(r"^total=(.*)", trial.run("reader", reader), re.MULTILINE)
    assert sorted(totals) == sorted(map(str, range(count))), "rows are missing or repeated"
    return f"the sink wrote {count:,} rows exactly once through kill -9 of a broker, and ignored a tombstone"


ICEBERG = Program("iceberg", VERSION, install, check)
