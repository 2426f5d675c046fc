"""Writes and reads with an unmodified Kafka client, and prints the addresses of the leaders that it used:
kafka_client.py BOOTSTRAP NEW_TOPIC SETTINGS_AS_JSON."""

import json
import sys

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic

TIMEOUT_S = 60
PARTITIONS = 12

bootstrap, topic, settings = sys.argv[1:]
config = {"bootstrap.servers": bootstrap, **json.loads(settings)}
admin = AdminClient(config)
admin.create_topics([NewTopic(topic, num_partitions=PARTITIONS)])[topic].result(TIMEOUT_S)
producer = Producer({**config, "enable.idempotence": True})
for number in range(99):
    producer.produce(topic, str(number), partition=number % PARTITIONS)
assert producer.flush(TIMEOUT_S) == 0, "some records were not acknowledged"

consumer = Consumer({**config, "group.id": topic, "auto.offset.reset": "earliest"})
consumer.subscribe([topic])
values = [each.value() for each in consumer.consume(99, TIMEOUT_S)]
consumer.close()
assert sorted(map(int, values)) == list(range(99)), values

metadata = admin.list_topics(topic, TIMEOUT_S)
leaders = {metadata.brokers[each.leader] for each in metadata.topics[topic].partitions.values()}
print(*sorted(f"{each.host}:{each.port}" for each in leaders))
