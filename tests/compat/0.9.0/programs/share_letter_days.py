"""A share group's dead letters, one written and one still waiting, on two days.

    python share_letter_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import sys
import time

from confluent_kafka import AcknowledgeType, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from streamkeep import blocking

DAY, EAST, WEST, KAFKA = sys.argv[1:]
LETTERS, QUEUE, OPT_IN = "dlq.mails", "senders.share.mails", "errors.deadletterqueue.group.enable"
CONFIGS = {
    "share.auto.offset.reset": "earliest",
    "errors.deadletterqueue.topic.name": LETTERS,
    "errors.deadletterqueue.copy.record.enable": "true",
}


def until(holds):
    while not holds():
        time.sleep(0.1)


def has_configs(kafka, kind, name, configs):
    (described,) = kafka.describe_configs([ConfigResource(kind, name)]).values()
    return {key: described.result(120)[key].value for key in configs} == configs


def configure(kafka, kind, name, configs):
    entries = [ConfigEntry(*each, incremental_operation=AlterConfigOpType.SET) for each in configs.items()]
    resource = ConfigResource(kind, name, incremental_configs=entries)
    kafka.incremental_alter_configs([resource])[resource].result(120)
    until(lambda: has_configs(kafka, kind, name, configs))


def send_and_reject(value):
    with blocking.Producer(EAST) as producer:
        producer.send_and_wait("mails", value)
    settings = {"bootstrap.servers": KAFKA, "group.id": "senders", "share.acknowledgement.mode": "explicit"}
    with ShareConsumer(settings) as consumer:
        consumer.subscribe(["mails"])
        while not (records := consumer.poll(1.0)):
            pass
        (record,) = records
        consumer.acknowledge(record, AcknowledgeType.REJECT)
        assert not any(consumer.commit_sync().values())


def monday(admin, kafka):
    admin.create_topic("mails", partitions=1, settings={"retention_ms": -1})
    admin.create_topic(LETTERS, partitions=1, settings={"retention_ms": -1, "share_dead_letters": "on"})
    configure(kafka, "group", "senders", CONFIGS)
    send_and_reject(b"written")
    until(lambda: admin.describe_queue(QUEUE).dead_lettered == 1)
    configure(kafka, "topic", LETTERS, {OPT_IN: "false"})
    send_and_reject(b"waiting")
    until(lambda: admin.describe_queue(QUEUE).problems)


def tuesday(admin, kafka):
    assert has_configs(kafka, "group", "senders", CONFIGS)
    assert has_configs(kafka, "topic", LETTERS, {OPT_IN: "false"})
    info = admin.describe_queue(QUEUE)
    assert (info.dead_lettered, info.waiting) == (1, 1), info
    configure(kafka, "topic", LETTERS, {OPT_IN: "true"})
    until(lambda: admin.describe_queue(QUEUE).dead_lettered == 2)
    with blocking.Consumer(EAST) as consumer:
        consumer.assign([(LETTERS, 0)], start="earliest")
        letters = list(consumer.records(until=consumer.end_offsets([(LETTERS, 0)])))
    found = {each.value: dict(each.headers)["__dlq.errors.offset"] for each in letters}
    assert found == {b"written": b"0", b"waiting": b"1"}, found


with blocking.Admin(EAST) as east:
    {"monday": monday, "tuesday": tuesday}[DAY](east, AdminClient({"bootstrap.servers": KAFKA}))
