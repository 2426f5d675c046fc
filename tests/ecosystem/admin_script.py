"""The differential trial's scenarios about replicas, elections, the quorum, users and quotas."""

from functools import partial

from tests.ecosystem.script import (
    CREATE_PARTITIONS,
    OFFSET_COMMIT,
    OFFSET_FETCH,
    TIMEOUT_MS,
    code,
    eventually,
)

LIST_OFFSETS, ELECT_LEADERS, DESCRIBE_QUORUM = (2, 9), (43, 2), (55, 2)
ALTER_REASSIGNMENTS, LIST_REASSIGNMENTS = (45, 1), (46, 0)
DESCRIBE_QUOTAS, ALTER_QUOTAS, DESCRIBE_USERS, ALTER_USERS = (48, 1), (49, 1), (50, 0), (51, 0)
EXACT, DEFAULT, ANY = range(3)


def assigning_replicas(client):
    def create(name, assigned, partitions=-1):
        listed = [{"partition_index": number, "broker_ids": brokers} for number, brokers in assigned]
        return client.create(name, partitions, -1, assignments=listed), client.metadata(name)

    def grow(count, *assigned):
        topic = {"name": "placed", "count": count, "assignments": [{"broker_ids": each} for each in assigned]}
        return code(client.call(CREATE_PARTITIONS, topics=[topic], timeout=TIMEOUT_MS).results[0])

    yield "in any order", create("placed", [(1, [1]), (0, [1])])
    yield "with a partition count", create("misplaced", [(0, [1])], partitions=1)
    for assigned in ([(1, [1])], [(0, [1]), (0, [1])], [(0, [])], [(0, [1, 1])], [(0, [7])]):
        yield f"{assigned}", create("misplaced", assigned)
    yield "too few new partitions", grow(4, [1])
    yield "new partition on an unknown broker", grow(3, [7])
    yield "new partition with more replicas", grow(3, [1, 1])
    yield "new partition", grow(3, [1])


def reassigning(client):
    def reassign(replicas, name="moved", partition=0, **fields):
        topics = [{"name": name, "partitions": [{"partition_index": partition, "replicas": replicas}]}]
        response = client.call(ALTER_REASSIGNMENTS, timeout=TIMEOUT_MS, topics=topics, **fields)
        return code(response), [code(each) for topic in response.responses for each in topic.partitions]

    client.create("moved")
    for replicas in ([1], [], [1, 1], [7], [-1], None):
        yield f"to {replicas}", reassign(replicas)
    yield "missing topic", reassign([1], "missing"), reassign(None, "missing")
    yield "missing partition", reassign([1], partition=1)
    yield "fixed replication factor", reassign([1], allow_replication_factor_change=False)
    for topics in (None, [{"name": name, "partition_indexes": [0, 5]} for name in ("moved", "missing")]):
        response = client.call(LIST_REASSIGNMENTS, timeout=TIMEOUT_MS, topics=topics)
        yield f"list {'all' if topics is None else 'some'}", code(response), response.topics


def electing(client):
    def elect(kind, topics):
        response = client.call(ELECT_LEADERS, election_type=kind, topic_partitions=topics, timeout=TIMEOUT_MS)
        results = response.replica_election_results
        return code(response), sorted(
            (t.topic, p.partition_id, code(p)) for t in results for p in t.partition_result
        )

    client.create("elected")
    listed = [{"topic": "elected", "partitions": [0, 1]}, {"topic": "missing", "partitions": [0]}]
    for kind, name in enumerate(("preferred", "unclean")):
        yield f"{name}, listed", elect(kind, listed)
        yield f"{name}, all", elect(kind, None)
        yield f"{name}, none", elect(kind, [])


def describing_the_quorum(client):
    def describe(name, partition):
        topics = [{"topic_name": name, "partitions": [{"partition_index": partition}]}]
        return client.call(DESCRIBE_QUORUM, topics=topics)

    response = describe("__cluster_metadata", 0)
    (found,) = response.topics[0].partitions
    (voter,) = found.current_voters
    yield "leader", code(response), code(found), found.leader_id, voter.replica_id, found.observers
    yield "progress", found.leader_epoch > 0, voter.log_end_offset >= found.high_watermark > 0
    yield "nodes", [(each.node_id, len(each.listeners)) for each in response.nodes]
    yield "time of the last fetch is known", voter.last_fetch_timestamp > 0
    for name, partition in (("__cluster_metadata", 1), ("orders", 0)):
        yield f"{name}-{partition}", code(describe(name, partition).topics[0].partitions[0])


def scram_users(client):
    def alter(upsertions=(), deletions=()):
        results = client.call(ALTER_USERS, upsertions=upsertions, deletions=deletions).results
        return sorted((each.user, code(each)) for each in results)

    def described(*names):
        results = client.call(DESCRIBE_USERS, users=[{"name": each} for each in names] or None).results
        return sorted(
            (each.user, code(each), sorted((it.mechanism, it.iterations) for it in each.credential_infos))
            for each in results
        )

    def after(**changes):
        before = described()
        return alter(**changes), eventually(described, lambda now: now != before)

    def credential(name, mechanism=1, iterations=4_096, salt=bytes(16)):
        secret = {"salt": salt, "salted_password": bytes(32 * max(mechanism, 1)), "iterations": iterations}
        return {"name": name, "mechanism": mechanism, **secret}

    yield "none", described(), described("alice")
    yield "only SHA-512", after(upsertions=[credential("alice", 2, 8_192)])
    yield "both", after(upsertions=[credential("alice")])
    yield "described twice", described("alice", "alice")
    yield "changed twice", alter([credential("bob"), credential("bob", 2)])
    for name, change in {
        "few": {"iterations": 4_095},
        "many": {"iterations": 16_385},
        "unknown": {"mechanism": 0},
    }.items():
        yield name, alter([credential("bob", **change)])
    yield "no name", alter([credential("")])
    yield "delete one", after(deletions=[{"name": "alice", "mechanism": 1}])
    yield "delete it again", alter(deletions=[{"name": "alice", "mechanism": 1}])
    yield "delete the last", after(deletions=[{"name": "alice", "mechanism": 2}])
    yield "short salt", alter([credential("bob", salt=b"salt")])


def alter_quotas(client, entity, validate_only=False, **limits):
    listed = [{"entity_type": kind, "entity_name": name} for kind, name in entity.items()]
    ops = [{"key": key, "value": float(it or 0), "remove": it is None} for key, it in limits.items()]
    response = client.call(
        ALTER_QUOTAS, entries=[{"entity": listed, "ops": ops}], validate_only=validate_only
    )
    return code(response.entries[0])


def describe_quotas(client, *components, strict=False):
    listed = [{"entity_type": kind, "match_type": how, "match": name} for kind, how, name in components]
    response = client.call(DESCRIBE_QUOTAS, components=listed, strict=strict)
    return code(response), sorted(
        (
            sorted(f"{it.entity_type}={it.entity_name}" for it in each.entity),
            sorted((it.key, it.value) for it in each.values),
        )
        for each in response.entries or ()
    )


def client_quotas(client):
    alter, described = partial(alter_quotas, client), partial(describe_quotas, client)
    yield "validate only", alter({"user": "dry"}, validate_only=True, producer_byte_rate=1)
    for entity in (
        {"user": "alice"},
        {"user": None},
        {"client-id": "etl"},
        {"user": "alice", "client-id": None},
    ):
        yield f"set {entity}", alter(entity, producer_byte_rate=10**8, consumer_byte_rate=10**9)
    yield "all", eventually(described, lambda found: len(found[1]) == 4)
    for component in (
        ("user", EXACT, "alice"),
        ("user", DEFAULT, None),
        ("user", ANY, None),
        ("client-id", ANY, None),
    ):
        yield f"filter {component}", described(component), described(component, strict=True)
    for components in (
        [("ip", ANY, None)],
        [("user", EXACT, None)],
        [("user", ANY, None)] * 2,
        [("topic", ANY, None)],
    ):
        yield f"filter {components}", described(*components)
    yield "remove", alter({"client-id": "etl"}, producer_byte_rate=None, consumer_byte_rate=None)
    yield "removed", eventually(described, lambda found: len(found[1]) == 3)
    for limits in (
        {"producer_byte_rate": -1},
        {"producer_byte_rate": 1.5},
        {"unknown": 1},
        {"request_percentage": 50},
    ):
        yield f"{limits}", alter({"user": "bob"}, **limits)
    yield "no entity", alter({}, producer_byte_rate=1), alter({"topic": "t"}, producer_byte_rate=1)
    yield "address", alter({"ip": "192.0.2.1"}, connection_creation_rate=100)


def epochs_and_tiers(client):
    client.create("copied")
    client.open_group("copied")
    for epoch in (0, 5, -1):
        one = {"partition_index": 0, "committed_offset": 0, "committed_leader_epoch": epoch}
        client.call(OFFSET_COMMIT, group_id="copied", topics=[{"name": "copied", "partitions": [one]}])
        response = client.call(OFFSET_FETCH, group_id="copied", topics=None)
        yield f"committed epoch {epoch}", response.topics[0].partitions[0].committed_leader_epoch
    for name, timestamp in {"earliest local": -4, "latest tiered": -5}.items():
        topics = [{"name": "copied", "partitions": [{"partition_index": 0, "timestamp": timestamp}]}]
        (found,) = client.call(LIST_OFFSETS, replica_id=-1, topics=topics).topics[0].partitions
        yield name, code(found), found.offset


SCENARIOS = (
    *(assigning_replicas, reassigning, electing, describing_the_quorum),
    *(scram_users, client_quotas, epochs_and_tiers),
)
