"""`schema import` copies a registry with its ids, and reports success only if the copy is complete."""

import json
from contextlib import contextmanager

import pytest

from streamctl.shapes import SHAPES
from streamkeep.serializers import SchemaRegistryError
from streamkeep.serializers.registry.admin import RegistryAdmin, Version
from streamkeep.serializers.registry.client import Reference, RefusedError, Schema
from streamkeep.testing import Cluster
from tests.support.cli.conforming import faults
from tests.support.cli.program import Streamctl

pytestmark = pytest.mark.process

MONEY = Schema("PROTOBUF", 'syntax = "proto3"; message Money { int64 cents = 1; }')
BILL = Schema(
    "PROTOBUF",
    'syntax = "proto3"; import "money.proto"; message Bill { Money total = 1; }',
    (Reference("money.proto", "z-money", 1),),
)


def avro(name):
    return Schema("AVRO", json.dumps({"type": "fixed", "name": name, "size": 1}))


@contextmanager
def running():
    with Cluster(registry=True) as cluster:
        yield RegistryAdmin(cluster.registry_url, timeout_ms=30_000)


@pytest.fixture(scope="module")
def source():
    """Ids with gaps, a reference to a later subject, deleted versions, metadata and settings."""
    with running() as source:
        source.set_mode(None, "IMPORT")
        for each in (
            Version("z-money", 1, 700, MONEY),
            Version("bills", 3, 5, BILL),
            Version("orders", 1, 41, avro("A"), extras={"metadata": {"properties": {"owner": "shop"}}}),
            Version("orders", 2, 40, avro("B")),
            Version("gone", 1, 40, avro("B")),
        ):
            source.add_exactly(each)
        source.set_mode(None, "READWRITE")
        source.delete("gone")
        source.delete("orders", 1)
        source.set_config(None, {"compatibility": "FULL"})
        source.set_config("orders", {"compatibility": "NONE"})
        source.set_mode("bills", "READONLY")
        yield source


@pytest.fixture
def target():
    with running() as target:
        yield target


@pytest.fixture
def schema(tmp_path):
    def schema(registry, verb, *arguments, expect=0):
        flags = ("--schema-registry", registry.url, "-o", "json")
        result = Streamctl(tmp_path)("schema", verb, *map(str, arguments), *flags, expect=expect)
        assert not result.out or list(faults(result.json, SHAPES[f"schema {verb}"])) == []
        return result.json if result.out else result.err

    return schema


def everything(registry):
    subjects = registry.subjects(deleted=True)
    return registry.config(), [
        (registry.versions(each, deleted=True), registry.config(each), registry.mode(each))
        for each in subjects
    ]


def test_an_import_can_be_repeated_until_the_cutover(source, target, schema):
    target.set_mode(None, "READONLY")
    assert len(schema(target, "import", "--from", source.url, "--dry-run")["changes"]) > 5
    assert target.subjects() == []
    first = schema(target, "import", "--from", source.url)
    assert (first["copied"], everything(target)) == (first["versions"], everything(source))
    assert schema(target, "import", "--from", source.url)["changes"] == []

    source.set_mode("bills", None)
    source.delete("bills")
    source.set_config("orders", {"compatibility": "NONE", "normalize": True})
    newest = source.add("orders", avro("C"))
    assert schema(target, "import", "--from", source.url)["copied"] == 1
    assert (everything(target), target.mode()) == (everything(source), "READONLY")
    target.set_mode(None, "READWRITE")
    assert target.add("new", avro("D")) > newest


@pytest.mark.parametrize("kept", [(), ("subject", "version", "id")], ids=["no subjects", "no deletions"])
def test_a_registry_whose_list_of_schemas_says_less_is_copied_whole(
    source, target, schema, monkeypatch, kept
):
    request = RegistryAdmin._request

    def foreign(self, method, path, body=None):
        if self.url != source.url:
            return request(self, method, path, body)
        answer = request(self, method, path.removesuffix("?subjects=true"), body)
        if not path.startswith("/schemas?"):
            return answer
        dropped = {"subject", "version", "id", "deleted"} - set(kept)
        return [{name: it for name, it in each.items() if name not in dropped} for each in answer]

    monkeypatch.setattr(RegistryAdmin, "_request", foreign)
    schema(target, "import", "--from", source.url)
    assert everything(target) == everything(source)


def test_the_pages_of_schemas_miss_none_when_an_earlier_one_is_deleted_meanwhile(monkeypatch):
    stored = [{"subject": f"{each:04}", "version": 1, "id": 1, "schema": ""} for each in range(2_500)]
    registry = RegistryAdmin("http://localhost", timeout_ms=1)

    def page(_method, path):
        if (offset := int(path.partition("offset=")[2])) and len(stored) == 2_500:
            del stored[:5]
        return stored[offset:][:1_000]

    monkeypatch.setattr(registry, "_request", page)
    assert [each.subject for each in registry.all_versions(deleted=True)] == [it["subject"] for it in stored]


def test_an_export_is_imported_like_its_registry_unless_it_is_damaged(source, target, schema, tmp_path):
    schema(source, "export", file := tmp_path / "schemas.json")
    (cut := tmp_path / "cut.json").write_bytes(file.read_bytes()[:-20])
    assert "not a whole file" in schema(target, "import", "--from", cut, expect=1)
    schema(target, "import", "--from", file)
    assert (everything(target), target.mode()) == (everything(source), "READWRITE")


def test_an_id_that_means_something_else_stops_the_import_before_any_change(source, target, schema):
    target.set_mode(None, "IMPORT")
    target.add_exactly(Version("own", 1, 40, avro("Own")))
    (problem,) = schema(target, "import", "--from", source.url, expect=10)["problems"]
    assert ("id 40 means another schema" in problem, target.subjects(deleted=True)) == (True, ["own"])


def test_no_failure_is_reported_as_success_or_leaves_the_mode_changed(
    source, target, schema, monkeypatch, tmp_path
):
    def failing(method, registry, error):
        original = getattr(RegistryAdmin, method)

        def call(self, first, *arguments, **options):
            if self.url != registry.url or getattr(first, "subject", first) != "orders":
                return original(self, first, *arguments, **options)
            if error is not None:
                raise error
            return None

        monkeypatch.undo()
        monkeypatch.setattr(RegistryAdmin, method, call)

    for method, registry, error, code in (
        ("add_exactly", target, KeyboardInterrupt(), 130),
        ("add_exactly", target, SchemaRegistryError("broken"), 1),
        ("add_exactly", target, RefusedError("refused"), 10),
        ("add_exactly", target, None, 10),
        ("versions", source, RefusedError("forbidden"), 10),
    ):
        failing(method, registry, error)
        if registry is source:  # Only other registries are read subject by subject.
            monkeypatch.setattr(RegistryAdmin, "subjects_settings", lambda _self: None)
        schema(target, "import", "--from", source.url, expect=code)
        assert target.mode() == "READWRITE"
    assert "nothing was written" in schema(source, "export", tmp_path / "partial.json", expect=1)
    assert not (tmp_path / "partial.json").exists()
    monkeypatch.undo()
    schema(target, "import", "--from", source.url)
    target.add("orders", avro("Extra"))
    assert "exists only here" in schema(target, "import", "--from", source.url, expect=10)["problems"][0]


@pytest.mark.parametrize("has_offsets", [True, False])
def test_a_list_that_the_registry_cuts_short_is_never_taken_for_the_whole(monkeypatch, has_offsets):
    names, registry = [f"{each:04}" for each in range(2_001)], RegistryAdmin("http://localhost", timeout_ms=1)

    def page(_method, path):
        return names[int(path.partition("offset=")[2] or 0) * has_offsets :][:1_000]

    monkeypatch.setattr(registry, "_request", page)
    if has_offsets:
        assert registry.subjects() == names
    else:
        with pytest.raises(SchemaRegistryError, match="there may be more"):
            registry.subjects()


def test_ids_that_the_source_may_have_deleted_are_not_issued_again(source, target, schema):
    schema(target, "import", "--from", source.url)
    assert target.add("new", avro("D")) > 100_000
