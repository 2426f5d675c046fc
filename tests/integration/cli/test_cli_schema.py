"""`streamctl schema` and `produce --schema`, against the built-in registry."""

import json
import signal
import socket
import subprocess
from itertools import count

import pytest

from streamctl.shapes import SHAPES
from streamkeep import blocking
from streamkeep.serializers.registry import RegistrySerializer
from streamkeep.testing import Cluster
from tests.support import sales
from tests.support.cli.conforming import faults
from tests.support.cli.program import TIMEOUT_S, Streamctl
from tests.support.schema_registry import MockRegistry

pytestmark = pytest.mark.process

ITEM = {"name": "item", "type": "string"}
_numbers = count()


def order(*fields):
    return {"type": "record", "name": "Order", "fields": [ITEM, *fields]}


@pytest.fixture(scope="module")
def served():
    with Cluster(processes=True, registry=True) as cluster:
        yield cluster


class User:
    def __init__(self, home, cluster):
        self.streamctl, self.home, self.subject = Streamctl(home), home, f"a/b {next(_numbers)}"
        self.streamctl(
            "context", "add", "it", cluster.bootstrap, "--schema-registry", cluster.registry_url, "--use"
        )

    def file(self, schema, suffix=".avsc"):
        path = self.home / f"{next(_numbers)}{suffix}"
        path.write_text(schema if isinstance(schema, str) else json.dumps(schema))
        return str(path)

    def schema(self, *arguments, expect=0):
        return self.streamctl("schema", *arguments, expect=expect)

    def data(self, verb, *arguments, expect=0):
        found = self.schema(verb, *arguments, "-o", "json", expect=expect).json
        assert list(faults(found, SHAPES[f"schema {verb}"])) == []
        return found


@pytest.fixture
def user(served, tmp_path):
    return User(tmp_path, served)


def test_a_subject_is_registered_checked_compared_and_read(user):
    first, second = user.file(order()), user.file(order({"name": "n", "type": "int", "default": 0}))
    breaking = user.file(order({"name": "cents", "type": "long"}))
    assert user.data("check", user.subject, first)["new_subject"]
    created = [user.data("register", user.subject, each) for each in (first, second, first)]
    assert [(each["version"], each["created"]) for each in created] == [(1, True), (2, True), (1, False)]
    assert "cents" in user.data("check", user.subject, breaking, expect=10)["reasons"][0]
    assert "cents" in user.schema("register", user.subject, breaking, expect=1).err
    assert [each["version"] for each in user.data("list", user.subject)] == [1, 2]
    assert user.data("list", user.subject)[-1] in user.data("list")
    assert json.loads(user.schema("get", user.subject, "--version", "1").out) == order()
    assert json.loads(user.data("get", "--id", str(created[0]["id"]))["schema"]) == order()
    assert '+      "name": "n",' in user.data("diff", user.subject)["lines"]
    assert user.data("diff", user.subject, "--file", second)["lines"] == []


def test_what_is_missing_invalid_or_unclear_is_an_error(user):
    user.schema("register", user.subject, user.file(order()))
    assert "did you mean" in user.schema("get", user.subject + "x", expect=3).err
    assert "it has 1" in user.schema("get", user.subject, "--version", "2", expect=3).err
    assert "no schema with id" in user.schema("get", "--id", "999999", expect=3).err
    assert "no version before" in user.schema("diff", user.subject, expect=3).err
    assert "--type" in user.schema("register", "new", user.file(order(), ".json"), expect=2).err
    for verb in ("check", "register"):
        assert "nosuch" in user.schema(verb, "new", user.file({"type": "nosuch"}), expect=1).err
    assert "no schema registry" in user.streamctl("-b", "localhost:1", "schema", "list", expect=2).err


def test_settings_are_inherited_until_they_are_set(user):
    user.schema("register", user.subject, user.file(order()))
    for verb, name, default, value in [
        ("config", "compatibility", "BACKWARD", "FULL"),
        ("mode", "mode", "READWRITE", "READONLY"),
    ]:
        changes = ([], ["--set", value.lower()], ["--unset"], ["--unset"])
        shown = [user.data(verb, user.subject, *each) for each in changes]
        assert [(each[name], each["inherited"]) for each in shown] == [
            (default, True),
            (value, False),
            *[(default, True)] * 2,
        ]


def test_deletion_is_soft_unless_it_is_permanent_and_a_dangerous_context_asks(user, served):
    schema_id = str(user.data("register", user.subject, user.file(order() | {"doc": user.subject}))["id"])
    user.streamctl(
        "context", "add", "prod", served.bootstrap, "--schema-registry", served.registry_url, "--danger"
    )
    user.schema("delete", user.subject, "--context", "prod", expect=2)
    user.schema("delete", user.subject, "--dry-run")
    assert user.data("delete", user.subject)["versions"] == [1]
    assert "is deleted" in user.schema("get", user.subject, expect=3).err
    assert [
        each["deleted"] for each in user.data("list", "--deleted") if each["subject"] == user.subject
    ] == [True]
    user.schema("get", "--id", schema_id)
    user.schema("delete", user.subject, "--permanent")
    user.schema("get", "--id", schema_id, expect=3)


def test_control_characters_in_a_schema_do_not_reach_the_terminal(user):
    for doc in ("a", "\x1b[2J\x9b"):
        text = f'syntax = "proto3"; // {doc}\nmessage M {{ int32 n{len(doc)} = {len(doc)}; }}'
        user.schema("register", user.subject, user.file(text, ".proto"))
    assert b"\\x1b[2J\\x9b" in user.schema("diff", user.subject).out


@pytest.mark.parametrize(
    ("suffix", "part", "name", "whole"),
    [
        (
            ".avsc",
            sales.AVRO,
            "Sale",
            {"type": "record", "name": "B", "fields": [{"name": "sale", "type": "Sale"}]},
        ),
        (
            ".proto",
            sales.PROTOBUF,
            "s.proto",
            'syntax = "proto3"; import "s.proto"; message B { Sale sale = 1; }',
        ),
        (
            ".json",
            {"$schema": (draft := "http://json-schema.org/draft-07/schema#"), **sales.JSON},
            "s.json",
            {"$schema": draft, "properties": {"sale": {"$ref": "s.json"}}},
        ),
    ],
)
def test_produced_json_is_consumed_as_it_was_typed(user, served, *, suffix, part, name, whole):
    topic, line = served.topic(partitions=1), f'{{"sale":{sales.SALE}}}'
    user.schema("register", f"{topic}-part", user.file(part, suffix))
    user.schema("register", topic, user.file(whole, suffix), "--reference", f"{name}={topic}-part:1")
    user.schema("register", f"{topic}-key", user.file('"long"'))
    options = ("--schema", topic, "--key-schema", f"{topic}-key", "-K", "|")
    lines = f'1|{line}\n2|{{"sale":{{"item":5}}}}\nx|{line}\n4|{line}\n'.encode()
    assert "line 2: the value does not fit" in user.streamctl.produce(topic, lines, *options, expect=1).err
    assert "2 bad lines skipped" in user.streamctl.produce(topic, lines, *options, "--skip-bad-lines").err
    printed = user.streamctl.process("consume", topic, "-e", "-f", "%k|%s\\n").out.decode()
    assert printed.split() == [f"{key}|{line}" for key in (1, 1, 4)]
    assert user.data("verify", topic, "--keys")["records"] == 3


def test_a_fixed_key_is_encoded_and_a_tombstone_stays_null(user, served):
    topic = served.topic(partitions=1)
    user.schema("register", topic, user.file('"string"'))
    options = ("--json", "--schema", topic, "--key-schema", topic, "-k")
    assert "not JSON" in user.streamctl.produce(topic, b'{"value": null}\n', *options, "a", expect=2).err
    user.streamctl.produce(topic, b'{"value": null}\n{"value": "\\"b\\""}\n', *options, '"a"')
    decode = RegistrySerializer(served.registry_url).decode
    stored = [(decode(each.key), each.value and decode(each.value)) for each in served.records(topic)]
    assert stored == [("a", None), ("a", "b")]
    assert "does not exist" in user.streamctl.produce(topic, b"1\n", "--schema", "none", expect=3).err


def test_verify_names_each_bad_offset(user, served):
    topic, schema = served.topic(partitions=1), {"type": "object", "required": ["n"]}
    good = RegistrySerializer(served.registry_url, topic, schema, schema_type="JSON").encode({"n": 1})
    with blocking.Producer(served.bootstrap) as producer:
        producer.send_many(
            topic, [good, b"{}", good[:5] + b"{}", None, (10**6).to_bytes(5), good[:-1]]
        ).result()
    found = user.data("verify", topic, expect=10)
    assert (found["records"], [each["offset"] for each in found["problems"]]) == (6, [1, 2, 4, 5])
    assert "1 listed" in user.schema("verify", topic, "--limit", "1", expect=10).err


@pytest.mark.parametrize(
    "command",
    [
        "consume TOPIC -e --timeout 1",
        "schema verify TOPIC --timeout 1",
        "schema list --timeout 0.2",
    ],
)
def test_an_outage_is_blamed_on_the_registry(user, served, command):
    topic = served.topic(partitions=1)
    user.streamctl.produce(topic, b"\0\0\0\0\1x\n")
    with MockRegistry() as registry:
        registry.status = 503
        user.streamctl("context", "add", "down", served.bootstrap, "--schema-registry", registry.url, "--use")
        failure = user.streamctl(*command.replace("TOPIC", topic).split(), expect=4)
    assert f"the schema registry at {registry.url}" in failure.err.splitlines()[-1]
    assert (failure.out, "leader" in failure.err) == (b"", False)


def test_the_contexts_credentials_go_to_no_other_registry(user, served):
    (token := user.home / "token").write_text("secret")
    flags = ("--schema-registry", served.registry_url, "--schema-registry-token-file", str(token))
    user.streamctl("context", "add", "own", served.bootstrap, *flags, "--use")
    with MockRegistry() as other:
        other.authorization = "Bearer secret"
        for arguments in (("list", "--schema-registry", other.url), ("import", "--from", other.url)):
            assert "HTTP 401" in user.schema(*arguments, expect=1).err
        assert (
            "HTTP 404"
            in user.schema("import", "--from", other.url, "--from-token-file", str(token), expect=1).err
        )


def test_a_signal_ends_a_request_that_nobody_answers(user):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(TIMEOUT_S)
        arguments = ("schema", "list", "--schema-registry", f"http://127.0.0.1:{silent.getsockname()[1]}")
        with user.streamctl.start(*arguments, stderr=subprocess.PIPE) as process, silent.accept()[0]:
            process.send_signal(signal.SIGTERM)
            assert (process.communicate(timeout=TIMEOUT_S)[1].strip(), process.returncode) == (b"", 130)


def test_an_earlier_version_passes_the_check_because_registering_it_succeeds(user):
    first = user.file(order({"name": "n", "type": "int"}))
    for each in (first, user.file(order())):
        user.schema("register", user.subject, each)
    assert user.data("check", user.subject, first)["compatible"]
    user.schema("check", user.subject, first, "--version", "2", expect=10)


def test_a_flag_names_the_registry_without_a_context(served, tmp_path):
    streamctl, topic = Streamctl(tmp_path), served.topic()
    flags = ("-b", served.bootstrap, "--schema-registry", served.registry_url)
    serializer = RegistrySerializer(served.registry_url, f"{topic}-value", order())
    with blocking.Producer(served.bootstrap, value_serializer=serializer) as producer:
        producer.send_and_wait(topic, {"item": "tea"})
    assert streamctl("consume", topic, "-e", *flags).out == b'{"item":"tea"}\n'
    assert streamctl("sql", f'select item from "{topic}"', "-o", "csv", *flags).out == b"item\ntea\n"
