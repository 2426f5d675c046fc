"""The shop's queue worker and its Kafka consumer, and the schemas of its records.

Both write a line when they handle an order, and another when the cluster has stored that. With the argument
`--once` they exit when they have caught up. With SHIP_EVERY_OTHER, the worker leaves gaps between its jobs.
"""

import os
import signal
import sys
from functools import partial
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException

from streamkeep import Tls
from streamkeep.blocking import QueueConsumer
from streamkeep.serializers.registry import RegistrySerializer
from tests.trials.drills.oracle import is_rejected
from tests.trials.drills.programs import wait_for
from tests.trials.drills.sites import kafka_options, tls_files

HOST_IS_MOVING = (
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.NOT_COORDINATOR,
)
"""librdkafka retries a commit only twice after these errors."""


def record_schema(name, /, **fields):
    return {"type": "record", "name": name, "fields": [{"name": k, "type": v} for k, v in fields.items()]}


SCHEMAS = {
    "orders-key": {"type": "long"},
    "orders-value": record_schema("Order", id="long", customer="long", day="long"),
    "customers-key": {"type": "long"},
    "customers-value": record_schema("Customer", name="string"),
    "invoices-key": {"type": "long"},
    "invoices-value": record_schema("Invoice", id="long", customer="long"),
}


def note(application, event, order_id):
    with open(os.environ["EFFECTS"], "a") as file:
        file.write(f"{event} {application} {order_id}\n")


def _ship(job):
    order_id = job.value["id"]
    if order_id % 5 == 0 and job.delivery_count == 1:
        raise ConnectionError("the carrier does not answer")
    note("shipping", "begun", order_id)
    if is_rejected(order_id):
        job.reject("no such address")
    else:
        job.ack()
    note("shipping", "stored", order_id)


def ship():
    with QueueConsumer(
        os.environ["STREAMKEEP_BOOTSTRAP"],
        "orders",
        queue="shipping",
        value_serializer=RegistrySerializer(os.environ["REGISTRY"]),
        backoff_ms=50,
        tls=Tls(**tls_files(Path.cwd(), "shop")),
    ) as queue:
        if "SHIP_EVERY_OTHER" in os.environ:
            _ship_every_other(queue)
        else:
            queue.run(_ship, concurrency=4, until="empty" if "--once" in sys.argv else None)


def _ship_every_other(queue):
    """The other jobs are released when the queue is closed."""
    jobs = sorted(queue.take(timeout_ms=2_000), key=lambda job: (job.partition, job.offset))
    for job in jobs[1::2]:
        try:
            _ship(job)
        except ConnectionError:
            job.retry()


def bill():
    """Leaves the orders from the day BILL_BEFORE_DAY on unread, so the group always lags."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    options = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    options |= {"enable.partition.eof": True, "fetch.wait.max.ms": 100, "session.timeout.ms": 6_000}
    consumer = Consumer(kafka_options(Path.cwd(), "shop", os.environ["KAFKA_BOOTSTRAP"]) | options)
    try:
        consumer.subscribe(["orders"])
        _bill(consumer, int(os.environ["BILL_BEFORE_DAY"]))
    finally:
        consumer.close()


def _bill(consumer, before_day):
    at_end, lagging = set(), set()
    while not ("--once" in sys.argv and at_end and len(at_end) == len(consumer.assignment())):
        if (message := consumer.poll(0.2)) is None:
            continue
        if error := message.error():
            if error.code() != KafkaError._PARTITION_EOF:
                raise KafkaException(error)
            at_end.add(message.partition())
            continue
        headers = dict(message.headers())
        if int(headers["day"]) >= before_day:
            lagging.add(message.partition())
        if message.partition() not in lagging:
            note("billing", "begun", int(headers["entry"]))
            wait_for(partial(_commit, consumer, message), "the group's host")
            note("billing", "stored", int(headers["entry"]))


def _commit(consumer, message):
    try:
        consumer.commit(message, asynchronous=False)
    except KafkaException as error:
        if error.args[0].code() not in HOST_IS_MOVING:
            raise
        return False
    return True
