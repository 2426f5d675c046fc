"""Apicurio Registry stores its schemas in Streamkeep's topics, and serves them again after it is killed.

Records in Avro, Protobuf and JSON Schema pass from Confluent's serializers to `RegistrySerializer` and back.
They are written before the restart and read after it, by clients that have no schema in their caches.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import urllib.request
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import confluent_kafka
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory, text_format
from google.protobuf.message import Message

from streamkeep.blocking import Consumer, Producer
from streamkeep.serializers.registry import RegistrySerializer
from tests.ecosystem.trial.harness import INSTALLED, TIMEOUT_S, Process, Program, Trial, run_installer
from tests.support.kafka.java import JARS, fetch_archive
from tests.support.ports import reserve_port

VERSION = "3.3.3"
DIRECTORY = JARS / f"apicurio-{VERSION}"
CONDA_JAVA = INSTALLED / "java-21"
RECORDS = 100
UNKNOWN_ID = 99_999

AVRO_SCHEMA = {
    "type": "record",
    "name": "Order",
    "fields": [{"name": "total", "type": "long"}, {"name": "note", "type": "string"}],
}
JSON_SCHEMA = {
    "$schema": "http://json-schema.org/draft-07/schema#",
    "title": "Order",
    "type": "object",
    "properties": {"total": {"type": "integer"}, "note": {"type": "string"}},
    "required": ["total", "note"],
}
# Order is the second message, so that its index in the file is part of every record.
PROTO_FILE = """name: "order.proto" package: "shop" syntax: "proto3"
message_type { name: "Customer" field { name: "name" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING } }
message_type {
  name: "Order"
  field { name: "total" number: 1 label: LABEL_OPTIONAL type: TYPE_INT64 }
  field { name: "note" number: 2 label: LABEL_OPTIONAL type: TYPE_STRING }
}"""


@dataclass(frozen=True)
class Format:
    """A schema, the type of its values, and the factories of Confluent's classes, given a registry client."""

    name: str
    schema: Any
    value_type: Callable[..., Any]
    serializer: Callable[[SchemaRegistryClient], Any]
    deserializer: Callable[[SchemaRegistryClient], Any]

    @property
    def values(self) -> list[Any]:
        return [self.value_type(total=number, note=f"größe {number}") for number in range(RECORDS)]


def formats() -> list[Format]:
    pool = descriptor_pool.DescriptorPool()
    pool.Add(text_format.Parse(PROTO_FILE, descriptor_pb2.FileDescriptorProto()))
    order = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))
    avro, json_schema = json.dumps(AVRO_SCHEMA), json.dumps(JSON_SCHEMA)
    return [
        Format("avro", avro, dict, lambda client: AvroSerializer(client, avro), AvroDeserializer),
        Format(
            "protobuf",
            order,
            order,
            lambda client: ProtobufSerializer(order, client),
            # Given a client, this class asks for `format=serialized`, which Apicurio answers with status 500.
            lambda _: ProtobufDeserializer(order),
        ),
        Format(
            "json",
            json_schema,
            dict,
            lambda client: JSONSerializer(json_schema, client),
            lambda client: JSONDeserializer(None, schema_registry_client=client),
        ),
    ]


def find_java() -> Path | None:
    """Return the `java` of an installed JDK of version 21 or later."""
    homes = [*sorted(Path("/usr/lib/jvm").glob("*")), CONDA_JAVA / "lib" / "jvm"]
    if on_path := shutil.which("java"):
        homes.insert(0, Path(on_path).resolve().parents[1])
    if "JAVA_HOME" in os.environ:
        homes.insert(0, Path(os.environ["JAVA_HOME"]))
    for home in homes:
        release = home / "release"
        version = release.is_file() and re.search(r'JAVA_VERSION="(\d+)', release.read_text())
        if version and int(version[1]) >= 21:
            return home / "bin" / "java"
    return None


def install() -> None:
    fetch_archive(f"io.apicurio:apicurio-registry-app:{VERSION}:tar.gz:all", DIRECTORY)
    if find_java() is None:
        if shutil.which("micromamba") is None:
            raise SystemExit("Apicurio Registry needs Java 21 or later: set JAVA_HOME, or install micromamba")
        channel = ("--override-channels", "-c", "conda-forge")
        run_installer("micromamba", "create", "-qy", "-p", CONDA_JAVA, *channel, "openjdk=21")


def start_registry(trial: Trial, name: str) -> tuple[Process, str]:
    """Start a registry with an empty in-memory database. Return it and the URL of its Confluent API."""
    management_port = reserve_port()
    process, url = launch_registry(trial, name, management_port)
    trial.wait_until(f"{name} is ready", lambda: responds(f"http://127.0.0.1:{management_port}/health/ready"))
    return process, url


def launch_registry(trial: Trial, name: str, management_port: int | None = None) -> tuple[Process, str]:
    """Like `start_registry`, without waiting until the registry is ready."""
    port, management_port = reserve_port(), management_port or reserve_port()
    settings = {
        "apicurio.storage.kind": "kafkasql",
        "apicurio.kafkasql.bootstrap.servers": trial.cluster.kafka_bootstrap,
        "apicurio.storage.snapshot.location": trial.folder,
        "apicurio.import.work-dir": trial.folder,
        "apicurio.usage.telemetry.enabled": "false",
        "quarkus.otel.sdk.disabled": "true",
        "kubernetes.disable.autoConfig": "true",
        "quarkus.http.host": "127.0.0.1",
        "quarkus.http.port": port,
        "quarkus.management.host": "127.0.0.1",
        "quarkus.management.port": management_port,
    }
    options = [f"-D{key}={value}" for key, value in settings.items()]
    process = trial.start(name, [find_java(), *trial.jvm, *options, "-jar", DIRECTORY / "quarkus-run.jar"])
    return process, f"http://127.0.0.1:{port}/apis/ccompat/v7"


def responds(url: str) -> bool:
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=60):
            return True
    except OSError:  # A registry that is starting refuses connections, and then responds with 503.
        return False


def write_with_confluent(trial: Trial, url: str, topic: str, kind: Format) -> None:
    producer = confluent_kafka.Producer({"bootstrap.servers": trial.cluster.kafka_bootstrap})
    with SchemaRegistryClient({"url": url, "timeout": TIMEOUT_S}) as client:
        serialize = kind.serializer(client)
        for value in kind.values:
            producer.produce(topic, serialize(value, SerializationContext(topic, MessageField.VALUE)))
    assert producer.flush(TIMEOUT_S) == 0, f"the records for {topic} were not acknowledged"


def read_with_confluent(trial: Trial, url: str, topic: str, kind: Format) -> list[Any]:
    settings = {"bootstrap.servers": trial.cluster.kafka_bootstrap, "group.id": topic, "log_level": 0}
    with closing(confluent_kafka.Consumer(settings)) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
        messages = consumer.consume(RECORDS, TIMEOUT_S)
    with SchemaRegistryClient({"url": url, "timeout": TIMEOUT_S}) as client:
        for schema_id in {int.from_bytes(message.value()[1:5]) for message in messages}:
            registered = client.get_latest_version(f"{topic}-value").schema_id
            assert schema_id == registered, f"{topic} has the schema id {schema_id}, not {registered}"
        deserialize, context = kind.deserializer(client), SerializationContext(topic, MessageField.VALUE)
        return [deserialize(message.value(), context) for message in messages]


def write_with_sdk(trial: Trial, url: str, topic: str, kind: Format) -> None:
    options = {"schema_type": "JSON"} if kind.name == "json" else {}
    serializer = RegistrySerializer(url, f"{topic}-value", kind.schema, **options)
    with Producer(trial.cluster.bootstrap, value_serializer=serializer) as producer:
        for delivery in [producer.send(topic, value) for value in kind.values]:
            delivery.result()


def read_with_sdk(trial: Trial, url: str, topic: str, kind: Format) -> list[Any]:
    with Consumer(trial.cluster.bootstrap, value_serializer=RegistrySerializer(url)) as consumer:
        consumer.assign([(topic, 0)], start="earliest")
        return [record.value for record in consumer.records(until=consumer.end_offsets([(topic, 0)]))]


def plain(values: list[Any]) -> list[Any]:
    """Replace Protobuf messages with dicts, because messages of different classes are never equal."""
    return [json_format.MessageToDict(value) if isinstance(value, Message) else value for value in values]


def check_unknown_id(url: str) -> None:
    """A record with an unknown schema id must count as undecodable, and not as a failure of the registry."""
    with suppress(ValueError):
        value = RegistrySerializer(url).decode(b"\0" + UNKNOWN_ID.to_bytes(4) + b"\0")
        raise AssertionError(f"a record with an unknown schema id was decoded as {value!r}")


def check(trial: Trial) -> str:
    kinds = formats()
    registry, url = start_registry(trial, "registry")
    for kind in kinds:
        write_with_confluent(trial, url, trial.cluster.create_topic(f"{kind.name}-from-confluent"), kind)
        write_with_sdk(trial, url, trial.cluster.create_topic(f"{kind.name}-from-sdk"), kind)
    registry.kill()
    trial.cluster.kill_leader("kafkasql-journal")
    _, url = start_registry(trial, "restarted-registry")
    for kind in kinds:
        for read, writer in ((read_with_sdk, "confluent"), (read_with_confluent, "sdk")):
            found = read(trial, url, f"{kind.name}-from-{writer}", kind)
            assert plain(found) == plain(kind.values), f"{kind.name}-from-{writer} differs\n{found[:3]}"
    check_unknown_id(url)
    return (
        "Avro, Protobuf and JSON Schema passed both ways between Confluent's serializers and "
        "RegistrySerializer, across kill -9 of the registry and a broker"
    )


APICURIO = Program("apicurio", VERSION, install, check)
