"""The schema registry, ACLs on its subjects and the topic settings of feature level 11, used on two days.

    python registry_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import json
import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError

from streamkeep import Acl, blocking

DAY, EAST, WEST, KAFKA = sys.argv[1:]
ACL = Acl("User:shop", "read", "subject", "sales", prefix=True)
CONFIGS = {"cleanup.policy": "", "compression.type": "lz4"}
ITEM = {"name": "item", "type": "string"}


def sale(*fields):
    return Schema(json.dumps({"type": "record", "name": "Sale", "fields": fields}), "AVRO")


@contextmanager
def running_registry():
    streamctl = Path(sys.executable).with_name("streamctl")
    command = [streamctl, "registry", "run", "-b", EAST, "--listen", "127.0.0.1:0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            output = ""
            while not (url := re.search(r"http://127\.0\.0\.1:\d+", output)):
                output += (line := process.stdout.readline())
                assert line, output
            yield SchemaRegistryClient({"url": url[0]})
        finally:
            process.terminate()


def monday(registry, admin, kafka):
    assert registry.register_schema("sales-value", sale(ITEM)) == 1
    registry.set_compatibility("sales-value", "FULL")
    assert registry.register_schema("gone-value", Schema('{"type": "string"}', "JSON")) == 2
    registry.delete_subject("gone-value")
    admin.add_acls([ACL])
    kafka.create_topics([NewTopic("archive", 1, config=CONFIGS)])["archive"].result(120)


def tuesday(registry, admin, kafka):
    assert registry.get_subjects() == ["sales-value"]
    assert json.loads(registry.get_schema(1).schema_str)["fields"] == [ITEM]
    try:
        registry.register_schema("sales-value", sale())  # The default, BACKWARD, would allow it.
    except SchemaRegistryError as error:
        assert error.http_status_code == 409, error
    else:
        raise AssertionError("the subject lost its compatibility level")
    count = {"name": "count", "type": "long", "default": 1}
    assert registry.register_schema("sales-value", sale(ITEM, count)) == 3
    assert ACL in admin.list_acls()
    (described,) = kafka.describe_configs([ConfigResource("topic", "archive")]).values()
    assert {name: described.result(120)[name].value for name in CONFIGS} == CONFIGS


with running_registry() as client, blocking.Admin(EAST) as east:
    {"monday": monday, "tuesday": tuesday}[DAY](client, east, AdminClient({"bootstrap.servers": KAFKA}))
