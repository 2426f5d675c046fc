"""The differential trial's scenarios about share groups (KIP-932)."""

from tests.ecosystem.script import APPEND, DELETE, NOW_MS, code, eventually
from tests.ecosystem.share_groups.wire import (
    ACCEPT,
    BATCH_OPTIMIZED,
    CLOSING,
    GAP,
    GROUP,
    LIMIT,
    LOCK,
    REJECT,
    RELEASE,
    RENEW,
    RENEWAL,
    START,
    Group,
)
from tests.ecosystem.transaction_script import API_VERSIONS, Producer
from tests.ecosystem.wire_client import records_of

SESSION, INTERVAL = "share.session.timeout.ms", "share.heartbeat.interval.ms"
ISOLATION, WINDOW = "share.isolation.level", "share.partition.max.record.locks"
LETTERS, COPIES = "errors.deadletterqueue.topic.name", "errors.deadletterqueue.copy.record.enable"
OPT_IN = "errors.deadletterqueue.group.enable"
HOUR_MS = 3_600_000

CONFIG_VALUES = {
    START: (
        "latest",
        "by_duration:PT1H",
        "by_duration:P1DT2.5S",
        "by_duration:1h",
        "by_duration:-PT1H",
        "none",
    ),
    LOCK: (999, 15_000, 60_000, 60_001, HOUR_MS + 1, "soon"),
    LIMIT: (1, 2, 10, 11),
    RENEWAL: ("false", "maybe"),
    SESSION: (0, 60_000),
    INTERVAL: (0, 15_000, 60_000),
    ISOLATION: ("read_committed", "read_uncommitted"),
    WINDOW: (200,),
    LETTERS: ("dlq.a", "unprefixed", "__internal", "dlq.a b", ""),
    COPIES: ("true", "maybe"),
    "share.unknown": (1,),
}


def share_defaults(client):
    versions = client.call(API_VERSIONS, client_software_name="a", client_software_version="1")
    yield (
        "feature",
        [it.max_version_level for it in versions.finalized_features if it.name == "share.version"],
    )
    with Group(client, "share-defaults", configs={START: None}) as group:
        for key in (START, LOCK, LIMIT, RENEWAL, SESSION, INTERVAL, ISOLATION, LETTERS, COPIES):
            yield key, group.config(key)
        member = group.member()
        yield "heartbeat interval", member.heartbeat().heartbeat_interval
        yield "lock", member.fetch().acquisition_lock_timeout


def share_configs(client):
    with Group(client, "share-configs") as group:
        yield "before the group", group.config(START), group.described(), group.listed()
        yield "deleting only configs", client.delete_group(group.name)
        yield "after the group", group.member().leave(), client.delete_group(group.name), group.config(START)
        for key, values in CONFIG_VALUES.items():
            for value in values:
                yield f"{key}={value}", group.configure(key, value)
        yield "append", client.alter(group.name, (APPEND, START, "earliest"), kind=GROUP)
        yield "delete", client.alter(group.name, (DELETE, LIMIT, None), kind=GROUP)
        yield "deleted", eventually(lambda: group.config(LIMIT), lambda found: found[0] != "10")
        yield (
            "no name",
            client.configs("", kind=GROUP)[0],
            client.alter("", (DELETE, LIMIT, None), kind=GROUP),
        )


def share_start(client):
    with Group(client, "share-latest", 2, {START: "latest"}) as group:
        member = group.member()
        group.produce(2)
        yield "between the assignment and the first fetch", member.fetched(max_wait=2_000)
        group.produce(2)
        yield "after the first fetch", member.take()
        client.grow(group.name, 2)
        group.produce(3, partition=1)
        member.wait_for_assignment(partitions=2)
        yield "added partition", member.fetched(partition=1, max_wait=2_000)
    with Group(client, "share-duration", configs={START: "by_duration:PT2H"}) as group:
        for hours in (3, 1):
            group.produce(2, timestamp=NOW_MS - hours * HOUR_MS)
        yield "by duration", group.member().take()
    with Group(client, "share-trimmed", 5) as group:
        client.truncate(group.name, 2)
        yield "earliest", group.member().take()


def share_isolation(client):
    producer = Producer(client, "share-isolation", 2)
    producer.init()
    for commit in (False, True):
        producer.produce(0)
        producer.end(commit=commit)
    with Group(client, "share-isolation") as group:
        yield "aborted and committed", group.member().take()


def share_window(client):
    with Group(client, "share-window") as group:
        for _ in range(30):
            group.produce(100)
        holder, other, last = group.member(), group.member(), None
        yield "held", holder.take(count=1)
        while ranges := other.fetched(max_wait=2_000)[1]:
            first, last, _ = ranges[0]
            other.acknowledge((first, last, ACCEPT))
        yield "last offset behind a held record", last
    with Group(client, "share-batch", 10) as group:
        yield "a batch above MaxRecords", group.member().take(count=3, share_acquire_mode=BATCH_OPTIMIZED)


def share_deliveries(client):
    with Group(client, "share-deliveries", 2, {LIMIT: 10, LOCK: 60_000}) as group:
        first, second, third, fourth = (group.member() for _ in range(4))
        yield "first", first.take(), second.fetched()
        yield "release", first.acknowledge((0, 1, RELEASE)), second.take()
        yield "close", second.acknowledge(share_session_epoch=CLOSING, topics=[]), third.take()
        third.close()
        yield "disconnect", fourth.take()
        yield "reopened session", fourth.fetched(share_session_epoch=0), first.fetched()
        yield "left the group", fourth.leave(), first.fetched()
        yield "close with acknowledgements", fourth.acknowledge((0, 0, ACCEPT), share_session_epoch=CLOSING)
        yield "the rest", first.take()


def share_locks(client):
    with Group(client, "share-locks", 2, {LOCK: 3_000}) as group:
        holder, other = group.member(), group.member()
        yield "taken", holder.take()
        yield "locked", other.fetched(max_wait=1_500)
        yield "renewed", holder.acknowledge((0, 0, RENEW), is_renew_ack=True)
        yield "expired", other.take(), other.acknowledge((1, 1, ACCEPT))
        nothing = {"count": 0, "max_wait": 0, "min_bytes": 0, "max_bytes": 0}
        yield "renewed in a fetch", holder.fetched((0, 0, RENEW), is_renew_ack=True, **nothing)
        yield "acknowledged too late", holder.acknowledge((1, 1, ACCEPT))
        yield "renewal spends nothing", other.take()
        yield "renewal without its flag", other.acknowledge((0, 0, RENEW))
        yield "renewal that also fetches", other.fetched((0, 0, RENEW), is_renew_ack=True)
    with Group(client, "share-no-renewal", 1, {RENEWAL: "false"}) as group:
        member = group.member()
        yield "renewal disabled", member.take(), member.acknowledge((0, 0, RENEW), is_renew_ack=True)


def share_acknowledgements(client):
    with Group(client, "share-acknowledgements", 10) as group:
        member, other = group.member(), group.member()
        yield "taken", member.take(count=8), other.take()
        for name, acknowledgements in {
            "foreign": [(8, 8, ACCEPT)],
            "own and foreign": [(0, 1, ACCEPT), (7, 8, ACCEPT)],
            "beyond the end": [(50, 50, ACCEPT)],
            "descending": [(2, 2, ACCEPT), (0, 0, ACCEPT)],
            "overlapping": [(0, 2, ACCEPT), (1, 3, ACCEPT)],
            "reversed": [(2, 1, ACCEPT)],
            "no type": [(0, 0)],
            "too few types": [(0, 2, ACCEPT, ACCEPT)],
            "unknown type": [(0, 0, 9)],
        }.items():
            yield name, member.acknowledge(*acknowledgements)
        yield "foreign in a fetch", member.fetched((8, 8, ACCEPT))
        yield "mixed", member.acknowledge((0, 4, ACCEPT, RELEASE, REJECT, RELEASE, ACCEPT)), group.lag()
        yield "released ones", other.take()
        yield "twice", member.acknowledge((4, 4, ACCEPT))
        yield "in a fetch", member.fetched((5, 6, ACCEPT)), group.lag()
        yield "a record as a gap", member.acknowledge((7, 7, GAP)), other.fetched(max_wait=1_000)


def share_limit(client):
    with Group(client, "share-limit", 100) as group:
        member, sizes, counts = group.member(), {}, {}
        while ranges := member.fetched(max_wait=2_000)[1]:
            for first, last, count in ranges:
                sizes.setdefault(count, last - first + 1)
                counts[count] = counts.get(count, 0) + last - first + 1
            member.acknowledge(*[(first, last, RELEASE) for first, last, _ in ranges])
        yield "records in each delivery", counts
        yield "records delivered together", list(sizes.values())
        yield "dropped", group.lag()


def share_dead_letters(client):
    for copies in ("false", "true"):
        topic = f"dlq.copies-{copies}"
        yield f"opt-in, copies={copies}", client.create(topic, 2, configs=[(OPT_IN, "true")])
        with Group(client, f"share-letters-{copies}", 0, {LIMIT: 2, LETTERS: topic, COPIES: copies}) as group:
            group.produce(3, headers=[("own", b"header")])
            member = group.member()
            yield (
                f"rejected, copies={copies}",
                member.take(),
                member.acknowledge((0, 2, ACCEPT, REJECT, RELEASE)),
            )
            yield f"exhausted, copies={copies}", member.take(), member.acknowledge((2, 2, RELEASE))
            found = eventually(
                lambda at=topic: records_of(client.fetch(at, 0).records), lambda it: len(it) > 1
            )
            yield f"letters, copies={copies}", sorted((it.headers, it.key, it.value) for it in found)
            yield f"finished, copies={copies}", eventually(group.lag, lambda lag: lag == [0])
    client.create("dlq.closed")
    client.create("unprefixed", configs=[(OPT_IN, "true")])
    for topic in ("dlq.closed", "unprefixed", "dlq.missing"):
        with Group(client, f"share-{topic}", 1, {LETTERS: topic}) as group:
            member = group.member()
            yield f"rejected for {topic}", member.take(), member.acknowledge((0, 0, REJECT))
            yield f"nothing in {topic}", member.fetched(max_wait=2_000), client.fetched(topic, 0)[:2]
            yield f"lag without {topic}", group.lag()


def share_sessions(client):
    with Group(client, "share-sessions") as group:
        member = group.member()
        yield "missing", member.fetched(share_session_epoch=1), member.acknowledge(share_session_epoch=1)
        yield "closing a missing one", member.acknowledge(share_session_epoch=CLOSING)
        yield "opened by an acknowledgement", member.acknowledge((0, 0, ACCEPT))
        yield "opened with acknowledgements", member.fetched((0, 0, ACCEPT))
        yield "opened", member.fetched()
        yield "wrong epoch", member.fetched(share_session_epoch=9), member.acknowledge(share_session_epoch=9)
        group.produce(1)
        yield "partitions are remembered", member.take(topics=[])
        forgotten = [{"topic_id": group.topic_id, "partitions": [0]}]
        yield "forgetting", member.fetched(topics=[], forgotten_topics_data=forgotten)
        group.produce(1)
        yield "forgotten", member.fetched(topics=[]), member.acknowledge((0, 0, ACCEPT))
        yield "closed by a fetch", member.fetched(topics=[], share_session_epoch=CLOSING)
        yield "unknown partition", group.member().fetched(partition=9)
        yield "no member id", group.stranger().fetched(member_id="")
        yield "not a member", group.stranger().fetched(max_wait=2_000)


def share_members(client):
    with Group(client, "share-members") as group:
        for name, fields in {
            "no group id": {"group_id": ""},
            "no member id": {"member_id": ""},
            "no topics": {"subscribed_topic_names": None},
            "negative epoch": {"member_epoch": -3},
        }.items():
            yield name, code(group.stranger().heartbeat(**fields))
        member = group.member()
        yield "joined", group.described(), group.listed()
        yield (
            "by type",
            group.listed(types_filter=["share"]),
            group.listed(types_filter=["consumer", "classic"]),
        )
        yield "unknown member", code(group.stranger().heartbeat(member_epoch=1))
        yield "later epoch", code(member.heartbeat(member_epoch=member.epoch + 5))
        yield "joined again", code(member.heartbeat(member_epoch=0)), member.partitions
        yield "as a classic group", code(client.join(group.name)), client.delete_group(group.name)
        yield "left", member.leave(), group.described(), group.listed()
        yield (
            "empty, as a classic group",
            code(client.join(group.name)),
            client.commit(group.name, group.name, 0),
        )
    with Group(client, "share-taken") as group:
        client.commit(group.name, group.name, 0)
        yield "a consumer group's name", code(group.stranger().heartbeat()), group.described()
        yield "a consumer group's offsets", group.alter_offset(0), group.delete_offsets()


def share_offsets(client):
    with Group(client, "share-offsets", 10) as group:
        yield "missing group", group.offsets(), group.offsets(group.name), group.delete_offsets()
        yield "altering creates it", group.alter_offset(4), group.described()
        yield "altered", group.offsets()
        member = group.member()
        yield "taken", member.take(), member.acknowledge((5, 6, ACCEPT)), group.offsets()
        yield "with a member", group.alter_offset(0), group.delete_offsets()
        member.acknowledge(share_session_epoch=CLOSING, topics=[])
        member.leave()
        yield "unknown topic", group.alter_offset(0, "missing"), group.delete_offsets("missing")
        yield "unknown partition", group.alter_offset(0, partition=9)
        yield "describing an unknown topic", group.offsets("missing")
        yield "rewound", group.alter_offset(2), group.offsets()
        yield "offsets deleted", group.delete_offsets(), group.offsets(), group.described()
        yield "group deleted", group.alter_offset(7), client.delete_group(group.name), group.listed()


SCENARIOS = (
    *(share_defaults, share_configs, share_start, share_isolation, share_window, share_deliveries),
    *(share_locks, share_acknowledgements, share_limit, share_sessions, share_members, share_offsets),
    share_dead_letters,
)
