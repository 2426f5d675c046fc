"""librdkafka writes, reads in groups, commits and runs transactions."""

import os
import sys
import threading
import time
from itertools import count
from pathlib import Path
from queue import SimpleQueue

from confluent_kafka import Consumer, KafkaException, Producer

from tests.trials.network.clients.protocol import complain, item_of, report, value_of
from tests.trials.network.history import PACE_S, PARTITIONS, topics_of

PLAIN, TRANSACTIONAL = topics_of("librdkafka")


def admin_settings(bootstrap, folder):
    return {
        "bootstrap.servers": bootstrap,
        "security.protocol": "SSL",
        "ssl.ca.location": str(folder / "ca.crt"),
        "ssl.certificate.location": str(folder / "admin.crt"),
        "ssl.key.location": str(folder / "admin.key"),
    }


def write(producer, partition):
    outcomes = SimpleQueue()
    for number in count():
        item = f"{partition}.{number}"
        producer.produce(PLAIN, value_of(item), partition=partition, on_delivery=lambda e, _: outcomes.put(e))
        if error := outcomes.get():
            complain(partition, error)
        else:
            report("write", partition, item)
        time.sleep(PACE_S)


def insist(call):
    while True:
        try:
            return call()
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def transact(settings, writer, name):
    def new_producer():  # It ends the transaction in which its predecessor failed.
        producer = Producer(settings | {"transactional.id": name})
        insist(producer.init_transactions)
        return producer

    producer = new_producer()
    for number in count():
        item = f"{writer}.{number}"
        try:
            producer.begin_transaction()
            for partition in range(PARTITIONS):
                producer.produce(TRANSACTIONAL, value_of(item), partition=partition)
            insist(producer.commit_transaction)
            report("transaction", name, item)
        except KafkaException as error:
            complain(name, error)
            producer = new_producer()
        time.sleep(PACE_S)


def read(settings, group):
    own = {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
    consumer = Consumer(settings | own)
    consumer.subscribe([PLAIN, TRANSACTIONAL])
    while True:
        messages = consumer.consume(1_000, PACE_S / 2)
        for each in messages:
            if each.error():
                complain(group, each.error())
            else:
                report("read", f"{group}/{each.topic()}:{each.partition()}", item_of(each.value()))
        try:
            if messages:
                consumer.commit(asynchronous=False)
                report("commit", group)
        except KafkaException as error:
            complain(group, error)


def end_program(failure):
    threading.__excepthook__(failure)
    os._exit(1)


def main(bootstrap, certificates, groups, transactional_ids, *options):
    threading.excepthook = end_program
    settings = admin_settings(bootstrap, Path(certificates)) | dict(each.split("=") for each in options)
    producer = Producer(settings | {"enable.idempotence": True})
    for function, *arguments in (
        *((write, producer, partition) for partition in range(PARTITIONS)),
        *((transact, settings, *each) for each in enumerate(transactional_ids.split(","))),
        *((read, settings, group) for group in groups.split(",")),
    ):
        threading.Thread(target=function, args=arguments, daemon=True).start()
    while True:
        producer.poll(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
