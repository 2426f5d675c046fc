"""sarama and kafkajs, two independent implementations of Kafka's protocol, each copy a topic twice.

Both programs take the bootstrap servers, a mode and the number of records. They create the topic MODE, read
`orders` in the group MODE, and write compressed copies. In the mode `idempotent` they then commit their
offsets. In the mode `transactional` they write each batch and its offsets twice: in a transaction that they
abort, and in one that they commit.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from tests.ecosystem.trial import orders
from tests.ecosystem.trial.harness import HERE, INSTALLED, Program, Trial, run_installer

RECORDS = 3_000


def install_sarama() -> None:
    run_installer("go", "build", "-o", INSTALLED / "sarama", ".", folder=HERE / "go", GOTOOLCHAIN="local")


def install_kafkajs() -> None:
    options = ("--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier")
    run_installer("npm", "ci", "--silent", *options, folder=HERE / "node")


def check(command: Sequence[object], trial: Trial) -> str:
    cluster, written = trial.cluster, orders.orders(0, RECORDS)
    orders.write(cluster, cluster.create_topic("orders", partitions=orders.PARTITIONS), written)
    for mode in ("idempotent", "transactional"):
        trial.run(mode, [*command, cluster.kafka_bootstrap, mode, RECORDS])
        # The markers of the last transaction may be written after the program has exited.
        trial.wait_until(f"{mode} is readable", lambda topic=mode: len(cluster.records(topic)) >= RECORDS)
        orders.assert_copied(mode, orders.read(cluster, mode), written)
        committed = orders.committed_offsets(cluster, mode, "orders")
        assert committed == orders.end_offsets(written), f"group {mode} has committed {committed}"
    aborted = len(orders.read(cluster, "transactional", "read_uncommitted")) - RECORDS
    assert aborted >= RECORDS, f"only {aborted} records were aborted"
    return (
        f"a group copied {RECORDS:,} records with an idempotent producer, and again in transactions; "
        f"{aborted:,} aborted records stayed invisible"
    )


SARAMA = Program("sarama", "1.62.0", install_sarama, partial(check, [INSTALLED / "sarama"]))
KAFKAJS = Program("kafkajs", "2.2.4", install_kafkajs, partial(check, ["node", HERE / "node" / "copy.js"]))
