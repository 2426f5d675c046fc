"""Java and librdkafka consumers with `group.protocol=consumer` share a group with the SDK's consumers.

Members come and go while the group's host is killed. `make trial NAME=kafka-mixed-group` runs more rounds.
"""

import os
import threading
import time
from collections import Counter
from contextlib import ExitStack

import confluent_kafka
import pytest

from streamkeep import blocking
from streamkeep.testing import Cluster
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.ecosystem.test_verifiable_clients import TOPIC, Program
from tests.support.kafka.java import run_tool
from tests.support.waiting import DEADLINE_S

GROUP, PARTITIONS = "mixed", 12
ROUNDS = int(os.environ.get("ROUNDS") or 2)
SLOW_CALLBACK_S = 0.3
"""How long a member keeps a revoked partition, so that a premature handover would overlap with it."""
GAINED, LOST = 1, 0


class Java:
    """Kafka's VerifiableConsumer."""

    def __init__(self, cluster, log):
        arguments = "--group-id", GROUP, "--group-protocol", "consumer", "--verbose"
        self._program = Program("verifiable-consumer", cluster, log, *arguments)

    def close(self):
        with self._program:
            self._program.stop()

    @property
    def changes(self):
        return [
            (event["timestamp"], kind, each["partition"])
            for name, kind in (("partitions_assigned", GAINED), ("partitions_revoked", LOST))
            for event in self._program.events(name)
            for each in event["partitions"]
        ]

    @property
    def values(self):
        return [int(each["value"]) for each in self._program.events("record_data")]


class InThread:
    """A consumer that polls on its own thread."""

    def __init__(self, cluster):
        self.changes, self.values = [], []
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self.run, args=[cluster])
        self._thread.start()

    def close(self):
        self._stopping.set()
        self._thread.join()

    def note(self, kind, partitions):
        time.sleep(SLOW_CALLBACK_S if kind == LOST else 0)
        self.changes += [(RealClock().now_ms(), kind, each.partition) for each in partitions]


class Librdkafka(InThread):
    def run(self, cluster):
        settings = {"bootstrap.servers": cluster.kafka_bootstrap, "group.id": GROUP, "log_level": 2}
        settings |= {"group.protocol": "consumer", "auto.offset.reset": "earliest"}
        consumer = confluent_kafka.Consumer(settings)
        consumer.subscribe(
            [f"^{TOPIC[:3]}.*"],
            on_assign=lambda _, partitions: self.note(GAINED, partitions),
            on_revoke=lambda _, partitions: self.note(LOST, partitions),
        )
        while not self._stopping.is_set():
            if (message := consumer.poll(0.1)) is not None and not message.error():
                self.values.append(int(message.value()))
        # If an assignment is pending, closing leaves the group before the revocation callback has run.
        changes = self.changes + [(RealClock().now_ms(), LOST, each) for each in owned_by(self)]
        consumer.close()
        self.changes = changes


class Sdk(InThread):
    def run(self, cluster):
        with blocking.Consumer(
            cluster.bootstrap, group=GROUP, commit_interval_ms=200, idle_timeout_ms=100
        ) as consumer:
            consumer.subscribe(
                TOPIC,
                on_assigned=lambda partitions: self.note(GAINED, partitions),
                on_revoked=lambda partitions: self.note(LOST, partitions),
            )
            while not self._stopping.is_set():
                batches = consumer.next_batches()
                self.values += [int(value) for batch in batches for value in batch.values]


def owned_by(member):
    balance = Counter()
    for _, kind, partition in list(member.changes):
        balance[partition] += 1 if kind == GAINED else -1
    return [partition for partition, count in balance.items() if count > 0]


def wait_until(condition, what):
    deadline_s = RealClock().monotonic() + DEADLINE_S
    while not condition():
        assert RealClock().monotonic() < deadline_s, f"timed out waiting for {what}"
        time.sleep(0.05)


def wait_until_balanced(members):
    def is_balanced():
        shares = [owned_by(each) for each in members]
        sizes = [len(each) for each in shares]
        return max(sizes) - min(sizes) <= 1 and sorted(sum(shares, [])) == list(range(PARTITIONS))  # noqa: RUF017

    wait_until(is_balanced, "a balanced assignment")


def count_handovers(members):
    """Replay all members' callbacks in time order, and fail if a partition ever has two owners."""
    owners, handovers = {}, 0
    changes = sorted((*change, number) for number, each in enumerate(members) for change in each.changes)
    for time_ms, kind, partition, number in changes:
        if kind == GAINED:
            history = [each for each in changes if each[2] == partition]
            assert owners.setdefault(partition, number) == number, f"two owners at {time_ms}: {history}"
            handovers += 1
        elif owners.get(partition) == number:
            del owners[partition]
    return handovers


@pytest.mark.timeout(600 + 60 * ROUNDS)
def test_no_partition_has_two_owners_while_members_and_hosts_change(tmp_path):
    with Cluster(processes=True, kafka=True, brokers=3) as cluster, ExitStack() as running:
        cluster.create_topic(TOPIC, partitions=PARTITIONS, replication_factor=3)
        producer = running.enter_context(blocking.Producer(cluster.bootstrap))
        members = [Java(cluster, tmp_path / "java.log"), Librdkafka(cluster), Sdk(cluster)]
        everybody, sent = list(members), range(ROUNDS * PARTITIONS)
        running.callback(lambda: [each.close() for each in members])
        for number in range(ROUNDS):
            wait_until_balanced(members)
            if len(members) > 3:
                members.pop(1).close()
            members.append((Librdkafka, Sdk)[number % 2](cluster))
            everybody.append(members[-1])
            time.sleep(0.4 * (number % 4 + 1))  # The host dies at a different stage of each rebalance.
            cluster.kill_leader(OFFSETS_TOPIC, partition_of_group(GROUP), timeout_s=DEADLINE_S)
            for partition in range(PARTITIONS):
                producer.send(TOPIC, b"%d" % (number * PARTITIONS + partition), partition=partition)
            wait_until_balanced(members)
            cluster.restore(timeout_s=DEADLINE_S)
        wait_until(lambda: {it for each in everybody for it in each.values} == set(sent), "every record")
        options = "--describe", "--group", GROUP, "--members"
        described = run_tool("consumer-groups", "--bootstrap-server", cluster.kafka_bootstrap, *options)

    assert sum(line.startswith(GROUP) for line in described.splitlines()) == len(members)
    print(
        f"{len(everybody)} members, {ROUNDS} hosts killed, {count_handovers(everybody)} partitions handed "
        f"over, none with two owners; all {len(sent)} records read"
    )
