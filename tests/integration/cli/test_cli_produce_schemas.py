"""Without --schema, `streamctl produce` sends nothing that the schema of its destination cannot read."""

import json
from base64 import b64encode

import pytest

from streamkeep import testing
from streamkeep.serializers.registry import RegistrySerializer
from tests.integration.console.test_records import stored
from tests.support.cli.program import Streamctl
from tests.support.schema_registry import MockRegistry

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def cluster():
    with testing.Cluster() as cluster:
        yield cluster


@pytest.fixture
def registry():
    with MockRegistry() as registry:
        yield registry


@pytest.fixture
def produce(cluster, registry, tmp_path):
    streamctl = Streamctl(tmp_path, cluster.bootstrap)

    def produce(lines, *words, expect=0):
        (file := tmp_path / "lines").write_bytes(lines)
        return streamctl(
            "produce", f"--schema-registry={registry.url}", f"--file={file}", *words, expect=expect
        ).err

    return produce


def as_lines(topic, values):
    encoded = (value and b64encode(value).decode() for value in values)
    fields = ({"value_base64": each} if each else {"value": None} for each in encoded)
    return "".join(json.dumps({"topic": topic, **each}) + "\n" for each in fields).encode()


def test_only_values_of_the_topics_subject_are_sent_and_a_copy_keeps_its_bytes(cluster, registry, produce):
    topic, copy = cluster.topic(partitions=1), cluster.topic(partitions=1)
    old = RegistrySerializer(registry.url, f"{topic}-value", {"type": "int"}).encode(1)
    new = RegistrySerializer(registry.url, f"{topic}-value", {"type": "long"}).encode(2)
    foreign = RegistrySerializer(registry.url, "shop.Word", {"type": "string"}).encode("a")
    values = [old, None, foreign, new[:5], b"2", new]

    assert f"--schema {topic}-value" in produce(b"2\n", topic, expect=1)
    assert "line 3: the value was not written" in produce(as_lines(topic, values), "--json", expect=1)
    assert "3 bad lines skipped" in produce(as_lines(topic, values), "--json", "--skip-bad-lines")
    assert [each.value for each in stored(cluster, topic)] == [old, None, old, None, new]

    produce(as_lines(topic, values), "--json", copy)
    assert [each.value for each in stored(cluster, copy)] == values


def test_keys_are_checked_and_a_failing_registry_is_not_taken_for_one_without_schemas(
    cluster, registry, produce
):
    topic = cluster.topic(partitions=1)
    registry.add(f"{topic}-key", {"type": "long"})
    assert f"--key-schema {topic}-key" in produce(b"a\n", topic, "-k", "1", expect=1)
    registry.status = 401
    assert "cannot check the topic's schema" in produce(b"b\n", topic, expect=1)
    produce(b"c\n", topic, "--no-schema-check")
    assert [each.value for each in stored(cluster, topic)] == [b"c"]


@pytest.mark.parametrize("benchmark", ["produce", "latency"])
def test_a_benchmark_writes_nothing_into_a_topic_with_a_schema(cluster, registry, tmp_path, benchmark):
    registry.add(f"{(topic := cluster.topic(partitions=1))}-value", {"type": "long"})
    streamctl = Streamctl(tmp_path)
    streamctl("context", "add", "shop", cluster.bootstrap, "--schema-registry", registry.url)
    assert "has a schema" in streamctl("bench", benchmark, topic, "--context", "shop", expect=2).err
    assert stored(cluster, topic) == []
