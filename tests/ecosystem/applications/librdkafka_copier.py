"""Copies one partition exactly once with librdkafka, which uses Kafka's transaction protocol v1.

usage: librdkafka_copier.py BOOTSTRAP INPUT PARTITION OUTPUT NAME TRANSACTION_SIZE

NAME is the transactional id and the group. Like Kafka's TransactionalMessageCopier, the program aborts some
transactions on purpose, and exits when it has copied the records that the partition had at its start.
"""

import random
import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

TIMEOUT_S = 120
ABORT_ODDS = 0.2
RNG = random.Random()


def retrying(operation, *arguments):
    while True:
        try:
            return operation(*arguments, TIMEOUT_S)
        except KafkaException as failure:
            if not failure.args[0].retriable():
                raise


def copy_in_transaction(producer, consumer, records, output):
    """Return whether the transaction was committed."""
    producer.begin_transaction()
    try:
        for each in records:
            producer.produce(output, each.value(), each.key(), partition=each.partition())
        last = records[-1]
        position = TopicPartition(last.topic(), last.partition(), last.offset() + 1)
        retrying(producer.send_offsets_to_transaction, [position], consumer.consumer_group_metadata())
        if RNG.random() >= ABORT_ODDS:
            retrying(producer.commit_transaction)
            return True
    except KafkaException as failure:
        if not failure.args[0].txn_requires_abort():
            raise
    retrying(producer.abort_transaction)
    return False


def main(arguments):
    bootstrap, topic, partition, output, name, size = arguments
    common = {"bootstrap.servers": bootstrap, "reconnect.backoff.max.ms": 1_000, "log_level": 2}
    producer = Producer({**common, "transactional.id": name, "linger.ms": 0})
    retrying(producer.init_transactions)
    consumer = Consumer({**common, "group.id": name, "enable.auto.commit": False})
    source = TopicPartition(topic, int(partition))
    _, end = consumer.get_watermark_offsets(source, TIMEOUT_S)
    position = max(consumer.committed([source], TIMEOUT_S)[0].offset, 0)
    consumer.assign([TopicPartition(topic, source.partition, position)])
    records = []
    while position < end:
        records = records or [each for each in consumer.consume(int(size), 0.2) if not each.error()]
        if records and copy_in_transaction(producer, consumer, records, output):
            position, records = records[-1].offset() + 1, []
    consumer.close()


if __name__ == "__main__":
    main(sys.argv[1:])
