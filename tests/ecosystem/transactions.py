"""Two copiers copy exactly once while they and the brokers are killed: `make trial NAME=kafka-transactions`.

Kafka's TransactionalMessageCopier uses transaction protocol v2, and the librdkafka copier uses v1. Each
copies one partition, and aborts some transactions on purpose. At the end, each is suspended and replaced,
and must find that it is fenced when it continues.
"""

import argparse
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from streamkeep import blocking
from streamkeep.testing import Cluster
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.topics import (
    OFFSETS_TOPIC,
    TRANSACTIONS_TOPIC,
    partition_of_group,
    partition_of_transactional_id,
)
from tests.support.kafka.java import KAFKA, tool

INPUT, OUTPUT = "input", "output"
RECORDS_PER_ROUND = 40_000
SMALL_TRANSACTION, LARGE_TRANSACTION = 3, 2_000
"""Small transactions make the input last through the faults, and large ones then copy the rest."""
WAIT_S = 240


class Copier:
    """The successive processes that copy one partition. `name` is their transactional id and their group."""

    def __init__(self, name, partition, cluster, folder):
        self.name, self.partition = name, partition
        self._bootstrap, self._folder = cluster.kafka_bootstrap, folder
        self._processes = []

    @property
    def process(self):
        return self._processes[-1]

    def start(self, transaction_size=SMALL_TRANSACTION):
        with self._log_path(len(self._processes)).open("w") as log:
            command = self._command(transaction_size)
            self._processes.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=log))

    def restart(self, transaction_size=SMALL_TRANSACTION):
        self.process.kill()
        self.process.wait()
        self.start(transaction_size)

    def close(self):
        for each in self._processes:
            each.kill()
            each.wait()

    def log_of(self, process):
        return self._log_path(self._processes.index(process)).read_text()

    def _log_path(self, number):
        return self._folder / f"{self.name}-{number}.log"

    def _command(self, size):
        if self.name == "librdkafka":
            program = Path(__file__).with_name("applications") / "librdkafka_copier.py"
            arguments = (self._bootstrap, INPUT, self.partition, OUTPUT, self.name, size)
            return [sys.executable, str(program), *map(str, arguments)]
        return tool(
            "transactional-message-copier",
            *("--broker-list", self._bootstrap, "--input-topic", INPUT, "--input-partition", self.partition),
            *("--output-topic", OUTPUT, "--transactional-id", self.name, "--consumer-group", self.name),
            *("--transaction-size", size, "--enable-random-aborts"),
        )


class Trial:
    def __init__(self, cluster, admin, copiers):
        self._cluster, self._admin, self._copiers = cluster, admin, copiers

    def run_round(self):
        for copier in self._copiers:
            copier.restart()
        self.wait_for_progress("killed both copiers")
        for copier in self._copiers:
            roles = {
                "output leader": (OUTPUT, copier.partition),
                "transaction host": (TRANSACTIONS_TOPIC, partition_of_transactional_id(copier.name)),
                "group host": (OFFSETS_TOPIC, partition_of_group(copier.name)),
            }
            for role, partition in roles.items():
                broker = self._cluster.kill_leader(*partition, timeout_s=WAIT_S)
                self.wait_for_progress(f"killed broker {broker}, the {role} of {copier.name}")
                self._cluster.restore(timeout_s=WAIT_S)

    def fence_zombies(self):
        zombies = [each.process for each in self._copiers]
        for copier in self._copiers:
            copier.process.send_signal(signal.SIGSTOP)
            copier.start()
        self.wait_for_progress("suspended and replaced both copiers")
        for copier, zombie in zip(self._copiers, zombies, strict=True):
            zombie.send_signal(signal.SIGCONT)
            status, log = zombie.wait(WAIT_S), copier.log_of(zombie)
            assert status and "fenced" in log.lower(), f"the {copier.name} zombie ended with {status}:\n{log}"
            print(f"the {copier.name} zombie was fenced")
        self.wait_for_progress("continued both zombies")

    def check_protocols(self):
        """Check that only in protocol v1 the stored epoch runs ahead of the client's."""
        for copier, expected in zip(self._copiers, (2, 1), strict=True):
            record = self._admin.describe_transaction(copier.name).record
            protocol = 2 if record.kafka.client_epoch == record.ticket.producer_epoch else 1
            assert protocol == expected, f"{copier.name} does not use protocol v{expected}: {record}"

    def finish(self):
        for copier in self._copiers:
            copier.restart(LARGE_TRANSACTION)
        for copier in self._copiers:
            assert copier.process.wait(WAIT_S) == 0, copier.log_of(copier.process)

    def wait_for_progress(self, event):
        """Wait until each copier has committed several more transactions."""
        deadline_s = RealClock().monotonic() + WAIT_S
        first, positions = {}, {}
        while not all(
            positions.get(each, 0) >= first.get(each, 0) + 5 * SMALL_TRANSACTION for each in self._copiers
        ):
            assert RealClock().monotonic() < deadline_s, f"no progress since the trial {event}"
            time.sleep(0.2)
            for copier in self._copiers:
                assert copier.process.poll() is None, f"{copier.name} ended:\n{copier.log_of(copier.process)}"
                with suppress(StreamkeepError):  # The group's host may be the broker that was killed.
                    offsets = self._admin.list_group_offsets([copier.name]).values_or_raise()[copier.name]
                    positions[copier] = max((each.offset for each in offsets.values()), default=0)
                    first.setdefault(copier, positions[copier])
        print(f"{event}: now at " + ", ".join(f"{each.name} {positions[each]}" for each in self._copiers))


def fill_input(cluster, count):
    for topic in (INPUT, OUTPUT):
        cluster.create_topic(topic, partitions=2, replication_factor=3)
    with blocking.Producer(cluster.bootstrap) as producer:
        for number in range(count):
            for partition in (0, 1):
                producer.send(INPUT, b"%d" % number, partition=partition)


def check_output(cluster, copiers, count):
    records = cluster.records(OUTPUT)
    for copier in copiers:
        values = [int(each.value) for each in records if each.partition == copier.partition]
        missing, repeated = count - len(set(values)), len(values) - len(set(values))
        print(
            f"{copier.name}: {len(values)} of {count} records copied, {missing} missing, {repeated} repeated"
        )
        assert values == list(range(count)), f"the output of {copier.name} differs from its input"


def main():
    parser = argparse.ArgumentParser(prog="make trial NAME=kafka-transactions", description=__doc__)
    parser.add_argument("--rounds", type=int, default=2)
    rounds = parser.parse_args().rounds
    count = RECORDS_PER_ROUND * (rounds + 1)
    KAFKA.fetch()
    with ExitStack() as running:
        folder = Path(running.enter_context(tempfile.TemporaryDirectory(prefix="streamkeep-copiers-")))
        cluster = running.enter_context(Cluster(processes=True, kafka=True, brokers=3))
        fill_input(cluster, count)
        copiers = [
            Copier(name, number, cluster, folder) for number, name in enumerate(("java", "librdkafka"))
        ]
        for copier in copiers:
            running.callback(copier.close)
            copier.start()
        trial = Trial(cluster, running.enter_context(blocking.Admin(cluster.bootstrap)), copiers)
        trial.wait_for_progress("started both copiers")
        for _ in range(rounds):
            trial.run_round()
        trial.fence_zombies()
        trial.check_protocols()
        trial.finish()
        check_output(cluster, copiers, count)


if __name__ == "__main__":
    main()
