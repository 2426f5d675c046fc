"""Moves a topic and two consumer groups from a real Kafka to Streamkeep: `make trial NAME=kafka-migration`.

The topic has committed and aborted transactions, compressed batches and a deleted beginning. A group of
Kafka's Java console consumer and a group of librdkafka read half of it in Kafka. The link is killed once
while it copies. After the switchover, the same clients continue with only the bootstrap address changed.
"""

import asyncio
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, contextmanager
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from streamkeep.blocking import Admin
from streamkeep.testing import Cluster
from tests.bench.peers.kafka import Kafka
from tests.support.cli.program import STREAMCTL
from tests.support.kafka.java import KAFKA, QUICK_START, VERSION, tool
from tests.support.waiting import DEADLINE_S, until

TOPIC, PARTITIONS, PER_TRANSACTION, DELETED = "orders", 6, 1_000, 7


def create_topic(address):
    admin = AdminClient({"bootstrap.servers": address})
    config = {"retention.ms": "86400000", "flush.ms": "60000"}
    admin.create_topics([NewTopic(TOPIC, PARTITIONS, 1, config=config)])[TOPIC].result()


def write(address, numbers):
    """Commit the numbers in transactions, each of which is followed by an aborted one."""
    producer = Producer(
        {"bootstrap.servers": address, "transactional.id": "shop", "compression.type": "zstd"}
    )
    producer.init_transactions(DEADLINE_S)
    for start in range(0, len(numbers), PER_TRANSACTION):
        producer.begin_transaction()
        for number in numbers[start : start + PER_TRANSACTION]:
            headers = [("number", b"%d" % number), ("empty", None)]
            producer.produce(
                TOPIC, b"%d" % number, b"k%d" % (number % 97), number % PARTITIONS, headers=headers
            )
        producer.commit_transaction(DEADLINE_S)
        producer.begin_transaction()
        for partition in range(PARTITIONS):
            producer.produce(TOPIC, b"-1", partition=partition)
        producer.flush(DEADLINE_S)
        producer.abort_transaction(DEADLINE_S)


def delete_beginning(address):
    """Delete the first records of partition 0, and return their numbers."""
    admin = AdminClient({"bootstrap.servers": address})
    for future in admin.delete_records([TopicPartition(TOPIC, 0, DELETED)]).values():
        future.result()
    return range(0, DELETED * PARTITIONS, PARTITIONS)


def read_with_librdkafka(address, count, group="librdkafka"):
    """Read `count` records as a group, commit them, and return everything about them.

    The commit names its offsets, so that it covers exactly the records that were returned.
    """
    properties = {"bootstrap.servers": address, "group.id": group, "auto.offset.reset": "earliest"}
    consumer, records = (
        Consumer({**properties, "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}),
        [],
    )
    consumer.subscribe([TOPIC])
    while len(records) < count and (each := consumer.poll(60)) is not None:
        assert each.error() is None, each.error()
        place = (each.partition(), each.offset())
        records.append((int(each.value()), *place, each.key(), each.timestamp(), each.headers()))
    ends = {partition: offset + 1 for _, partition, offset, *_ in records}
    consumer.commit(offsets=[TopicPartition(TOPIC, *each) for each in ends.items()], asynchronous=False)
    consumer.close()
    return records


def read_with_java(address, count):
    arguments = ["--bootstrap-server", address, "--topic", TOPIC, "--group", "java", "--from-beginning"]
    arguments += [
        "--isolation-level",
        "read_committed",
        "--max-messages",
        str(count),
        "--timeout-ms",
        "60000",
    ]
    done = subprocess.run(tool("console-consumer", *arguments), capture_output=True, text=True, check=True)
    return [int(line) for line in done.stdout.splitlines() if line.lstrip("-").isdigit()]


@contextmanager
def link_process(file):
    with subprocess.Popen([*STREAMCTL, "mirror", "run", str(file)]) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_until(condition):
    def is_met():
        time.sleep(0.2)
        return condition()

    return asyncio.run(until(is_met, 10 * DEADLINE_S))


def migrate(kafka, cluster, file, later_numbers):
    """Copy the topic while more is written to it, with a kill of the link, and switch over."""
    with Admin(cluster.bootstrap) as admin:

        def is_copied():
            topics = [topic for link in admin.list_mirrors() for topic in link.topics]
            return bool(topics) and topics[0].lag_records == 0 and topics[0].lag_s is not None

        with link_process(file):
            print(f"the first copy took {wait_until(is_copied):.1f} s")
            write(kafka, later_numbers[: len(later_numbers) // 2])
        with link_process(file):
            write(kafka, later_numbers[len(later_numbers) // 2 :])
            time.sleep(3)  # Lets the status catch up with the last records.
            wait_until(is_copied)
            subprocess.run([*STREAMCTL, "mirror", "status", "move-in", "-b", cluster.bootstrap], check=True)
            subprocess.run([*STREAMCTL, "mirror", "switchover", str(file), "--yes"], check=True)


def is_exact(client, numbers, wanted):
    counts = Counter(numbers)
    missed, repeated = len(wanted - counts.keys()), counts.total() - len(counts)
    unexpected = len(counts.keys() - wanted)
    print(f"{client}: {counts.total():,} read, {missed} missed, {repeated} repeated, {unexpected} unexpected")
    if missed:
        print(f"  the first that were missed: {sorted(wanted - counts.keys())[:10]}")
    return not (missed or repeated or unexpected)


def run(kafka, cluster, work, total):
    numbers, added = range(total), range(total, total + PER_TRANSACTION)
    create_topic(kafka)
    write(kafka, numbers[: total * 3 // 4])
    wanted = {*numbers, *added}.difference(delete_beginning(kafka))
    half, rest = total // 2, len(wanted) - total // 2
    by_java, by_librdkafka = read_with_java(kafka, half), read_with_librdkafka(kafka, half)
    file = work / "link.toml"
    file.write_text(
        f'name = "move-in"\nsource = "kafka://{kafka}"\ndestination = "{cluster.bootstrap}"\ntopics = ["*"]\n'
    )
    migrate(kafka, cluster, file, numbers[total * 3 // 4 :])
    addresses, count = (kafka, cluster.kafka_bootstrap), len(wanted) - len(added)
    theirs, ours = (sorted(read_with_librdkafka(each, count, "comparison")) for each in addresses)
    is_equal = theirs == ours and len(ours) == count
    print(f"{len(ours):,} records have the same offsets, keys, values, timestamps and headers: {is_equal}")
    write(cluster.kafka_bootstrap, added)
    by_java += read_with_java(cluster.kafka_bootstrap, rest)
    by_librdkafka += read_with_librdkafka(cluster.kafka_bootstrap, rest)
    results = [
        is_exact(f"Java client {VERSION}", by_java, wanted),
        is_exact("librdkafka", [each[0] for each in by_librdkafka], wanted),
    ]
    return is_equal and all(results)


def main(total):
    KAFKA.fetch()
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="streamkeep-migration-")))
        kafka = Kafka(work, jvm=QUICK_START)
        stack.callback(kafka.stop)
        kafka.start()
        cluster = stack.enter_context(Cluster(processes=True, kafka=True))
        return 0 if run(kafka.bootstrap, cluster, work, total) else 1


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1])))
