"""A model of Kafka's transactional producer, in protocol v1 or v2, that speaks the real wire protocol.

The network repeats its requests long after they were answered. In v2 a copy may arrive at any time. In v1, a
copy of EndTxn or TxnOffsetCommit arrives before the next transaction begins, because that protocol cannot
tell it from a request of the next transaction.
"""

import asyncio
from collections import Counter

from streamkeep_broker.kafka.wire import groups
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.group_offsets import TXN_OFFSET_COMMIT
from streamkeep_broker.kafka.wire.metadata import METADATA, MetadataRequest
from streamkeep_broker.kafka.wire.transactions import END_TXN
from streamkeep_broker.transactions import machine
from tests.simulator.kafka_transactions.ledger import EXPECTED_ERRORS, FENCED, SIXTEEN_BITS
from tests.simulator.violation import require
from tests.support.kafka.transactions import Request, Session, first_error

LOG_PARTITIONS = (("log", 0), ("log", 1))
TABLE = ("table", 0)
PARTITIONS = (*LOG_PARTITIONS, TABLE)

TRANSACTION_TIMEOUT_S = 4
REQUEST_TIMEOUT_S = 3.0
RETRY_S = 0.3
REPEAT_ODDS = 0.12
LOSS_ODDS = 0.04

_FENCED = (ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_PRODUCER_EPOCH)
_COORDINATOR_RETRIES = (
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.CONCURRENT_TRANSACTIONS,
)
_PRODUCE_RETRIES = (
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.LEADER_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
)


class FencedError(Exception):
    """The broker no longer accepts the producer's epoch."""


class AbandonedError(Exception):
    """The producer has given up on a batch that is still in flight."""


class Link:
    """One producer's connections. It finds the right broker, and delays, repeats and loses messages."""

    def __init__(self, world, rng):
        self._world, self._rng = world, rng
        self._connections, self._brokers = {}, {}
        self._ambiguous = []

    async def send(self, target, requests):
        """Pipeline requests to the leader of a partition, or to a coordinator given as `(key type, key)`.

        Returns the responses that arrived in time.
        """
        if target not in self._brokers and (found := await self._find(target)) > 0:
            self._brokers[target] = found
        return await self._exchange(self._brokers[target], requests) if target in self._brokers else []

    async def retry_later(self, target):
        self._brokers.pop(target, None)
        await asyncio.sleep(RETRY_S)

    def repeat(self, target, request):
        """Have the network deliver a copy of a request later, to the broker that got the original."""
        delay_s = self._rng.choice((0.002, 0.05, 1.0, 5.0)) * self._rng.random()
        if target in self._brokers:
            self._track([request], self._deliver_late(self._brokers[target], request, delay_s))

    async def wait_for_ambiguous_requests(self):
        """Wait until no EndTxn or TxnOffsetCommit of protocol v1 is in flight."""
        while self._ambiguous:
            await asyncio.wait([self._ambiguous.pop()])

    async def _find(self, target):
        if target in PARTITIONS:
            request = Request(METADATA, MetadataRequest(topics=None), 9)
        else:
            request = Request(
                groups.FIND_COORDINATOR, groups.FindCoordinatorRequest(key_type=target[0], key=target[1]), 3
            )
        for response in await self._exchange(self._rng.choice(list(self._world.brokers)), [request]):
            if target not in PARTITIONS:
                return response.node_id
            partitions = {
                (t.name, p.partition_index): p.leader_id for t in response.topics for p in t.partitions
            }
            return partitions.get(target, -1)
        return -1

    async def _exchange(self, broker, requests):
        try:
            client = self._connections.pop(broker, None) or self._world.connect(broker)
        except OSError:
            return []
        responses = []
        exchange = self._track(requests, _collect(client, requests, responses))
        await asyncio.wait([exchange], timeout=REQUEST_TIMEOUT_S)
        if len(responses) < len(requests):
            exchange.add_done_callback(lambda _: client.writer.close())
        elif self._rng.random() < LOSS_ODDS:
            self._world.simulation.note("response lost")
            await client.close()
            return []
        else:
            self._connections[broker] = client
        return list(responses)

    async def _deliver_late(self, broker, request, delay_s):
        await asyncio.sleep(delay_s)
        try:
            client = self._world.connect(broker)
        except OSError:
            return
        responses = []
        await _collect(client, [request], responses)
        await client.close()
        for each in responses:
            self._world.simulation.note(f"late {request.api.name} {first_error(each).name}")

    def _track(self, requests, delivery):
        task = self._world.tasks.create_task(delivery)
        if any(each.api in (END_TXN, TXN_OFFSET_COMMIT) and each.version < 5 for each in requests):
            self._ambiguous.append(task)
        return task


async def _collect(client, requests, responses):
    """Append the response to each request to `responses`, until the connection breaks."""
    for sent in [client.send(*each) for each in requests]:
        try:
            responses.append(await client.receive(sent))
        except ConnectionError:
            return


class ProducerModel:
    """One run of a producer, which ends when it is fenced. The group's name is the transactional id."""

    def __init__(self, world, transactional_id, protocol, rng):
        self.is_initialized = False
        self.successor = None
        self._world, self._rng = world, rng
        self._link = Link(world, rng)
        self._session = Session(transactional_id, protocol)
        self._host = groups.TRANSACTION_KEY, transactional_id
        self._sequences = Counter()
        self._note = world.simulation.note

    async def run(self):
        try:
            await self._initialize()
            self.is_initialized = True
            while not self._world.is_ending:
                await self._transact_or_recover()
                await asyncio.sleep(self._rng.uniform(0.1, 1.7))
        except FencedError:
            self._note("producer fenced", self._session.transactional_id)

    async def _transact_or_recover(self):
        await self._link.wait_for_ambiguous_requests()
        try:
            await self._transact()
        except (FencedError, AbandonedError):
            await self._initialize()
            self._note(f"v{self._session.protocol} recovered")

    async def _transact(self):
        rng, session = self._rng, self._session
        is_zombie = self.successor is not None and self.successor.is_initialized
        transaction = self._world.ledger.begin(session.transactional_id)
        usable = LOG_PARTITIONS if self._world.table_is_resting else PARTITIONS
        partitions = rng.sample(usable, rng.randint(1, len(usable)))
        if session.protocol == 1:
            await self._ask(self._host, session.add_partitions(*partitions))
        if session.protocol == 1 and len(partitions) > 1 and rng.random() < 0.5:
            self._note("partition added but not written", str(partitions.pop()))
        for partition in partitions:
            await self._write(transaction, partition)
            if rng.random() < 0.02 and not self._world.is_calm:
                self._note("producer stalled")
                await asyncio.sleep(TRANSACTION_TIMEOUT_S + 1)
        if rng.random() < 0.4:
            await self._commit_offsets(transaction)
        commit = rng.random() < 0.6
        transaction.committed = None if commit else False
        self._adopt(await self._ask(self._host, session.end(commit=commit)))
        transaction.committed = commit
        require(not (commit and is_zombie), FENCED, f"{session} committed {transaction}")
        self._note(f"v{session.protocol} {'committed' if commit else 'aborted'}", str(transaction.serial))

    async def _initialize(self):
        self._adopt(await self._ask(self._host, self._session.init(TRANSACTION_TIMEOUT_S * 1_000)))

    def _adopt(self, response):
        old, new = self._session, self._session.after(response)
        require(new.epoch < machine.KAFKA_EPOCH_LIMIT, SIXTEEN_BITS, str(new))
        if new != old:
            self._session, self._sequences = new, Counter()
            self._note("epoch issued", str(new))
        if old.producer_id not in (-1, new.producer_id):
            self._note(f"v{new.protocol} epoch rolled over")

    async def _write(self, transaction, partition):
        """Send up to three batches at once, and resend from the first one that fails."""
        batches, values = [], transaction.records.setdefault(partition, [])
        for _ in range(self._rng.randint(1, 3)):
            sequence, count = self._sequences[partition], self._rng.randint(1, 2)
            name = f"{transaction.transactional_id} {transaction.serial} {partition[0]}-{partition[1]}"
            values += [f"{name} {sequence + each}".encode() for each in range(count)]
            batches.append(self._session.produce(partition, sequence, *values[-count:]))
            self._sequences[partition] += count
        if self._rng.random() < 0.03 and not self._world.is_calm:
            self._link.repeat(partition, batches[0])
            raise AbandonedError
        while batches:
            for response in await self._link.send(partition, batches):
                if not self._is_success(batches[0], response, _PRODUCE_RETRIES):
                    break
                self._maybe_repeat(partition, batches.pop(0))
            if batches:
                await self._link.retry_later(partition)

    async def _commit_offsets(self, transaction):
        group = self._session.transactional_id
        if self._session.protocol == 1:
            await self._ask(self._host, self._session.add_offsets(group))
        for partition in self._rng.sample(LOG_PARTITIONS, self._rng.randint(1, 2)):
            transaction.offsets.append(partition)
            request = self._session.commit_offset(group, partition, transaction.serial)
            await self._ask((groups.GROUP_KEY, group), request)

    async def _ask(self, coordinator, request):
        while True:
            for response in await self._link.send(coordinator, [request]):
                if self._is_success(request, response, _COORDINATOR_RETRIES):
                    self._maybe_repeat(coordinator, request)
                    return response
            await self._link.retry_later(coordinator)

    def _is_success(self, request, response, retriable):
        code = first_error(response)
        if code:
            self._note(f"{request.api.name} {code.name}", str(self._session))
        if code in _FENCED:
            raise FencedError
        require(
            not code or code in retriable, EXPECTED_ERRORS, f"{self._session} got {code.name}: {response}"
        )
        return not code

    def _maybe_repeat(self, target, request):
        if self._rng.random() < REPEAT_ODDS and not self._world.is_calm:
            self._link.repeat(target, request)
