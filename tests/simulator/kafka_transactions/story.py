"""One seed: Kafka producers run transactions while brokers fail, replicas move and a topic is compacted."""

import asyncio
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from streamkeep import Admin
from streamkeep_broker.kafka.wire.records import READ_COMMITTED
from streamkeep_broker.log import retention_clock
from streamkeep_broker.log.compaction import rewriter
from streamkeep_broker.transactions import machine
from streamkeep_common import topics
from streamkeep_coordinator.metadata import internal_topics
from tests.simulator.groups.idle import TRUSTED_AFTER_S
from tests.simulator.groups.story import few_offsets_partitions
from tests.simulator.kafka_transactions.ledger import Ledger
from tests.simulator.kafka_transactions.producer import (
    LOG_PARTITIONS,
    PARTITIONS,
    TABLE,
    TRANSACTION_TIMEOUT_S,
    ProducerModel,
)
from tests.simulator.seed_run import Result, run_story, until
from tests.support.kafka.batches import FETCH_BY_NAME, fetch_request, rows_by_offset
from tests.support.kafka.group_member import committed
from tests.support.kafka.simulated import LISTENER, KafkaWorld

TRANSACTIONAL_IDS = ("alpha", "beta")
FAULTS_PER_SEED = 5
TABLE_SETTINGS = {"cleanup_policy": "compact", "max_compaction_lag_ms": "500", "delete_retention_ms": "500"}

SMALLER = (
    (topics, "TRANSACTIONS_PARTITIONS", 2),
    (internal_topics, "TRANSACTIONS_PARTITIONS", 2),
    (retention_clock, "TRUSTED_AFTER_S", TRUSTED_AFTER_S),
    (rewriter, "UNCHANGED_FROM_BYTES", 0),
)
"""Few idle partitions save time, and compaction keeps every batch's header, as it does for large ones."""

FEW_EPOCHS = (machine, "KAFKA_EPOCH_LIMIT", 5)
"""In odd seeds, epochs run out after a few transactions. In even ones, successors share a producer id."""

REQUIRED = (
    *(f"v{protocol} {event}" for protocol in (1, 2) for event in ("committed", "aborted", "recovered")),
    "v1 epoch rolled over",
    "v2 epoch rolled over",
    "partition added but not written",
    "producer fenced",
    "producer stalled",
    "response lost",
    "late Produce NONE",
    "late Produce OUT_OF_ORDER_SEQUENCE_NUMBER",
    "late Produce INVALID_PRODUCER_EPOCH",
    "late EndTxn NONE",
    "late EndTxn PRODUCER_FENCED",
    "late TxnOffsetCommit INVALID_PRODUCER_EPOCH",
    "late InitProducerId NONE",
    "Produce NOT_ENOUGH_REPLICAS",
    "EndTxn NOT_COORDINATOR",
    "killed",
    "power cut",
    "paused",
    "cut off",
    "markers dropped",
    "table moved",
)
"""The events that the default seeds of `make sim` must include."""


class KafkaTransactionsWorld(KafkaWorld):
    def __init__(self, simulation):
        super().__init__(simulation, brokers=3, broker_settings=LISTENER | {"compaction_check_ms": "500"})
        self.ledger = Ledger()
        self.producers = {}
        """The newest producer of each transactional id."""
        self.admin = self.tasks = None
        self.table_is_resting = self.is_calm = self.is_ending = False

    def start_producer(self, transactional_id):
        """Start a producer. Its predecessor keeps running until it finds that it is fenced."""
        rng = self.simulation.rng(f"producer {self.rng.random()}")
        producer = ProducerModel(self, transactional_id, rng.choice((1, 1, 2)), rng)
        if transactional_id in self.producers:
            self.producers[transactional_id].successor = producer
        self.producers[transactional_id] = producer
        self.tasks.create_task(self._run(transactional_id, producer))

    async def _run(self, transactional_id, producer):
        await producer.run()
        if producer.successor is None and not self.is_ending:  # A late InitProducerId has fenced it.
            self.start_producer(transactional_id)

    def image(self):
        return max(
            (each.machine.component.watch.image for each in self.brokers.values()), key=lambda it: it.index
        )

    def log_of(self, partition):
        """Return the partition's log at its leader."""
        topic = self.image().topic(partition[0])
        broker = self.brokers[topic.partitions[partition[1]].leader].machine.component
        return broker.partitions.find(topic.topic_id, partition[1]).log

    async def read_committed(self, partition):
        topic, index = partition
        client = self.connect(self.image().topic(topic).partitions[index].leader)
        request = fetch_request(topic, {index: 0}, isolation_level=READ_COMMITTED)
        found = (await client.call(FETCH_BY_NAME, request)).responses[0].partitions[0]
        assert (found.error_code, found.last_stable_offset) == (0, found.high_watermark), f"{partition} hangs"
        return [row.value for row in rows_by_offset(found.records).values()]

    async def read_offsets(self, group):
        topic = self.image().topic(topics.OFFSETS_TOPIC)
        if topic is None:
            return dict.fromkeys(LOG_PARTITIONS, -1)
        client = self.connect(topic.partitions[topics.partition_of_group(group)].leader)
        return dict(zip(LOG_PARTITIONS, await committed(client, group, LOG_PARTITIONS), strict=True))


async def crash_broker(world, rng):
    number = rng.choice(list(world.brokers))
    kind = rng.choice(("killed", "power cut"))
    world.simulation.note(kind, f"broker-{number}")
    world.brokers[number].kill() if kind == "killed" else world.brokers[number].cut_power()
    await asyncio.sleep(rng.uniform(0.1, 2.5))
    await world.start_broker(number)


async def pause_broker(world, rng):
    host = rng.choice(list(world.brokers.values()))
    world.simulation.note("paused", host.name)
    host.machine.process.pause()
    await asyncio.sleep(rng.uniform(0.5, 5))
    host.machine.process.resume()


async def cut_off_broker(world, rng):
    """Cut a broker off from the other servers. Clients still reach it."""
    host = rng.choice(list(world.brokers.values()))
    world.simulation.note("cut off", host.name)
    for other in (*world.brokers.values(), *world.coordinators.values()):
        if other is not host:
            world.fabric.cut_both(host.name, other.name)
    await asyncio.sleep(rng.uniform(0.5, 5))
    world.fabric.heal()


async def replace_producer(world, rng):
    transactional_id = rng.choice(TRANSACTIONAL_IDS)
    if world.producers[transactional_id].is_initialized:
        world.start_producer(transactional_id)
    await asyncio.sleep(1.5)


async def move_compacted_table(world, _rng):
    """Let compaction finish, and then make a replica that has seen only the compacted log the leader."""
    world.table_is_resting = True
    await asyncio.sleep(3)
    old = world.image().topic(TABLE[0]).partitions[0].replicas
    (new,) = set(world.brokers) - set(old)
    await world.admin.reassign_partitions({TABLE: [new, old[0]]})
    await world.admin.wait_until_moved(TABLE)
    await world.admin.elect_leaders([TABLE])
    world.simulation.note("table moved", f"to broker-{new}")
    world.table_is_resting = False


FAULTS = {crash_broker: 4, pause_broker: 1, cut_off_broker: 1, replace_producer: 4, move_compacted_table: 3}


async def run_producers(world):
    """Run the producers through the faults, and then until each has committed again."""
    rng = world.simulation.rng("faults")
    async with asyncio.TaskGroup() as world.tasks:
        for each in TRANSACTIONAL_IDS:
            world.start_producer(each)
        for fault in rng.choices(list(FAULTS), list(FAULTS.values()), k=FAULTS_PER_SEED):
            await asyncio.sleep(rng.uniform(0.5, 2.5))
            await fault(world, rng)
        world.is_calm = True
        before = {each: world.ledger.commits(each) for each in TRANSACTIONAL_IDS}
        await until(
            lambda: all(world.ledger.commits(each) > count for each, count in before.items()),
            60,
            "every producer commits again",
        )
        world.is_ending = True


async def story(simulation):
    world = KafkaTransactionsWorld(simulation)
    await world.start()
    async with Admin(world.client()) as world.admin:
        await world.admin.create_topic("log", partitions=len(LOG_PARTITIONS), replication_factor=3)
        await world.admin.create_topic("table", partitions=1, replication_factor=2, settings=TABLE_SETTINGS)
        try:
            await run_producers(world)
        except ExceptionGroup as failures:
            raise failures.exceptions[0] from None
        await asyncio.sleep(TRANSACTION_TIMEOUT_S + 1)  # A late request may have opened a transaction.
    if world.log_of(TABLE).compacted.dropped_end:
        simulation.note("markers dropped")
    logs = {each: await world.read_committed(each) for each in PARTITIONS}
    world.ledger.check(logs, {each: await world.read_offsets(each) for each in TRANSACTIONAL_IDS})
    assert world.failures == []
    return Result.of(simulation)


@contextmanager
def shortened(seed):
    with few_offsets_partitions(), ExitStack() as stack:
        for module, name, value in (*SMALLER, FEW_EPOCHS) if seed % 2 else SMALLER:
            stack.enter_context(patch.object(module, name, value))
        yield


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    return run_story(seed, story, shortened=shortened(seed), keep_trace=keep_trace)
