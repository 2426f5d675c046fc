"""A share group of Java's and librdkafka's workers on two topics, and the faults that it goes through."""

import itertools
import sys
from collections import Counter
from functools import partial
from pathlib import Path

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from streamkeep import blocking
from streamkeep_common.share_groups import COPY_RECORD, DEAD_LETTER_TOPIC, share_queue_name
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.ecosystem.share_groups.history import History, fate, lettered_drops, logged_drops
from tests.support.kafka.group_configs import FROM_THE_BEGINNING, configure_group
from tests.support.kafka.java import KAFKA
from tests.support.waiting import DEADLINE_S

GROUP, TOPICS, PARTITIONS = "workers", ("from-librdkafka", "from-the-sdk"), 3
QUEUES = [share_queue_name(GROUP, topic) for topic in TOPICS]
LETTERS = "dlq.workers"
LIBRARIES = ("Java", "librdkafka")
WORKERS_PER_LIBRARY = 2
HERE = Path(__file__).parent


def value_of(number):
    """Return a record's value, which tells the workers what to do with it."""
    periods = {"release": 2_003, "reject": 1_009, "retry": 101, "accept": 1}
    return f"{number} {next(word for word, period in periods.items() if number % period == 0)}".encode()


class Workload:
    def __init__(self, trial, rng, *, has_letters):
        self._has_letters = has_letters
        self._trial, self._cluster, self._rng = trial, trial.cluster, rng
        self._wait_until = partial(trial.wait_until, every_s=0.05, within_s=DEADLINE_S)
        self._admin = trial.cleanup.enter_context(blocking.Admin(self._cluster.bootstrap))
        self._settings = {"bootstrap.servers": self._cluster.kafka_bootstrap}
        self._history = History(trial.folder)
        self._starts = itertools.count()
        self._numbers = {(topic, partition): [] for topic in TOPICS for partition in range(PARTITIONS)}
        """The numbers of each partition's records."""
        self._produced = 0
        for topic in TOPICS:
            self._cluster.create_topic(topic, partitions=PARTITIONS, replication_factor=3)
        self._admin.create_topic(LETTERS, partitions=PARTITIONS, settings={"share_dead_letters": "on"})
        letters = {DEAD_LETTER_TOPIC: LETTERS, COPY_RECORD: "true"} if has_letters else {}
        configure_group(AdminClient(self._settings), GROUP, FROM_THE_BEGINNING | letters)
        self._workers = {each: [self._start(each) for _ in range(WORKERS_PER_LIBRARY)] for each in LIBRARIES}

    # --- faults, which return what they did ---

    def kill_worker(self, library):
        self._workers[library].pop(0).kill()
        self._workers[library].append(self._start(library))
        return f"killed a {library} worker"

    def kill_leader(self):
        return self._kill("a leader", *self._rng.choice(list(self._numbers)))

    def kill_queue_host(self):
        return self._kill("a queue's host", OFFSETS_TOPIC, partition_of_group(self._rng.choice(QUEUES)))

    def kill_group_host(self):
        return self._kill("the group's host", OFFSETS_TOPIC, partition_of_group(GROUP))

    def _kill(self, role, topic, partition):
        return f"killed broker {self._cluster.kill_leader(topic, partition, timeout_s=DEADLINE_S)}, {role}"

    # --- the run ---

    def run(self, records, faults):
        """Cause each fault while the workers have a backlog, which they must finish before brokers return."""
        self._wait_until("all workers have joined", self._have_joined, every_s=1)
        for step, fault in enumerate(faults, 1):
            self._cluster.restore(timeout_s=DEADLINE_S)
            numbers = range(self._produced, records * step // len(faults))
            self._produce(numbers)
            self._wait_for_deliveries(numbers.start + len(numbers) * self._rng.uniform(0.1, 0.4))
            backlog = numbers.stop - len(self._history.deliveries)
            print(f"{fault()}, with a backlog of {backlog:,}", flush=True)
            self._wait_for_deliveries(numbers.stop)
        self._wait_until("every record is finished", self._is_finished, every_s=1)
        return self._judge()

    def _start(self, library):
        name = f"{library}-{next(self._starts)}"
        arguments = self._cluster.kafka_bootstrap, GROUP, self._trial.folder / f"{name}.history", *TOPICS
        if library == "Java":
            return self._trial.start(name, KAFKA.command(str(HERE / "Worker.java"), *arguments))
        return self._trial.start(name, [sys.executable, HERE / "worker.py", *arguments])

    def _produce(self, numbers):
        theirs = Producer(self._settings | {"enable.idempotence": True, "queue.buffering.max.messages": 0})
        with blocking.Producer(self._cluster.bootstrap) as ours:
            for index, ((topic, partition), stored) in enumerate(self._numbers.items()):
                send = theirs.produce if topic == TOPICS[0] else ours.send
                for number in numbers[index :: len(self._numbers)]:
                    send(topic, value_of(number), partition=partition)
                    stored.append(number)
        assert not theirs.flush(DEADLINE_S), "librdkafka could not produce"
        self._produced = numbers.stop

    def _wait_for_deliveries(self, count):
        self._wait_until(f"{count:.0f} records are delivered", lambda: self._history.read() >= count)

    def _have_joined(self):
        return any(
            (each.group, each.members) == (GROUP, WORKERS_PER_LIBRARY * len(LIBRARIES))
            for each in self._admin.list_groups()
        )

    def _is_finished(self):
        for queue in () if self._has_letters else QUEUES:
            self._admin.discard_dead_letters(queue)
        queues = map(self._admin.describe_queue, QUEUES)
        return not any(each.is_incomplete or each.backlog or each.leased or each.waiting for each in queues)

    def _read_letters(self):
        places = [(LETTERS, each) for each in range(PARTITIONS)]
        ends = self._admin.list_offsets(dict.fromkeys(places, "latest")).values_or_raise()
        with blocking.Consumer(self._cluster.bootstrap) as reader:
            reader.assign(places)
            letters = list(reader.records(until={each: ends[each].offset for each in places}))
        drops, numbers = lettered_drops(letters)
        for (topic, partition, offset), number in numbers.items():
            assert self._numbers[topic, partition][offset] == number, f"the letter of {number} is misplaced"
        print(f"{len(drops):,} records have {len(letters):,} dead letters")
        return drops

    def _judge(self):
        history, queues = self._history, list(map(self._admin.describe_queue, QUEUES))
        drops = logged_drops("".join(each.read_text() for each in self._trial.server_logs))
        if self._has_letters:
            assert not drops, f"{len(drops)} records were dropped without a dead letter"
            drops = self._read_letters()
        assert history.read() == self._produced, "records were delivered that nobody produced"
        fates = Counter(
            fate(number, history.deliveries[*partition, offset], drops.get((*partition, offset)))
            for partition, numbers in self._numbers.items()
            for offset, number in enumerate(numbers)
        )
        accepted = sum(count for name, count in fates.items() if name.startswith("accepted"))
        counted = (
            sum(each.acknowledged for each in queues),
            sum(each.discarded + each.dead_lettered for each in queues),
        )
        assert counted == (accepted, self._produced - accepted), f"the queues count {counted} for {fates}"
        for library in LIBRARIES:
            share = sum(count for name, count in history.confirmed.items() if name.startswith(library))
            assert share, f"{library}'s workers acknowledged nothing"
            print(f"{library} had {share:,} acknowledgements confirmed")
        found = "; ".join(f"{count:,} {name}" for name, count in fates.most_common())
        return f"{self._produced:,} records: {found}. None came again after its confirmation."
