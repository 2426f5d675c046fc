"""A share group, its configs and the ACLs of feature level 17, used on two days.

    python share_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import sys

from confluent_kafka import AcknowledgeType, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from streamkeep import Acl, blocking

DAY, EAST, WEST, KAFKA = sys.argv[1:]
ACL = Acl("Group:oidc:post", "alter-configs", "group", "couriers")
CONFIGS = {"share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": "45000"}


def send(*values, key=None):
    with blocking.Producer(EAST) as producer:
        for value in values:
            producer.send_and_wait("parcels", value, key=key)


def answer(answers):
    """Answer until each of these values has come, and return their delivery counts. No other may come."""
    settings = {"bootstrap.servers": KAFKA, "group.id": "couriers", "share.acknowledgement.mode": "explicit"}
    counts = {}
    with ShareConsumer(settings) as consumer:
        consumer.subscribe(["parcels"])
        while counts.keys() != answers.keys():
            for record in consumer.poll(1.0):
                consumer.acknowledge(record, answers[record.value()])
                counts[record.value()] = record.delivery_count()
            assert not any(consumer.commit_sync().values())
    return counts


def monday(admin, kafka):
    admin.create_topic("parcels", partitions=1, settings={"retention_ms": -1})
    admin.add_acls([ACL])
    entries = [ConfigEntry(*each, incremental_operation=AlterConfigOpType.SET) for each in CONFIGS.items()]
    group = ConfigResource("group", "couriers", incremental_configs=entries)
    kafka.incremental_alter_configs([group])[group].result(120)
    answers = {
        b"released": AcknowledgeType.RELEASE,
        b"accepted": AcknowledgeType.ACCEPT,
        b"rejected": AcknowledgeType.REJECT,
    }
    send(*answers)
    # The released record can come again with the others, so Tuesday needs to know its count.
    deliveries = answer(answers)[b"released"]
    send(b"waiting", key=b"%d" % deliveries)


def tuesday(admin, kafka):
    assert ACL in admin.list_acls()
    (described,) = kafka.describe_configs([ConfigResource("group", "couriers")]).values()
    assert {name: described.result(120)[name].value for name in CONFIGS} == CONFIGS
    send(b"new")
    counts = answer(dict.fromkeys((b"released", b"waiting", b"new"), AcknowledgeType.ACCEPT))
    with blocking.Consumer(EAST) as consumer:
        consumer.assign([("parcels", 0)], start="earliest")
        records = consumer.records(until=consumer.end_offsets([("parcels", 0)]))
        # The data of 0.4.0 and 0.5.0 has no key, and had one delivery.
        (deliveries,) = (int(record.key or 1) for record in records if record.value == b"waiting")
    assert counts == {b"released": deliveries + 1, b"waiting": 1, b"new": 1}, counts


with blocking.Admin(EAST) as east:
    {"monday": monday, "tuesday": tuesday}[DAY](east, AdminClient({"bootstrap.servers": KAFKA}))
