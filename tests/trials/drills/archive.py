"""The shop's share consumer, which archives orders and invoices. It reports its work as the workers do."""

import os
import signal
import sys
from pathlib import Path

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from streamkeep import Tls
from streamkeep.blocking import Admin
from tests.trials.drills.oracle import ARCHIVED
from tests.trials.drills.programs import PATIENCE_S
from tests.trials.drills.sites import kafka_options, tls_files
from tests.trials.drills.workers import note

GROUP = "archiving"
FEATURE_LEVEL = 18
CONFIGS = {
    "share.auto.offset.reset": "earliest",
    "share.delivery.count.limit": "10",
    "share.heartbeat.interval.ms": "500",
    "share.session.timeout.ms": "6000",
}


def configure(home, site):
    admin = AdminClient(kafka_options(home, "admin", site.kafka_bootstrap))
    entries = [ConfigEntry(*each, incremental_operation=AlterConfigOpType.SET) for each in CONFIGS.items()]
    resource = ConfigResource("group", GROUP, incremental_configs=entries)
    admin.incremental_alter_configs([resource])[resource].result(PATIENCE_S)


def archive():
    """With ARCHIVE_EVERY_OTHER, it releases half of the first records that it gets, and exits."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    leaves_gaps = "ARCHIVE_EVERY_OTHER" in os.environ
    options = {"group.id": GROUP, "share.acknowledgement.mode": "explicit", "fetch.wait.max.ms": 100}
    consumer = ShareConsumer(kafka_options(Path.cwd(), "shop", os.environ["KAFKA_BOOTSTRAP"]) | options)
    try:
        consumer.subscribe(list(ARCHIVED))
        with Admin(os.environ["STREAMKEEP_BOOTSTRAP"], tls=Tls(**tls_files(Path.cwd(), "shop"))) as admin:
            while True:
                if messages := list(consumer.poll(0.3)):
                    _archive(consumer, messages, leaves_gaps)
                if "--once" in sys.argv and (leaves_gaps if messages else _has_caught_up(admin)):
                    return
    finally:
        consumer.close()


def _archive(consumer, messages, leaves_gaps):
    begun = {}
    for number, message in enumerate(messages):
        if message.error():
            raise KafkaException(message.error())
        entry_id = int(dict(message.headers())["entry"])
        if number % 2 == 0 if leaves_gaps else entry_id % 5 == 0 and message.delivery_count() == 1:
            consumer.acknowledge(message, AcknowledgeType.RELEASE)
        else:
            note(GROUP, "begun", entry_id)
            begun[entry_id] = message.topic(), message.partition()
            consumer.acknowledge(message, AcknowledgeType.ACCEPT)
    confirmed = {(each.topic, each.partition) for each, error in consumer.commit_sync().items() if not error}
    for entry_id, partition in begun.items():
        if partition in confirmed:
            note(GROUP, "stored", entry_id)


def _has_caught_up(admin):
    queues = [admin.describe_queue(each.group) for each in admin.list_groups() if each.share_group == GROUP]
    starts = {
        (it.definition.topic, each.partition): each.start_offset for it in queues for each in it.partitions
    }
    partitions = [
        (it.name, each.partition) for it in admin.describe_topics(ARCHIVED) for each in it.partitions
    ]
    ends = admin.list_offsets(dict.fromkeys(partitions, "latest")).values_or_raise()
    return all(starts.get(each, -1) >= end.offset for each, end in ends.items())
