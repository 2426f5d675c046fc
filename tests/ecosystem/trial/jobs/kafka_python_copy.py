"""Copies a topic with kafka-python 2.0.2 over SASL_SSL, as ../older_clients.py describes."""

import sys

import six

sys.modules["kafka.vendor.six.moves"] = six.moves  # Its own copy of six fails from Python 3.12 on.

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer  # noqa: E402
from kafka.admin import ConfigResource  # noqa: E402

bootstrap, topic, end_offset, ca_file, user, password = sys.argv[1:]
options = {
    "bootstrap_servers": bootstrap.split(","),
    "security_protocol": "SASL_SSL",
    "ssl_cafile": ca_file,
    "sasl_plain_username": user,
    "sasl_plain_password": password,
}
admin = KafkaAdminClient(sasl_mechanism="SCRAM-SHA-256", **options)
assert admin.describe_configs([ConfigResource("topic", topic)])[0].resources[0][0] == 0
producer = KafkaProducer(
    sasl_mechanism="PLAIN", acks="all", max_in_flight_requests_per_connection=1, **options
)
consumer = KafkaConsumer(
    topic, group_id=topic, auto_offset_reset="earliest", sasl_mechanism="SCRAM-SHA-512", **options
)
for record in consumer:
    producer.send(f"{topic}-copy", record.value, record.key)
    if record.offset + 1 == int(end_offset):
        break
producer.close()
consumer.commit()
consumer.close()
