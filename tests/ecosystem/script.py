"""The client script of the differential trial. Each scenario yields named observations of one broker."""

import time
from collections import Counter

from streamkeep_common.seams.real.clock import RealClock
from tests.ecosystem.wire_client import WireClient, batch, records_of

PRODUCE, FETCH, LIST_OFFSETS, METADATA = (0, 9), (1, 12), (2, 7), (3, 12)
OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR = (8, 8), (9, 7), (10, 3)
JOIN_GROUP, HEARTBEAT, LEAVE_GROUP, SYNC_GROUP = (11, 7), (12, 4), (13, 4), (14, 5)
DESCRIBE_GROUPS, LIST_GROUPS, CREATE_TOPICS, DELETE_TOPICS = (15, 5), (16, 4), (19, 7), (20, 6)
DELETE_RECORDS, INIT_PRODUCER_ID, OFFSET_FOR_LEADER_EPOCH = (21, 2), (22, 4), (23, 4)
DESCRIBE_CONFIGS, DESCRIBE_LOG_DIRS, CREATE_PARTITIONS = (32, 4), (35, 4), (37, 3)
DELETE_GROUPS, INCREMENTAL_ALTER_CONFIGS, OFFSET_DELETE, DESCRIBE_PRODUCERS = (
    (42, 2),
    (44, 1),
    (47, 0),
    (61, 0),
)

CONSUMER_GROUP_HEARTBEAT, CONSUMER_GROUP_DESCRIBE = (68, 1), (69, 1)
DESCRIBE_ACLS, CREATE_ACLS, DELETE_ACLS = (29, 3), (30, 3), (31, 3)

TOPIC, BROKER = 2, 4
SET, DELETE, APPEND, SUBTRACT = range(4)
EARLIEST, LATEST, MAX_TIMESTAMP = -2, -1, -3
NOW_MS = RealClock().now_ms()
TIMEOUT_MS = 30_000
PROTOCOL = {"protocol_type": "custom", "protocol_name": "range"}


def code(result):
    return result.error_code.name.upper()


def eventually(read, is_ready):
    """Read until the value is ready, because Kafka's brokers learn of a change after it is acknowledged."""
    deadline = RealClock().monotonic() + TIMEOUT_MS / 1_000
    while not is_ready(value := read()) and RealClock().monotonic() < deadline:
        time.sleep(0.05)
    return value


class Client(WireClient):
    """The requests that the scenarios repeat, each for one topic, partition or group."""

    def __init__(self, address):
        super().__init__(address)
        self.address = address

    def create(self, name, partitions=1, replicas=1, configs=(), *, assignments=(), validate_only=False):
        topic = {"name": name, "num_partitions": partitions, "replication_factor": replicas}
        topic |= {"assignments": assignments, "configs": [{"name": k, "value": v} for k, v in configs]}
        response = self.call(CREATE_TOPICS, topics=[topic], timeout=TIMEOUT_MS, validate_only=validate_only)
        if not (response.topics[0].error_code or validate_only):
            eventually(lambda: self.offset(name, LATEST), lambda found: found[0] == "NONE")
        return code(response.topics[0])

    def delete(self, *topics):
        return sorted(map(code, self.call(DELETE_TOPICS, topics=topics, timeout=TIMEOUT_MS).responses))

    def grow(self, name, count):
        topic = {"name": name, "count": count, "assignments": None}
        return code(self.call(CREATE_PARTITIONS, topics=[topic], timeout=TIMEOUT_MS).results[0])

    def metadata(self, name):
        (topic,) = self.call(METADATA, topics=[{"name": name}], allow_auto_topic_creation=False).topics
        return code(topic), len(topic.partitions), topic.is_internal

    def configs(self, name, *keys, kind=TOPIC):
        resource = {"resource_type": kind, "resource_name": name, "configuration_keys": keys or None}
        (result,) = self.call(DESCRIBE_CONFIGS, resources=[resource]).results
        return code(result), {each.name: (each.value, each.config_source) for each in result.configs}

    def alter(self, name, *changes, kind=TOPIC):
        configs = [{"config_operation": op, "name": key, "value": value} for op, key, value in changes]
        resource = {"resource_type": kind, "resource_name": name, "configs": configs}
        return code(self.call(INCREMENTAL_ALTER_CONFIGS, resources=[resource]).responses[0])

    def produce(self, name, data, partition=0, acks=-1):
        topic = {"name": name, "partition_data": [{"index": partition, "records": data}]}
        response = self.call(PRODUCE, acks=acks, timeout=TIMEOUT_MS, topic_data=[topic])
        (result,) = response.responses[0].partition_responses
        return code(result), result.base_offset

    def fetch(self, name, offset, partition=0, max_bytes=2**20, **fields):
        wanted = {"partition": partition, "fetch_offset": offset, "partition_max_bytes": max_bytes, **fields}
        (result,) = self.call(FETCH, topics=[{"topic": name, "partitions": [wanted]}]).responses[0].partitions
        return result

    def fetched(self, *arguments, **fields):
        result = self.fetch(*arguments, **fields)
        offsets = [each.offset for each in records_of(result.records)]
        return (
            code(result),
            offsets,
            result.log_start_offset,
            result.high_watermark,
            result.last_stable_offset,
        )

    def offset(self, name, timestamp, partition=0):
        topic = {"name": name, "partitions": [{"partition_index": partition, "timestamp": timestamp}]}
        (result,) = self.call(LIST_OFFSETS, replica_id=-1, topics=[topic]).topics[0].partitions
        return code(result), result.offset, result.timestamp

    def truncate(self, name, offset):
        topic = {"name": name, "partitions": [{"partition_index": 0, "offset": offset}]}
        (result,) = self.call(DELETE_RECORDS, topics=[topic], timeout=TIMEOUT_MS).topics[0].partitions
        return code(result), result.low_watermark

    def open_group(self, group):
        eventually(lambda: self.call(FIND_COORDINATOR, key=group), lambda found: not found.error_code)
        eventually(lambda: self.call(OFFSET_FETCH, group_id=group), lambda found: not found.error_code)

    def commit(self, group, topic, offset, *, partition=0, metadata="", generation=-1, member_id=""):
        one = {"partition_index": partition, "committed_offset": offset, "committed_metadata": metadata}
        member = {"generation_id_or_member_epoch": generation, "member_id": member_id}
        topics = [{"name": topic, "partitions": [one]}]
        return code(self.call(OFFSET_COMMIT, group_id=group, topics=topics, **member).topics[0].partitions[0])

    def committed(self, group, topic=None):
        topics = topic and [{"name": topic, "partition_indexes": [0]}]
        response = self.call(OFFSET_FETCH, group_id=group, topics=topics)
        partitions = ((each.name, it) for each in response.topics for it in each.partitions)
        return code(response), [(name, code(it), it.committed_offset, it.metadata) for name, it in partitions]

    def send_join(self, group, member_id="", protocol="range", **fields):
        defaults = {"session_timeout": TIMEOUT_MS, "rebalance_timeout": TIMEOUT_MS, "protocol_type": "custom"}
        protocols = [{"name": protocol, "metadata": b"metadata"}] if protocol else []
        self.send(JOIN_GROUP, group_id=group, member_id=member_id, protocols=protocols, **defaults | fields)

    def join(self, *arguments, **fields):
        self.send_join(*arguments, **fields)
        return self.receive(JOIN_GROUP)

    def group(self, group):
        (found,) = self.call(DESCRIBE_GROUPS, groups=[group]).groups
        assignments = sorted(each.member_assignment for each in found.members)
        return code(found), found.group_state, found.protocol_type, found.protocol_data, assignments

    def delete_group(self, group):
        return code(self.call(DELETE_GROUPS, groups_names=[group]).results[0])


def creating_topics(client):
    yield "new", client.create("orders", 2), client.metadata("orders")
    yield "existing", client.create("orders")
    for name in ("", ".", "a b", "x" * 250):
        yield f"named {name[:5]!r}", client.create(name), client.metadata(name)
    yield "colliding name", client.create("a.b"), client.create("a_b")
    for count in (0, -2):
        yield f"{count} partitions", client.create("bad", count)
        yield f"{count} replicas", client.create("bad", 1, count)
    yield "too many replicas", client.create("bad", 1, 2)
    yield "default partitions", client.create("default", -1, -1), client.metadata("default")
    yield "validate only", client.create("dry", validate_only=True), client.metadata("dry")
    assignments = [{"partition_index": 0, "broker_ids": [1]}]
    yield "assignment", client.create("assigned", -1, -1, assignments=assignments)
    twice = [{"name": "twice", "num_partitions": 1, "replication_factor": 1}] * 2
    yield "listed twice", list(map(code, client.call(CREATE_TOPICS, topics=twice, timeout=TIMEOUT_MS).topics))


def changing_topics(client):
    client.create("growing", 2)
    yield "more partitions", client.grow("growing", 3)
    yield "partition count", eventually(lambda: client.metadata("growing"), lambda found: found[1] == 3)
    for count in (3, 2, 0):
        yield f"to {count} partitions", client.grow("growing", count)
    yield "partitions of a missing topic", client.grow("missing", 3)
    topics = [{"topic": "growing", "partitions": [0]}]
    (directory,) = client.call(DESCRIBE_LOG_DIRS, topics=topics).results
    yield "log directory", [(t.name, p.partition_size) for t in directory.topics for p in t.partitions]
    yield "delete twice at once", client.delete({"name": "growing"}, {"name": "growing"})
    yield "delete", client.delete({"name": "growing"})
    yield "delete again", client.delete({"name": "growing"})
    yield "delete an invalid name", client.delete({"name": "a b"})
    yield "delete nothing", client.delete({"name": None})


def topic_configs(client):
    client.create("plain")
    for name, described in sorted(client.configs("plain")[1].items()):
        yield f"default {name}", described[0]
    for number, (name, value) in enumerate(CONFIG_VALUES):
        outcome = client.create(f"configured-{number}", configs=[(name, value)])
        yield f"{name}={value}", outcome, client.configs(f"configured-{number}", name)[1].get(name)
    repeated = [("retention.ms", "1000"), ("retention.ms", "2000")]
    yield "repeated", client.create("repeated", configs=repeated), client.configs("repeated", "retention.ms")
    yield "missing topic", client.configs("missing")
    yield "invalid topic", client.configs("a b")
    yield "other broker", client.configs("7", kind=BROKER)
    yield "broker id", client.configs("1", "node.id", kind=BROKER)


CONFIG_VALUES = (
    *(("retention.ms", value) for value in ("1000", "-1", "-2", "7d", "", None, str(2**63 - 1))),
    *(("cleanup.policy", value) for value in ("compact", "compact,delete", "delete,compact", "none")),
    *(("min.cleanable.dirty.ratio", value) for value in ("0.01", "2")),
    *(("message.timestamp.type", value) for value in ("LogAppendTime", "append")),
    ("retention.bytes", "1048576"),
    ("max.compaction.lag.ms", str(2**63 - 1)),
    ("min.insync.replicas", "0"),
    ("unclean.leader.election.enable", "true"),
    ("segment.bytes", "100"),
    ("max.message.bytes", "20000000"),
    *(("compression.type", value) for value in ("zstd", "producer", "nonsense")),
    *(("compression.gzip.level", value) for value in ("-1", "0", "9")),
    *(("segment.index.bytes", value) for value in ("1048576", "3", str(2**31))),
    *(("flush.messages", value) for value in ("1", "0")),
    *(("preallocate", value) for value in ("true", "yes")),
    *(("leader.replication.throttled.replicas", value) for value in ("*", "", "0:1,1:1", "1")),
    ("min.insync.replicas", "20"),
    ("retention.bytes", "-5"),
    ("cleanup.policy", ""),
    ("remote.storage.enable", "true"),
    *((name, str(2**31)) for name in ("segment.bytes", "max.message.bytes", "min.insync.replicas")),
    *((name, "-1") for name in ("max.compaction.lag.ms", "message.timestamp.after.max.ms")),
    ("internal.segment.bytes", "1024"),
    ("no.such.config", "1"),
)


def altering_configs(client):
    client.create("altered")

    def after(*change):
        name = change[1]
        before, outcome = client.configs("altered", name), client.alter("altered", change)
        return outcome, eventually(lambda: client.configs("altered", name), lambda now: now != before)

    yield "set", after(SET, "retention.ms", "5000")
    yield "delete", after(DELETE, "retention.ms", None)
    yield "append", after(APPEND, "cleanup.policy", "compact")[0]
    yield "subtract", after(SUBTRACT, "cleanup.policy", "delete")
    yield "append to a number", client.alter("altered", (APPEND, "retention.ms", "1"))
    yield "set to null", client.alter("altered", (SET, "retention.ms", None))
    yield "set twice", client.alter("altered", *[(SET, "retention.ms", "1")] * 2)
    yield "unknown name", client.alter("altered", (SET, "no.such.config", "1"))
    yield "delete an unknown name", client.alter("altered", (DELETE, "no.such.config", None))
    lags = (SET, "min.compaction.lag.ms", "6"), (SET, "max.compaction.lag.ms", "5")
    yield "contradictory lags", client.alter("altered", *lags)
    yield "missing topic", client.alter("missing", (SET, "retention.ms", "1"))
    yield "broker", client.alter("1", (SET, "log.cleaner.threads", "2"), kind=BROKER)
    throttle = "leader.replication.throttled.rate"
    yield "delete a broker's throttle", client.alter("1", (DELETE, throttle, None), kind=BROKER)


def producing(client):
    client.create("produced", configs=[("max.message.bytes", "10000")])
    client.create("compacted", configs=[("cleanup.policy", "compact")])
    yield (
        "two batches",
        client.produce("produced", batch(b"a", b"b")),
        client.produce("produced", batch(b"c")),
    )
    yield "acks=1", client.produce("produced", batch(b"d"), acks=1)
    yield "acks=2", client.produce("produced", batch(b"d"), acks=2)
    yield "missing topic", client.produce("missing", batch(b"a"))
    yield "missing partition", client.produce("produced", batch(b"a"), partition=1)
    yield "too large", client.produce("produced", batch(bytes(20_000)))
    yield "large but compressed", client.produce("produced", batch(bytes(20_000), codec=1))
    yield "wrong checksum", client.produce("produced", batch(b"abc")[:-2] + b"x\0")
    yield "cut short", client.produce("produced", batch(b"abc")[:-2])
    yield "two batches at once", client.produce("produced", batch(b"a") + batch(b"b"))
    yield "no batch", client.produce("produced", b"")
    yield "far in the future", client.produce("produced", batch(b"a", timestamp=NOW_MS + 10**9))
    yield "no key in a compacted topic", client.produce("compacted", batch(b"a", key=None))
    client.open_group("any")
    yield "internal topic", client.produce("__consumer_offsets", batch(b"a"))


def idempotence(client):
    client.create("idempotent")
    issued = eventually(
        lambda: client.call(INIT_PRODUCER_ID, transactional_id=None), lambda found: not found.error_code
    )

    def produce(epoch, sequence):
        return client.produce("idempotent", batch(b"a", b"b", producer=(issued.producer_id, epoch, sequence)))

    yield "first epoch", issued.producer_epoch
    yield "in order", produce(0, 0), produce(0, 2)
    yield "retries", produce(0, 2), produce(0, 0)
    yield "gap", produce(0, 9)
    yield "overlap", produce(0, 3)
    yield "new epoch with a gap", produce(1, 4)
    yield "new epoch", produce(1, 0)
    yield "old epoch", produce(0, 4)
    yield "older than five batches", [produce(1, sequence) for sequence in (2, 4, 6, 8, 10, 12, 0)][-1]
    topics = [{"name": "idempotent", "partition_indexes": [0]}]
    (partition,) = client.call(DESCRIBE_PRODUCERS, topics=topics).topics[0].partitions
    yield "described", [(each.producer_epoch, each.last_sequence) for each in partition.active_producers]


def fetching(client):
    client.create("fetched")
    yield "empty", client.fetched("fetched", 0)
    yield "empty offsets", [client.offset("fetched", each) for each in (EARLIEST, LATEST, MAX_TIMESTAMP, 0)]
    client.produce("fetched", batch(b"a", None, b"", timestamp=NOW_MS, headers=[("h", None), ("h", b"")]))
    client.produce("fetched", batch(b"d", b"e", key=None, timestamp=NOW_MS - 10, codec=1))
    records = records_of(client.fetch("fetched", 0).records)
    yield "records", [(each.key, each.value, each.timestamp - NOW_MS, each.headers) for each in records]
    for offset in (0, 4, 5, 6, -1):
        yield f"from {offset}", client.fetched("fetched", offset)
    yield "one byte", client.fetched("fetched", 0, max_bytes=1)
    yield "missing topic", client.fetched("missing", 0)
    yield "missing partition", client.fetched("fetched", 0, partition=1)
    yield "future leader epoch", client.fetched("fetched", 0, current_leader_epoch=99)[0]
    for name, timestamp in {"earliest": EARLIEST, "latest": LATEST, "max": MAX_TIMESTAMP}.items():
        yield f"offset {name}", client.offset("fetched", timestamp)
    for delta in (-10, 1, 100):
        yield f"offset at {delta} ms", client.offset("fetched", NOW_MS + delta)
    yield "offset of a missing topic", client.offset("missing", LATEST)
    topics = [{"topic": "fetched", "partitions": [{"partition": 0, "leader_epoch": 99}]}]
    (end,) = client.call(OFFSET_FOR_LEADER_EPOCH, topics=topics).topics[0].partitions
    yield "end of a future epoch", code(end), end.leader_epoch, end.end_offset


def deleting_records(client):
    client.create("truncated")
    client.create("table", configs=[("cleanup.policy", "compact")])
    for name in ("truncated", "table"):
        client.produce(name, batch(b"a", b"b", b"c", b"d"))
    for offset in (2, 1, 9, -2):
        yield f"before {offset}", client.truncate("truncated", offset)
    yield "fetch below the start", client.fetched("truncated", 1)
    yield "earliest", client.offset("truncated", EARLIEST)
    yield "everything", client.truncate("truncated", -1)
    yield "compacted topic", client.truncate("table", 1)
    yield "missing topic", client.truncate("missing", 1)


def committing(client):
    client.create("read")
    client.open_group("simple")
    yield (
        "unknown group",
        client.committed("simple", "read"),
        client.committed("simple"),
        client.group("simple"),
    )
    yield "member of an unknown group", client.commit("simple", "read", 1, generation=1, member_id="m")
    yield "beyond the end", client.commit("simple", "read", 7, metadata="m"), client.committed("simple")
    yield "null metadata", client.commit("simple", "read", 8, metadata=None), client.committed("simple")
    yield "long metadata", client.commit("simple", "read", 9, metadata="m" * 5_000)
    yield "missing topic", client.commit("simple", "missing", 1), client.committed("simple", "missing")
    yield "missing partition", client.commit("simple", "read", 1, partition=1)
    yield "negative offset", client.commit("simple", "read", -1), client.committed("simple", "read")
    client.commit("simple", "read", 1)
    yield "described", client.group("simple")
    listed = client.call(LIST_GROUPS).groups
    yield "listed", [(each.protocol_type, each.group_state) for each in listed if each.group_id == "simple"]
    topics = [{"name": "read", "partitions": [{"partition_index": 0}]}]
    deleted = client.call(OFFSET_DELETE, group_id="simple", topics=topics)
    yield "offset deleted", code(deleted), code(deleted.topics[0].partitions[0]), client.committed("simple")
    yield "offset of an unknown group deleted", code(client.call(OFFSET_DELETE, group_id="no", topics=topics))
    client.commit("simple", "read", 1)
    yield "group deleted", client.delete_group("simple"), client.delete_group("simple")
    yield "offsets of the deleted group", client.committed("simple")


def refused_joins(client):
    client.open_group("refusing")
    yield "no group id", code(client.join(""))
    yield "no protocol", code(client.join("refusing", protocol=None))
    yield "no protocol type", code(client.join("refusing", protocol_type=""))
    for timeout_ms in (10, 2_000, 2 * 10**6):
        yield f"session of {timeout_ms} ms", code(client.join("refusing", session_timeout=timeout_ms))
    yield "unknown member", code(client.join("refusing", "nobody"))
    stranger = {"group_id": "absent", "generation_id": 1, "member_id": "nobody"}
    client.open_group("absent")
    yield "heartbeat in an unknown group", code(client.call(HEARTBEAT, **stranger))
    yield "sync in an unknown group", code(client.call(SYNC_GROUP, **stranger, **PROTOCOL))
    left = client.call(LEAVE_GROUP, group_id="absent", members=[{"member_id": "nobody"}])
    yield "leaving an unknown group", code(left), list(map(code, left.members))


def rebalancing(client):
    client.create("shared")
    client.open_group("pair")
    required = client.join("pair")
    first = client.join("pair", required.member_id)
    yield "first join", code(required), code(first), first.generation_id, first.leader == first.member_id
    yield "joined", first.protocol_type, first.protocol_name, [each.metadata for each in first.members]
    me = {"group_id": "pair", "generation_id": 1, "member_id": first.member_id}
    as_member = {"generation": 1, "member_id": first.member_id}
    yield "before the sync", client.group("pair"), code(client.call(HEARTBEAT, **me))
    yield "commit before the sync", client.commit("pair", "shared", 1, **as_member)
    synced = client.call(
        SYNC_GROUP, **me, **PROTOCOL, assignments=[{"member_id": first.member_id, "assignment": b"all"}]
    )
    yield "synced", code(synced), synced.assignment, client.group("pair")
    yield "wrong generation", code(client.call(HEARTBEAT, **me | {"generation_id": 2}))
    yield "commit of a wrong generation", client.commit("pair", "shared", 1, **as_member | {"generation": 2})
    yield "commit of a stranger", client.commit("pair", "shared", 1)
    yield "delete while in use", client.delete_group("pair")
    yield "other protocol", code(client.join("pair", protocol="other"))
    yield "other protocol type", code(client.join("pair", protocol_type="other"))
    other = Client(client.address)
    other.send_join("pair", other.join("pair").member_id)
    yield "told to rejoin", eventually(lambda: code(client.call(HEARTBEAT, **me)), lambda now: now != "NONE")
    yield "commit before rejoining", client.commit("pair", "shared", 2, **as_member), client.group("pair")[:2]
    joined = [client.join("pair", first.member_id), other.receive(JOIN_GROUP)]
    other.close()
    yield "second generation", Counter((each.generation_id, len(each.members)) for each in joined)
    members = [{"member_id": each.member_id} for each in joined] + [{"member_id": "nobody"}]
    left = client.call(LEAVE_GROUP, group_id="pair", members=members)
    yield "left", code(left), list(map(code, left.members)), client.group("pair"), client.committed("pair")


def static_members(client):
    client.open_group("static")
    first = client.join("static", group_instance_id="a")
    me = {"group_id": "static", "generation_id": 1, "member_id": first.member_id, "group_instance_id": "a"}
    client.call(
        SYNC_GROUP, **me, **PROTOCOL, assignments=[{"member_id": first.member_id, "assignment": b"all"}]
    )
    second = client.join("static", group_instance_id="a")
    yield "replaced", code(first), code(second), second.generation_id, second.member_id != first.member_id
    yield "successor", client.call(SYNC_GROUP, **me | {"member_id": second.member_id}, **PROTOCOL).assignment
    yield "predecessor", code(client.call(HEARTBEAT, **me))
    members = [{"group_instance_id": name} for name in ("a", "b")]
    yield "removed", list(map(code, client.call(LEAVE_GROUP, group_id="static", members=members).members))


class Consumer:
    """A member of a group that uses the consumer protocol of KIP-848."""

    def __init__(self, client, group, member_id, **identity):
        self.client, self.identity = client, {"group_id": group, "member_id": member_id, **identity}
        self.epoch, self.assignment = 0, []

    @property
    def partitions(self):
        return sorted(number for topic in self.assignment for number in topic["partitions"])

    def send(self, **fields):
        response = self.client.call(
            CONSUMER_GROUP_HEARTBEAT, **self.identity | {"member_epoch": self.epoch} | fields
        )
        self.epoch = self.epoch if response.error_code else response.member_epoch
        if response.assignment is not None:
            topics = response.assignment.topic_partitions
            self.assignment = [{"topic_id": it.topic_id, "partitions": it.partitions} for it in topics]
        return code(response)

    def join(self, topic="assignable", **fields):
        subscription = {"subscribed_topic_names": topic and [topic], "rebalance_timeout": TIMEOUT_MS}
        return self.send(**{"member_epoch": 0, "topic_partitions": [], **subscription} | fields)

    def wait_for(self, count):
        """Acknowledge assignments until one has this many partitions, and leave that one unacknowledged."""

        def acknowledge():
            if len(self.partitions) != count:
                self.send(topic_partitions=self.assignment)
            return len(self.partitions)

        return eventually(acknowledge, lambda found: found == count)

    def commit(self, partition, version=9, **changes):
        member = {"generation_id_or_member_epoch": self.epoch} | {
            name: self.identity[name] for name in ("group_id", "member_id")
        }
        topics = [
            {"name": "assignable", "partitions": [{"partition_index": partition, "committed_offset": 1}]}
        ]
        return code(self.client.call((8, version), topics=topics, **member | changes).topics[0].partitions[0])

    def fetch_offsets(self, **changes):
        group = {"member_epoch": self.epoch} | {
            name: self.identity[name] for name in ("group_id", "member_id")
        }
        return code(self.client.call((9, 9), groups=[group | changes]).groups[0])

    def described(self):
        (group,) = self.client.call(CONSUMER_GROUP_DESCRIBE, group_ids=[self.identity["group_id"]]).groups
        members = [
            (
                it.member_id,
                it.instance_id,
                it.subscribed_topic_names,
                it.subscribed_topic_regex,
                it.member_type,
            )
            for it in group.members
        ]
        return code(group), group.group_state, group.assignor_name, sorted(members)


def refused_heartbeats(client):
    client.open_group("unjoined")
    member = Consumer(client, "unjoined", "a")
    for name, value in (
        ("member_id", ""),
        ("instance_id", ""),
        ("rack_id", ""),
        ("member_epoch", -3),
        ("member_epoch", -2),
        ("rebalance_timeout", -1),
        ("topic_partitions", None),
        ("subscribed_topic_names", None),
        ("server_assignor", "sticky"),
        ("subscribed_topic_regex", "("),
    ):
        yield f"{name}={value}", member.join(**{name: value})
    yield "unknown group", member.send(member_epoch=1), member.send(member_epoch=-1)
    yield "unknown group described", member.described()
    client.open_group("old")
    client.join("old", group_instance_id="a")
    newcomer = Consumer(client, "old", "b")
    yield "classic group", newcomer.join(), newcomer.described()


def reconciling(client):
    client.create("assignable", 2)
    client.open_group("modern")
    first, second = Consumer(client, "modern", "a"), Consumer(client, "modern", "b")
    yield "first member", first.join(), first.wait_for(2), first.send(topic_partitions=first.assignment)
    yield "stable", first.described()
    listed = client.call((16, 5), types_filter=["Consumer"]).groups
    yield "listed", [(it.group_id, it.protocol_type, it.group_state, it.group_type) for it in listed]
    yield "unknown member", second.send(member_epoch=1), second.send(member_epoch=-1)
    yield "future epoch", first.send(member_epoch=99)
    yield "commits", first.commit(0), first.commit(0, version=8), first.commit(0, member_id="nobody")
    yield "commit of a future epoch", first.commit(0, generation_id_or_member_epoch=99)
    yield "commit of a stranger", client.commit("modern", "assignable", 1)
    yield "fetches", [first.fetch_offsets(**it) for it in ({}, {"member_epoch": 99}, {"member_id": "nobody"})]
    first_epoch = first.epoch
    yield "second member", second.join(), first.wait_for(1), second.send(), second.partitions
    yield "while revoking", first.described()[1], first.commit(0), first.commit(1)
    yield "released", first.send(topic_partitions=first.assignment), second.wait_for(1)
    kept, moved = first.partitions[0], second.partitions[0]
    yield (
        "old epoch",
        [first.commit(each, generation_id_or_member_epoch=first_epoch) for each in (kept, moved)],
    )
    yield "commit of another member's partition", first.commit(moved)
    yield "delete while in use", client.delete_group("modern")
    yield "left", first.send(member_epoch=-1), first.epoch, second.wait_for(2), second.send(member_epoch=-1)
    yield "empty", first.described()[:2], client.delete_group("modern")


def static_consumers(client):
    client.open_group("named")
    first, second = (Consumer(client, "named", each, instance_id="i") for each in "ab")
    yield "joined by pattern", first.join(None, subscribed_topic_regex="assignab.*"), first.wait_for(2)
    yield "instance in use", second.join(None, subscribed_topic_regex="assignab.*")
    epoch = first.epoch
    yield "left temporarily", first.send(member_epoch=-2), first.epoch
    yield "successor", second.join(None, subscribed_topic_regex="assignab.*"), second.partitions
    yield "predecessor", first.send(member_epoch=epoch)
    left = client.call(LEAVE_GROUP, group_id="named", members=[{"group_instance_id": it} for it in "ij"])
    yield "removed", list(map(code, left.members)), second.send()


def acls_without_an_authorizer(client):
    entry = {"operation": 3, "permission_type": 3}
    wanted = {"resource_type_filter": 1, "pattern_type_filter": 1, **entry}
    acl = {"resource_type": 2, "resource_name": "a", "principal": "User:a", "host": "*", **entry}
    yield "describe", code(client.call(DESCRIBE_ACLS, **wanted))
    yield "create", list(map(code, client.call(CREATE_ACLS, creations=[acl]).results))
    yield "delete", list(map(code, client.call(DELETE_ACLS, filters=[wanted]).filter_results))


SCENARIOS = (
    *(creating_topics, changing_topics, topic_configs, altering_configs),
    *(producing, idempotence, fetching, deleting_records),
    *(committing, refused_joins, rebalancing, static_members),
    *(refused_heartbeats, reconciling, static_consumers, acls_without_an_authorizer),
)


def observe(address, scenarios):
    """Run the scenarios against a new cluster of one broker, and return the observations by name."""
    observed = {}
    for scenario in scenarios:
        client = Client(address)
        try:
            for name, *values in scenario(client):
                observed[f"{scenario.__name__}: {name}"] = values
        except ConnectionError as error:
            observed[f"{scenario.__name__}: ended early"] = [str(error)]
        finally:
            client.close()
    return observed
