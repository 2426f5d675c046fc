"""Clients that depend on Kafka 3's versions or on Kafka's habits read a plain and a compacted topic.

The copiers take the bootstrap servers, a topic and its end offset. They read the topic's one partition in the
group TOPIC up to that offset, copy every record to TOPIC-copy, and commit.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from streamkeep import Acl
from streamkeep.blocking import Admin, Consumer, Producer
from streamkeep.testing import Cluster
from tests.ecosystem.trial.harness import HERE, INSTALLED, Program, Trial, run_installer

BATCHES, PER_BATCH = 40, 100
END_OFFSET = BATCHES * (PER_BATCH + 1) + 2
TOPICS = {
    "plain": {},
    "compacted": {
        "cleanup_policy": "compact",
        "delete_retention_ms": "1000",
        "max_compaction_lag_ms": "1000",
        "min_cleanable_ratio": "0",
    },
}
USER, PASSWORD = "shop", "a long test password"


def install_go(name: str) -> None:
    run_installer("go", "build", "-o", INSTALLED / name, f"./{name}", folder=HERE / "go", GOTOOLCHAIN="local")


def python_of(name: str) -> Path:
    return INSTALLED / name / "bin" / "python"


def install_python(name: str, *requirements: str) -> None:
    if not python_of(name).exists():
        run_installer(sys.executable, "-m", "venv", "--without-pip", INSTALLED / name)
    uv = Path(sys.executable).with_name("uv")
    run_installer(uv, "pip", "install", "--quiet", "--python", python_of(name), *requirements)


def read(cluster: Cluster, topic: str) -> list[tuple[bytes | None, bytes | None]]:
    with Consumer(cluster.bootstrap, tls=cluster.tls) as consumer:
        partitions = consumer.partitions_for(topic)
        consumer.assign(partitions, start="earliest")
        return [(each.key, each.value) for each in consumer.records(until=consumer.end_offsets(partitions))]


def write_topics(trial: Trial) -> None:
    """Write several responses' worth of batches that each end in a superseded key, and then two deletions.

    This returns once compaction has dropped the first tombstone, and so would have dropped the last one.
    """
    cluster = trial.cluster
    with (
        Admin(cluster.bootstrap, tls=cluster.tls) as admin,
        Producer(cluster.bootstrap, tls=cluster.tls) as producer,
    ):
        for topic, settings in TOPICS.items():
            admin.create_topic(topic, partitions=1, settings=settings)
            admin.create_topic(f"{topic}-copy", partitions=1)
            for batch in range(BATCHES):
                for number in range(PER_BATCH):
                    producer.send(topic, b'"%s"' % (b"x" * 1_000), key=b'"user-%d-%d"' % (batch, number))
                producer.send(topic, b"%d" % batch, key=b'"progress"').result()
            for key in (b'"user-0-0"', b'"user-0-1"'):
                producer.send(topic, None, key=key).result()
    trial.wait_until("compaction ends", lambda: len(read(cluster, "compacted")) == BATCHES * PER_BATCH)


def check_copies(command: Sequence[object], trial: Trial, *options: object) -> str:
    cluster = trial.cluster
    write_topics(trial)
    for topic in TOPICS:
        trial.run(topic, [*command, cluster.kafka_bootstrap, topic, END_OFFSET, *options])
        copies, originals = read(cluster, f"{topic}-copy"), read(cluster, topic)
        assert copies == originals, f"{len(copies)} records were copied from the {len(originals)} of {topic}"
        with Consumer(cluster.bootstrap, group=topic, tls=cluster.tls) as consumer:
            (committed,) = consumer.committed(consumer.partitions_for(topic)).values()
        assert committed and committed.offset == END_OFFSET, f"group {topic} has committed {committed}"
    return "a group copied exactly the records of a plain and of a compacted topic, and committed"


def check_kafka_python(trial: Trial) -> str:
    cluster = trial.cluster
    with Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        admin.create_user(USER, PASSWORD)
        admin.add_acls([Acl(f"User:{USER}", "all", resource, "*") for resource in ("topic", "group")])
    command = [python_of("kafka-python"), HERE / "jobs" / "kafka_python_copy.py"]
    return check_copies(command, trial, cluster.tls.ca_file, USER, PASSWORD) + ", with SCRAM and PLAIN"


def check_faust(trial: Trial) -> str:
    write_topics(trial)
    command = [python_of("faust"), HERE / "jobs" / "faust_lookup.py", "worker", "--without-web", "-l", "info"]
    trial.start("faust", command, BOOTSTRAP=trial.cluster.kafka_bootstrap, END_OFFSET=str(END_OFFSET))
    (result,) = trial.wait_until("Faust has read its input", lambda: read(trial.cluster, "plain-copy"))
    keys = BATCHES * PER_BATCH - 1
    assert result[1] == b"%d" % keys, f"the table has {result[1]} keys, not {keys}"
    return f"restored {keys:,} keys from a compacted changelog that ends in a tombstone, and read its input"


KAFKA_GO = Program(
    "kafka-go", "0.4.51", partial(install_go, "kafkago"), partial(check_copies, [INSTALLED / "kafkago"])
)
OLD_SARAMA = Program(
    "sarama-1.38",
    "1.38.1",
    partial(install_go, "oldsarama"),
    partial(check_copies, [INSTALLED / "oldsarama"]),
)
KAFKA_PYTHON = Program(
    "kafka-python",
    "2.0.2",
    partial(install_python, "kafka-python", "kafka-python==2.0.2", "six", "crc32c", "lz4", "zstandard"),
    check_kafka_python,
    is_secure=True,
)
FAUST = Program(
    "faust",
    "0.15.3",
    partial(install_python, "faust", "faust-streaming==0.15.3", "aiokafka==0.12.0", "cramjam"),
    check_faust,
)
