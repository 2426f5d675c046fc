"""The shop's producers. Each record is entered in the ledger before it is sent."""

import json
import logging
from dataclasses import replace
from functools import partial
from itertools import count

import confluent_kafka
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import SerializationContext

from streamkeep import StreamkeepError
from streamkeep.blocking import Producer
from tests.trials.drills.ledger import Entry, Fate
from tests.trials.drills.oracle import name_of
from tests.trials.drills.programs import PATIENCE_S, DrillError, now_ms
from tests.trials.drills.sites import kafka_options
from tests.trials.drills.workers import SCHEMAS, record_schema

CUSTOMERS = 4
RECEIPT_RETENTION_MS = 86_400_000
RECEIPT_LIFE_MS = 6_000
"""How close to its retention a receipt is when it is written."""
ABANDONED_MS = 5_000
"""The timeout of a transaction that is left open. A backup and a switchover may wait for it."""


class Till:
    def __init__(self, home, ledger, registry, rng):
        self.day = 0
        self._home, self._ledger, self._registry, self._rng = home, ledger, registry, rng
        self._ids, self._versions = count(1), count(1)
        self._serializers = {}
        self._client = SchemaRegistryClient({"url": registry.url, "timeout": PATIENCE_S})

    def register(self, subject, schema):
        """Register a schema, and return its id."""
        text, facts = json.dumps(schema), self._ledger.facts
        schema_id = self._registry.register(subject, text)
        if facts.setdefault(("schema", schema_id), text) != text:
            raise DrillError(f"the registry has given the id {schema_id} to a second schema")
        facts["version", subject, schema_id] = self._registry.version_of(subject, text)
        return schema_id

    def register_all(self):
        self._set_level("", "FULL")
        self._set_level("orders-value", "BACKWARD_TRANSITIVE")
        for subject, schema in SCHEMAS.items():
            self.register(subject, schema)
            self._use(subject, schema)

    def draft(self):
        """Give a new subject a level and two versions, and delete the second again."""
        subject = f"draft{next(self._versions)}"
        self._set_level(subject, "NONE")
        self.register(subject, record_schema(subject, cents="long"))
        mistake = self.register(subject, record_schema(subject, cents="string"))
        self._registry.delete(subject, self._ledger.facts.pop(("version", subject, mistake)))

    def _set_level(self, subject, level):
        self._registry.set_level(subject, level)
        self._ledger.facts["level", subject] = level

    def _use(self, subject, schema):
        self._serializers[subject] = AvroSerializer(self._client, Schema(json.dumps(schema), "AVRO"))

    def evolve(self, *, use):
        """Register a version of the orders' schema that no other step registers."""
        schema = dict(SCHEMAS["orders-value"])
        added = {"name": f"note{next(self._versions)}", "type": "string", "default": ""}
        schema["fields"] = [*schema["fields"], added]
        self.register("orders-value", schema)
        if use:
            self._use("orders-value", schema)

    def trade(self, site):
        """Write one day's records."""
        self.day += 1
        try:
            self._write_with_kafka(site)
            options = {"transactional_id": "till", "delivery_timeout_ms": PATIENCE_S * 1_000}
            with site.connect(Producer, "shop", **options) as producer:
                for outcome in (Fate.KEPT, Fate.ABORTED, Fate.KEPT):
                    self._transact(producer, outcome)
        except (StreamkeepError, confluent_kafka.KafkaException) as error:
            raise DrillError(f"a producer fails: {error}") from None

    def abandon_a_transaction(self, site):
        """Leave a transaction open, as a producer does when it crashes."""
        options = {"transactional.id": "till", "transaction.timeout.ms": ABANDONED_MS}
        producer = self._kafka_producer(site, options)
        try:
            producer.init_transactions(PATIENCE_S)
            producer.begin_transaction()
        except confluent_kafka.KafkaException as error:
            raise DrillError(f"a producer fails: {error}") from None
        for topic in ("customers", "invoices"):
            entry = self._enter(topic)
            self._ledger.change([entry], fate=Fate.ABORTED)
            producer.produce(topic, entry.value, entry.key, headers=entry.headers)
        producer.flush()

    def _kafka_producer(self, site, options):
        options = kafka_options(self._home, "shop", site.kafka_bootstrap) | options
        return confluent_kafka.Producer(options, logger=logging.getLogger("librdkafka"))

    def _write_with_kafka(self, site):
        options = {"enable.idempotence": True, "delivery.timeout.ms": PATIENCE_S * 1_000, "batch.size": 4_000}
        producer, errors = self._kafka_producer(site, options), []
        for topic, records in (("orders", 8), ("visits", 4), ("receipts", 3)):
            partitions = len(producer.list_topics(topic, PATIENCE_S).topics[topic].partitions) or 1
            for number in range(max(records, partitions)):
                entry = self._enter(topic)
                where = {"partition": number % partitions, "timestamp": entry.timestamp_ms}
                note = partial(self._note_delivery, entry, errors)
                producer.produce(
                    topic, entry.value, entry.key, headers=entry.headers, on_delivery=note, **where
                )
        producer.flush()
        if errors:
            raise confluent_kafka.KafkaException(errors[0])

    def _note_delivery(self, entry, errors, error, message):
        if error:
            errors.append(error)
        else:
            self._ledger.change([entry], fate=Fate.KEPT, position=(message.partition(), message.offset()))

    def _transact(self, producer, outcome):
        number = next(self._ids)
        entries = [self._enter(topic, number) for topic in ("customers", "invoices", "invoices", "customers")]
        transaction = producer.begin_transaction()
        deliveries = [
            transaction.send(
                each.topic, each.value, key=each.key, headers=each.headers, timestamp_ms=each.timestamp_ms
            )
            for each in entries
        ]
        stored = [each.result() for each in deliveries]
        if outcome is Fate.ABORTED:
            transaction.abort()
        else:
            transaction.commit()
        for entry, where in zip(entries, stored, strict=True):
            self._ledger.change([entry], fate=outcome, position=(where.partition, where.offset))

    def _enter(self, topic, transaction=None):
        customer = self._rng.randrange(CUSTOMERS)
        entry = Entry(
            next(self._ids), self.day, topic, customer, None, b"", None, transaction, timestamp_ms=now_ms()
        )
        if topic == "receipts":  # Each fills most of a segment, which retention deletes whole.
            expires_ms = entry.timestamp_ms + RECEIPT_LIFE_MS
            entry = replace(
                entry,
                value=b"%3000d" % entry.id,
                expires_ms=expires_ms,
                timestamp_ms=expires_ms - RECEIPT_RETENTION_MS,
            )
        elif topic == "visits":
            entry = replace(entry, value=b"%d" % entry.id)
        else:
            key, value = {
                "orders": (customer, {"id": entry.id, "customer": customer, "day": self.day}),
                "invoices": (entry.id, {"id": entry.id, "customer": customer}),
                "customers": (customer, {"name": name_of(entry)} if self._rng.randrange(6) else None),
            }[topic]
            entry = replace(
                entry, key=self._encode(topic, "key", key), value=self._encode(topic, "value", value)
            )
        self._ledger.entries[entry.id] = replace(entry, fate=Fate.DOUBTFUL)
        return entry

    def _encode(self, topic, field, value):
        return self._serializers[f"{topic}-{field}"](value, SerializationContext(topic, field))
