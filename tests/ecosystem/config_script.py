"""The differential trial's scenarios about defaults, throttles, negative commits and listings."""

import random

from tests.ecosystem.script import BROKER, DELETE, SET, TOPIC, code, eventually
from tests.ecosystem.transaction_script import Producer
from tests.ecosystem.wire_client import batch

ALTER_CONFIGS, DESCRIBE_CLUSTER, LIST_TRANSACTIONS, LIST_CONFIG_RESOURCES = (33, 2), (60, 2), (66, 2), (74, 1)
SEEDS, STEPS = 4, 40

CONFIGS = {
    "retention.ms": ("log.retention.ms", ["-1", "3600000", "604800000"]),
    "retention.bytes": ("log.retention.bytes", ["-1", "1073741824"]),
    "cleanup.policy": ("log.cleanup.policy", ["delete", "compact", "compact,delete"]),
    "segment.bytes": ("log.segment.bytes", ["1048576", "1073741824"]),
    "segment.ms": ("log.roll.ms", ["3600000", "604800000"]),
    "index.interval.bytes": ("log.index.interval.bytes", ["1024", "4096"]),
    "delete.retention.ms": ("log.cleaner.delete.retention.ms", ["0", "86400000"]),
    "min.cleanable.dirty.ratio": ("log.cleaner.min.cleanable.ratio", ["0.25", "0.5"]),
    "min.compaction.lag.ms": ("log.cleaner.min.compaction.lag.ms", ["0", "1000"]),
    "max.compaction.lag.ms": ("log.cleaner.max.compaction.lag.ms", ["60000", str(2**63 - 1)]),
    "message.timestamp.type": ("log.message.timestamp.type", ["CreateTime", "LogAppendTime"]),
    "message.timestamp.before.max.ms": ("log.message.timestamp.before.max.ms", ["60000", str(2**63 - 1)]),
    "message.timestamp.after.max.ms": ("log.message.timestamp.after.max.ms", ["60000", "3600000"]),
    "unclean.leader.election.enable": ("unclean.leader.election.enable", ["true", "false"]),
}
"""Each topic config with the name of its default, and values. Some of them equal the built-in default."""

MIN_ISR = {"min.insync.replicas": "1"}
"""Kafka does not let this default be deleted, so every reset of the cluster's configs lists it."""
RATES = "leader.replication.throttled.rate", "follower.replication.throttled.rate"


def replace_all(client, name, values, kind):
    listed = [{"name": key, "value": value} for key, value in values.items()]
    resource = {"resource_type": kind, "resource_name": name, "configs": listed}
    return code(client.call(ALTER_CONFIGS, resources=[resource]).responses[0])


def settle(client, marker):
    """Wait until the broker has applied all earlier changes, by making one more that it shows."""
    client.alter("marker", (SET, "retention.ms", str(marker)))
    eventually(
        lambda: client.configs("marker", "retention.ms")[1], lambda it: str(marker) in it["retention.ms"]
    )


def random_change(client, rng, topic):
    """Set, delete or reset some configs of the topic or the cluster, and return what was done."""
    kind, name = rng.choice([(TOPIC, topic), (BROKER, "")])
    values = {
        key if kind == TOPIC else default: rng.choice(choices)
        for key, (default, choices) in rng.sample(sorted(CONFIGS.items()), rng.randint(1, 5))
    }
    if rng.random() < 0.2:
        return (
            name,
            "reset",
            values,
            replace_all(client, name, values | (MIN_ISR if kind == BROKER else {}), kind),
        )
    changes = [rng.choice([(SET, *each), (SET, *each), (DELETE, each[0], None)]) for each in values.items()]
    return name, changes, client.alter(name, *changes, kind=kind)


def random_configs(client):
    client.create("marker")
    defaults = [default for default, _ in CONFIGS.values()]
    for seed in range(SEEDS):
        rng, topic = random.Random(seed), f"random-{seed}"
        client.create(topic)
        for step in range(STEPS):
            done = random_change(client, rng, topic)
            settle(client, 1_000_000 + seed * STEPS + step)
            yield f"{seed}.{step} topic", done, client.configs(topic, *CONFIGS)
            yield f"{seed}.{step} cluster", client.configs("", *defaults, kind=BROKER)
    yield "reset", replace_all(client, "", MIN_ISR, BROKER)


def refused_configs(client):
    client.create("guarded")
    yield "default in hours", client.alter("", (SET, "log.retention.hours", "1"), kind=BROKER)
    yield "malformed default", client.alter("", (SET, "log.retention.ms", "7d"), kind=BROKER)
    yield "default without a counterpart", client.alter("", (SET, "log.preallocate", "false"), kind=BROKER)
    yield "default of one broker", client.alter("1", (SET, "log.retention.bytes", "-1"), kind=BROKER)
    yield "delete the default min ISR", client.alter("", (DELETE, "min.insync.replicas", None), kind=BROKER)
    for name, value in (
        ("message.timestamp.difference.max.ms", "3600000"),
        ("remote.log.copy.disable", "true"),
        ("remote.log.delete.on.disable", "true"),
    ):
        yield f"{name}={value}", client.alter("guarded", (SET, name, value))


def throttles(client):
    def after(marker, broker, *changes):
        outcome = client.alter(broker, *changes, kind=BROKER)
        settle(client, marker)
        return outcome, client.configs("1", *RATES, kind=BROKER), client.configs("", *RATES, kind=BROKER)

    client.create("marker")
    leader, follower = RATES
    yield "set", after(1, "1", (SET, leader, "1000"), (SET, follower, "2000"))
    yield "change", after(2, "1", (SET, leader, "3000"))
    yield "set for all brokers", after(3, "", (SET, leader, "4000"))
    yield "delete", after(4, "1", (DELETE, leader, None), (DELETE, follower, None))
    yield "delete for all brokers", after(5, "", (DELETE, leader, None))
    yield "negative", client.alter("1", (SET, leader, "-1"), kind=BROKER)


def negative_commits(client):
    client.create("replayed")
    client.produce("replayed", batch(b"a", b"b", b"c"))
    client.truncate("replayed", 1)
    client.open_group("replaying")
    for offset in (-1, -2, -3):
        client.commit("replaying", "replayed", 2)
        yield (
            f"{offset}",
            client.commit("replaying", "replayed", offset),
            client.committed("replaying", "replayed"),
        )


def listings(client):
    def resources(*kinds):
        response = client.call(LIST_CONFIG_RESOURCES, resource_types=kinds)
        found = [(each.resource_type, each.resource_name) for each in response.config_resources]
        return code(response), sorted(each for each in found if each[1] in ("listed", "1"))

    client.create("listed")
    for kinds in ([TOPIC], [BROKER], [TOPIC, BROKER], [16], [3], []):
        yield f"config resources {kinds}", resources(*kinds)
    brokers = client.call(DESCRIBE_CLUSTER, include_fenced_brokers=True).brokers
    yield "brokers", [(each.broker_id, each.is_fenced) for each in brokers]
    Producer(client, "patterned", 2).init()
    for pattern in ("patt.*", "patt", "("):
        response = client.call(LIST_TRANSACTIONS, transactional_id_pattern=pattern)
        yield (
            f"ids like {pattern}",
            code(response),
            [it.transactional_id for it in response.transaction_states],
        )


SCENARIOS = (negative_commits, listings, throttles, random_configs, refused_configs)
