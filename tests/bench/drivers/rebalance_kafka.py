"""Rebalances of a real Kafka, staged as `tests.bench.groups` stages ours. Commands as in `Driver`."""

import json
import sys
import threading
import time

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic

FEED_S = 0.02
GIVE_UP_S = 90
PROTOCOLS = {
    "consumer": {"group.protocol": "consumer"},
    "classic": {"group.protocol": "classic", "partition.assignment.strategy": "cooperative-sticky"},
}


def feed(cluster, topic, partitions, stop):
    producer = Producer(cluster)
    while not stop.wait(FEED_S):
        for partition in range(partitions):
            producer.produce(topic, b"x", partition=partition)
        producer.poll(0)
    producer.flush()


def read(settings, topic, reading, stop):
    consumer = Consumer(settings)
    consumer.subscribe([topic])
    while not stop.is_set():
        message = consumer.poll(0.05)
        if message is not None and not message.error():
            reading.set()
    consumer.close()


def join(count, settings, topic, stop):
    """Seconds until so many more members have each read a record."""
    began = time.perf_counter()
    readings = [threading.Event() for _ in range(count)]
    for reading in readings:
        threading.Thread(target=read, args=(settings, topic, reading, stop)).start()
    if not all(reading.wait(GIVE_UP_S) for reading in readings):
        raise SystemExit(f"a member has read nothing in {GIVE_UP_S} s")
    return time.perf_counter() - began


def rebalance(cluster, protocol, partitions, settle_s):
    topic, stop = f"rebalance-{protocol}", threading.Event()
    admin = AdminClient(cluster)
    admin.create_topics([NewTopic(topic, partitions, 3)])[topic].result()
    settings = {**cluster, **PROTOCOLS[protocol], "group.id": topic, "auto.offset.reset": "earliest"}
    threading.Thread(target=feed, args=(cluster, topic, partitions, stop)).start()
    try:
        join(1, {**settings, "group.id": f"{topic}-warm-up"}, topic, stop)
        four = join(4, settings, topic, stop)
        time.sleep(settle_s)
        return {"four": four, "fifth": join(1, settings, topic, stop)}
    finally:
        stop.set()


if __name__ == "__main__":
    for line in sys.stdin:
        print(json.dumps(rebalance({"bootstrap.servers": sys.argv[1]}, **json.loads(line))), flush=True)
