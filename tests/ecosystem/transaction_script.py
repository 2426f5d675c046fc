"""The differential trial's scenarios about transactions, in protocols v1 and v2."""

from functools import partial

from tests.ecosystem.script import (
    DESCRIBE_PRODUCERS,
    FETCH,
    FIND_COORDINATOR,
    INIT_PRODUCER_ID,
    OFFSET_FETCH,
    TIMEOUT_MS,
    code,
    eventually,
)
from tests.ecosystem.wire_client import batch

API_VERSIONS, ADD_PARTITIONS_TO_TXN, ADD_OFFSETS_TO_TXN = (18, 4), (24, 3), (25, 3)
DESCRIBE_TRANSACTIONS, LIST_TRANSACTIONS = (65, 0), (66, 1)
PRODUCE = {1: (0, 11), 2: (0, 12)}
END_TXN = {1: (26, 4), 2: (26, 5)}
TXN_OFFSET_COMMIT = {1: (28, 4), 2: (28, 5)}
"""The key and version of these requests, by transaction protocol."""

_TRANSIENT = {
    "CONCURRENT_TRANSACTIONS",
    "COORDINATOR_LOAD_IN_PROGRESS",
    "COORDINATOR_NOT_AVAILABLE",
    "NOT_COORDINATOR",
    "NOT_ENOUGH_REPLICAS",
}


def retried(request):
    """Repeat a request, which returns a result with an error code, for as long as a client would."""
    return eventually(request, lambda result: code(result) not in _TRANSIENT)


class Producer:
    """The requests of one transactional producer. Its transactional id, topic and group have one name."""

    def __init__(self, client, name, protocol):
        self._client, self._name, self._protocol = client, name, protocol
        self.identity = {"transactional_id": name, "producer_id": -1, "producer_epoch": -1}
        client.create(name, partitions=2)
        client.open_group(name)
        retried(partial(client.call, FIND_COORDINATOR, key=name, key_type=1))

    def init(self, timeout_ms=TIMEOUT_MS, **identity):
        fields = self.identity | identity | {"transaction_timeout": timeout_ms}
        return self._adopt(retried(partial(self._client.call, INIT_PRODUCER_ID, **fields)))

    def add(self, *partitions):
        fields = {f"v3_and_below_{name}": value for name, value in self.identity.items()}
        fields["v3_and_below_topics"] = [{"name": self._name, "partitions": partitions}]

        def request():
            (topic,) = self._client.call(ADD_PARTITIONS_TO_TXN, **fields).results_by_topic_v3_and_below
            results = sorted(topic.results_by_partition, key=lambda each: each.partition_index)
            return [each.partition_error_code.name.upper() for each in results]

        return eventually(request, _TRANSIENT.isdisjoint)

    def add_offsets(self):
        return code(
            retried(partial(self._client.call, ADD_OFFSETS_TO_TXN, group_id=self._name, **self.identity))
        )

    def produce(self, sequence, partition=0, value=b"a", **identity):
        _, producer_id, epoch = (self.identity | identity).values()
        records = batch(value, producer=(producer_id, epoch, sequence), transactional=True)
        topics = [{"name": self._name, "partition_data": [{"index": partition, "records": records}]}]
        fields = {"transactional_id": self._name, "acks": -1, "timeout": TIMEOUT_MS, "topic_data": topics}
        api = PRODUCE[self._protocol]
        result = retried(lambda: self._client.call(api, **fields).responses[0].partition_responses[0])
        return code(result), result.base_offset

    def commit_offset(self, offset, partition=0, **fields):
        item = {"partition_index": partition, "committed_offset": offset, "committed_metadata": ""}
        topics = [{"name": self._name, "partitions": [item]}]
        fields = self.identity | {"group_id": self._name, "topics": topics} | fields
        api = TXN_OFFSET_COMMIT[self._protocol]
        return code(retried(lambda: self._client.call(api, **fields).topics[0].partitions[0]))

    def end(self, *, commit, protocol=None, **identity):
        api = END_TXN[protocol or self._protocol]
        result = self._adopt(
            retried(partial(self._client.call, api, committed=commit, **self.identity | identity))
        )
        eventually(self.state, lambda state: not state.startswith("Prepare"))
        return result

    def state(self):
        listed = self._client.call(LIST_TRANSACTIONS).transaction_states
        return next((each.transaction_state for each in listed if each.transactional_id == self._name), "")

    def described(self):
        """Describe the id. kio cannot decode the start time -1 of one that has no transaction."""
        (found,) = self._client.call(DESCRIBE_TRANSACTIONS, transactional_ids=[self._name]).transaction_states
        topics = [(each.topic, sorted(each.partitions)) for each in found.topics if each.topic == self._name]
        return code(found), found.transaction_state, found.producer_epoch, topics

    def stable_offsets(self):
        topics = [{"name": self._name, "partition_indexes": [0, 1]}]
        response = self._client.call(OFFSET_FETCH, group_id=self._name, topics=topics, require_stable=True)
        return [(code(each), each.committed_offset) for each in response.topics[0].partitions]

    def ends(self):
        """Return the first partition's last stable offset and high watermark."""
        topics = [{"topic": self._name, "partitions": [{"partition": 0, "partition_max_bytes": 2**20}]}]
        (found,) = self._client.call(FETCH, topics=topics, isolation_level=1).responses[0].partitions
        return found.last_stable_offset, found.high_watermark

    def _adopt(self, response):
        if getattr(response, "producer_id", -1) >= 0 and not response.error_code:
            self.identity |= {"producer_id": response.producer_id, "producer_epoch": response.producer_epoch}
        return code(response), self.identity["producer_epoch"]


def initializing(client):
    producer = Producer(client, "initialized", 1)
    features = client.call(
        API_VERSIONS, client_software_name="a", client_software_version="1"
    ).finalized_features
    yield "feature", [each.max_version_level for each in features if each.name == "transaction.version"]
    yield "unknown id", producer.add(0), producer.end(commit=True), producer.described()[0]
    yield "timeouts", producer.init(0), producer.init(10**9)
    yield "half an identity", producer.init(producer_id=5)
    yield "first", producer.init(), producer.state()
    yield "nothing to end", producer.end(commit=True), producer.end(commit=False)
    yield "bumped", producer.init(), "retried", producer.init(producer_epoch=0)
    yield "wrong epoch", producer.init(producer_epoch=7)
    yield "successor", producer.init(producer_id=-1, producer_epoch=-1), producer.init(producer_epoch=1)


def _listings(client, producer):
    filters = {
        "state_filters": ["Ongoing", "Other"],
        "producer_id_filters": [producer.identity["producer_id"]],
    }
    listed = client.call(LIST_TRANSACTIONS, **filters)
    yield (
        "listed",
        listed.unknown_state_filters,
        [each.transactional_id for each in listed.transaction_states],
    )
    yield "listed by age", client.call(LIST_TRANSACTIONS, **filters, duration_filter=10**6).transaction_states


def transactions_v1(client):
    producer = Producer(client, "v1", 1)
    producer.init()
    yield "not added", producer.produce(0), producer.commit_offset(1)
    yield "missing partition", producer.add(0, 9), producer.state()
    yield "written", producer.add(0), producer.produce(0), producer.produce(1), producer.produce(0)
    yield "other partition", producer.produce(0, 1), "gap", producer.produce(5)
    yield "offsets", producer.add_offsets(), producer.commit_offset(3), producer.commit_offset(4, 1)
    yield "offset of a stranger", producer.commit_offset(5, generation_id=1, member_id="nobody")
    yield "open", producer.described(), producer.ends(), producer.stable_offsets()
    yield from _listings(client, producer)
    yield (
        "committed",
        producer.end(commit=True),
        producer.described(),
        producer.ends(),
        producer.stable_offsets(),
    )
    yield "commit retried", producer.end(commit=True), "then aborted", producer.end(commit=False)
    yield "late batch", producer.produce(2)
    producer.add(0)
    yield "sequence continues", producer.produce(2), producer.add_offsets(), producer.commit_offset(9)
    yield "batch of the last transaction", producer.produce(1)
    yield "aborted", producer.end(commit=False), producer.ends(), producer.stable_offsets()
    yield "abort retried", producer.end(commit=False), "then committed", producer.end(commit=True)
    (partition,) = (
        client.call(DESCRIBE_PRODUCERS, topics=[{"name": "v1", "partition_indexes": [0]}])
        .topics[0]
        .partitions
    )
    (described,) = partition.active_producers
    yield "last sequence", described.last_sequence, described.current_txn_start_offset
    yield "stored epoch", described.producer_epoch


def transactions_v2(client):
    producer = Producer(client, "v2", 2)
    producer.init()
    yield "first batch missing", producer.produce(1)
    yield "written", producer.produce(0), producer.commit_offset(3), producer.described()
    yield "committed", producer.end(commit=True), producer.ends(), producer.stable_offsets()
    yield "commit retried", producer.end(commit=True, producer_epoch=0)
    yield "late abort", producer.end(commit=False, producer_epoch=0)
    yield "late writes", producer.produce(1, producer_epoch=0), producer.commit_offset(4, producer_epoch=0)
    yield "empty abort", producer.end(commit=False), producer.state()
    yield "sequence restarts", producer.produce(1)[0], producer.produce(0)
    yield "late commit", producer.end(commit=True, producer_epoch=0)
    yield "resumed in v1", producer.end(commit=True, protocol=1), producer.ends()


def fencing(client):
    zombie = Producer(client, "fenced", 1)
    zombie.init()
    zombie.add(0)
    zombie.produce(0)
    successor = Producer(client, "fenced", 1)
    yield "taken over", successor.init()[0], successor.ends()
    yield "zombie writes", zombie.produce(1), zombie.add(1), zombie.add_offsets(), zombie.commit_offset(1)
    yield "zombie ends", zombie.end(commit=True), zombie.end(commit=False), zombie.init()
    successor.add(0)
    yield "added but not written", successor.end(commit=False)[0], successor.add(0), successor.produce(0)[0]


SCENARIOS = (initializing, transactions_v1, transactions_v2, fencing)
