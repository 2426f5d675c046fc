"""Every route and error code of the schema registry, on a simulated cluster."""

import asyncio
import json

import pytest

from streamkeep import Acl, Admin, Producer
from streamkeep._cluster.coordinators import Target
from streamkeep._schema_formats import MAX_REFERENCES, MAX_SCHEMA_BYTES
from streamkeep_common import methods
from streamkeep_proto.v1.authorization_pb2 import ListAclsRequest
from streamkeep_services.registry import application
from streamkeep_services.registry.errors import StartError
from tests.simulator.recovery.restores import small_internal_topics
from tests.simulator.registry.process import RegistryProcess, avro
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster

V1, V2, V3 = avro("R", "a"), avro("R", "a", "b"), avro("R", "a", "b", "c")
INNER = avro("Inner", "x")
OUTER = avro("Outer", {"name": "inner", "type": "Inner"})
TO_INNER = [{"name": "Inner", "subject": "inner", "version": 1}]


def required(name):
    return {"name": name, "type": "int"}


def play(story):
    async def main(simulation):
        cluster = WholeCluster(simulation)
        await cluster.start()
        await story(await RegistryProcess(cluster, "registry").start(), cluster)

    with small_internal_topics():
        run_simulation(1, main, max_time_s=900)


def with_registry(story):
    def test():
        play(story)

    return test


@with_registry
async def test_a_schema_has_one_id_in_all_subjects_and_is_found_by_every_route(it, cluster):
    assert [await it.register(*each) for each in (("s", V1), ("s", V2), ("a%2Fb", V1))] == [1, 2, 1]
    assert await it.register("s", json.dumps(json.loads(V1), indent=2)) == 1
    second = {"subject": "s", "version": 2, "id": 2, "schema": V2}
    expected = {
        "/": {},
        "/contexts": ["."],
        "/subjects": ["a/b", "s"],
        "/subjects/?subjectPrefix=a": ["a/b"],
        "/subjects?subjectPrefix=:*:&offset=1&limit=1": ["s"],
        "/subjects?limit=0": [],
        "/subjects/s/versions": [1, 2],
        "/subjects/:.:s/versions/2": second,
        "/subjects/s/versions/latest": second,
        "/subjects/s/versions/-1": second,
        "/subjects/s/versions/1/schema": json.loads(V1),
        "/schemas/ids/2": {"schema": V2},
        "/schemas/ids/2?format=serialized": {"schema": V2},
        "/schemas/ids/2/schema": json.loads(V2),
        "/schemas/ids/1/subjects": ["a/b", "s"],
        "/schemas/ids/1/versions": [{"subject": "a/b", "version": 1}, {"subject": "s", "version": 1}],
        "/schemas?subjectPrefix=s&latestOnly=true": [second],
    }
    restarted = await RegistryProcess(cluster, "another").start()
    for process in (it, restarted):
        assert {path: await process.get(path) for path in expected} == expected
    assert await it.ok("POST", "/subjects/s", {"schema": V2}) == second
    assert sorted(await it.get("/schemas/types")) == ["AVRO", "JSON", "PROTOBUF"]
    assert len(await it.get("/schemas")) == 3
    assert (await it.get("/v1/metadata/id"))["scope"]["clusters"]["kafka-cluster"]


VERSIONS = "/subjects/s/versions"
BAD_REQUESTS = [
    ("GET", "/subjects/none/versions", None, 40401),
    ("GET", "/subjects/none/versions/1", None, 40401),
    ("POST", "/subjects/none", {"schema": V1}, 40401),
    ("DELETE", "/subjects/none", None, 40401),
    ("DELETE", "/config/s", None, 40401),
    ("DELETE", "/mode/s", None, 40401),
    ("GET", f"{VERSIONS}/2", None, 40402),
    ("GET", f"{VERSIONS}/2/referencedby", None, 40402),
    ("DELETE", f"{VERSIONS}/2", None, 40402),
    ("POST", "/compatibility/subjects/s/versions/2", {"schema": V1}, 40402),
    *(("GET", f"/schemas/ids/2{end}", None, 40403) for end in ("", "/schema", "/subjects", "/versions")),
    ("POST", "/compatibility/subjects/none/versions/1", {"schema": V1}, 40402),
    ("POST", "/compatibility/subjects/s/versions/1", {"schema": "{"}, 42201),
    ("POST", "/subjects/s", {"schema": V2}, 40403),
    ("GET", "/config/s", None, 40408),
    ("GET", "/mode/s", None, 40409),
    *(("GET", f"{VERSIONS}/{each}", None, 42202) for each in ("0", "-2", "x", 2**31, "1.0", "%D9%A1")),
    *(("POST", VERSIONS, {"schema": each}, 42201) for each in ("{", "", None, 5, '"nope"', "\ud800")),
    ("POST", VERSIONS, {"schema": V2, "schemaType": "XML"}, 42201),
    ("POST", VERSIONS, {"schema": V2, "version": 5}, 42201),
    *(("POST", VERSIONS, {"schema": V2, "id": each}, 42201) for each in ("7", True, 2**31, 1.5)),
    ("POST", VERSIONS, {"schema": V2, "ruleSet": {"domainRules": [{"type": "ENCRYPT"}]}}, 42201),
    *(("POST", VERSIONS, {"schema": V2, "references": each}, 42201) for each in (TO_INNER, [1], {}, [{}])),
    *(("POST", VERSIONS, {"schema": V2, "metadata": each}, 42201) for each in ([], {"a": "x" * 70_000})),
    *(("PUT", "/config", {"compatibility": each}, 42203) for each in ("SOME", None, 1)),
    ("PUT", "/config/s", {"compatibility": "NONE", "defaultRuleSet": {"domainRules": [{}]}}, 422),
    ("PUT", "/config/s", {"normalize": "yes"}, 422),
    ("PUT", "/mode", {"mode": "SOME"}, 42204),
    ("PUT", "/mode", {"mode": "IMPORT"}, 42205),
    ("PUT", "/mode/s", {"mode": "IMPORT"}, 42205),
    ("POST", VERSIONS, {"schema": V2, "id": 7}, 42205),
    ("POST", VERSIONS, {"schema": V1, "id": 7}, 42207),
    *(
        ("POST", f"/subjects/{each}/versions", {"schema": V1}, 42208)
        for each in (":.other:s", "a%00b", "__GLOBAL", "x" * 1025, "")
    ),
    ("POST", VERSIONS, {"schema": " " * MAX_SCHEMA_BYTES + V2}, 42209),
    ("POST", VERSIONS, b" " * (application.MAX_BODY_BYTES + 1), 42209),
    *(("POST", VERSIONS, each, 400) for each in (b"{", b"\xff", b"[" * 100_000, b'{"id": NaN}')),
    *(("POST", VERSIONS, each, 422) for each in (b"", b"[]")),
    *(("GET", f"/subjects?{each}", None, 400) for each in ("deleted=maybe", "offset=-1", "limit=x")),
    ("GET", "/subjects/%ff/versions", None, 400),
    *(("GET", each, None, 404) for each in ("/associations/resources/-/t", "/schemas/ids/x", "/nothing")),
    ("PUT", "/subjects", {}, 405),
]


@with_registry
async def test_bad_requests_get_confluents_error_codes_and_change_nothing(it, _):
    await it.register("s", V1)
    for method, target, body, code in BAD_REQUESTS:
        assert await it.code(method, target, body) == code, (method, target, repr(body)[:100])
    assert await it.code("POST", VERSIONS, {"schema": V2}, content_type="text/plain") == 415
    assert await it.code("POST", VERSIONS, {"schema": V2}, origin="http://localhost") == 40301
    assert await it.get("/schemas") == [{"subject": "s", "version": 1, "id": 1, "schema": V1}]
    assert await it.register("s", V2, id=-1, version=0, ruleSet={"domainRules": []}, metadata=None) == 2


@with_registry
async def test_a_registry_without_logins_serves_only_loopback_names(_, cluster):
    local = await RegistryProcess(cluster, "local", is_local=True).start()
    hosts = ("localhost:8081", "127.0.0.1", "[::1]:8081", "registry.example:8081")
    assert [await local.code("GET", "/subjects", host=each) for each in hosts] == [200, 200, 200, 421]
    answer = await local.call("GET", "/subjects", accept="application/json")
    assert answer.headers[b"content-type"] == b"application/json"


@with_registry
async def test_each_level_compares_in_its_directions_and_as_far_back_as_it_says(it, _):
    history = [avro("R", required("old")), avro("R", "old", required("late"))]
    candidates = {
        "breaks backward": avro("R", "old", required("late"), required("more")),
        "breaks forward": avro("R", "old"),
        "breaks backward with the first": avro("R", "old", required("late"), "more"),
        "breaks forward with the first": avro("R", "late"),
    }
    refused = {
        "NONE": [],
        "BACKWARD": [0],
        "FORWARD": [1],
        "FULL": [0, 1],
        "BACKWARD_TRANSITIVE": [0, 2],
        "FORWARD_TRANSITIVE": [1, 3],
        "FULL_TRANSITIVE": [0, 1, 2, 3],
    }
    await it.ok("PUT", "/config", {"compatibility": "NONE"})
    for level, indexes in refused.items():
        for index, (name, schema) in enumerate(candidates.items()):
            subject = f"{level}-{index}"
            for each in history:
                await it.register(subject, each)
            await it.ok("PUT", f"/config/{subject}", {"compatibility": level})
            target = f"/compatibility/subjects/{subject}/versions?verbose=true"
            verdict = await it.ok("POST", target, {"schema": schema})
            code = await it.code("POST", f"/subjects/{subject}/versions", {"schema": schema})
            expected = (False, True, 40901) if index in indexes else (True, False, 200)
            assert (verdict["is_compatible"], bool(verdict["messages"]), code) == expected, (level, name)


@with_registry
async def test_a_refusal_gives_each_reason_and_a_check_can_name_one_version(it, _):
    await it.register("s", V1)
    breaking = {"schema": avro("R", required("one"), required("two"))}
    message = (await it.call("POST", "/subjects/s/versions", breaking)).body["message"]
    assert all(each in message for each in ("BACKWARD", "version 1", "one", "two"))
    invalid = await it.ok("POST", "/compatibility/subjects/s/versions?verbose=true", {"schema": "{"})
    assert not invalid["is_compatible"]
    assert "Invalid schema" in invalid["messages"][0]
    for version in ("1", "latest"):
        target = f"/compatibility/subjects/s/versions/{version}"
        assert await it.ok("POST", target, breaking) == {"is_compatible": False}
    assert await it.ok("POST", "/compatibility/subjects/new/versions/latest", breaking) == {
        "is_compatible": True
    }


@with_registry
async def test_a_check_of_an_earlier_version_compares_it_with_the_latest(it, _):
    old = avro("R", required("a"))
    for each in (old, avro("R", "b")):
        await it.register("s", each)
    assert await it.ok("POST", "/compatibility/subjects/s/versions", {"schema": old}) == {
        "is_compatible": False
    }


@with_registry
async def test_concurrent_schemas_that_contradict_each_other_are_not_both_registered(it, cluster):
    other = await RegistryProcess(cluster, "another").start()
    await it.register("s", V1)
    schemas = [avro("R", "b"), avro("R", {"name": "b", "type": "string", "default": ""})]
    calls = [
        each.code("POST", "/subjects/s/versions", {"schema": schema})
        for each, schema in zip((it, other), schemas, strict=True)
    ]
    assert sorted(await asyncio.gather(*calls)) == [200, 40901]


@with_registry
async def test_configs_and_modes_fall_back_to_the_global_ones(it, _):
    assert await it.get("/config") == {"compatibilityLevel": "BACKWARD"}
    assert await it.ok("PUT", "/config", {"compatibility": "full"}) == {"compatibility": "FULL"}
    assert await it.get("/config/s?defaultToGlobal=true") == {"compatibilityLevel": "FULL"}
    await it.ok("PUT", "/config/s", {"compatibility": "NONE"})
    await it.ok("PUT", "/config/s", {"normalize": True})
    own = {"compatibilityLevel": "NONE", "normalize": True}
    assert await it.get("/config/s") == await it.ok("DELETE", "/config/s") == own
    assert await it.ok("DELETE", "/config") == {"compatibilityLevel": "FULL"}
    assert await it.get("/config") == {"compatibilityLevel": "BACKWARD"}

    await it.register("s", V1)
    assert await it.ok("PUT", "/mode", {"mode": "READONLY"}) == await it.get("/mode/s?defaultToGlobal=true")
    assert await it.register("s", V1) == 1
    assert await it.code("POST", "/subjects/s/versions", {"schema": V2}) == 42205
    assert await it.code("PUT", "/config/s", {"compatibility": "NONE"}) == 42205
    assert await it.code("DELETE", "/subjects/s") == 42205
    await it.ok("PUT", "/mode/s", {"mode": "READWRITE"})
    assert await it.register("s", V2) == 2
    assert await it.get("/mode/s") == await it.ok("DELETE", "/mode/s") == {"mode": "READWRITE"}
    assert await it.ok("DELETE", "/mode") == {"mode": "READONLY"}
    assert await it.get("/mode") == {"mode": "READWRITE"}


@with_registry
async def test_deletion_takes_two_steps_and_never_frees_an_id(it, cluster):
    for each in (V1, V2, V3):
        await it.register("s", each)
    await it.register("t", V1)
    await it.ok("PUT", "/config/s", {"compatibility": "FULL"})
    assert await it.code("DELETE", "/subjects/s/versions/3?permanent=true") == 40407
    assert await it.ok("DELETE", "/subjects/s/versions/latest") == 3
    assert await it.code("DELETE", "/subjects/s/versions/3") == 40406
    assert await it.code("GET", "/subjects/s/versions/3") == 40402
    assert await it.code("POST", "/subjects/s", {"schema": V3}) == 40403
    assert (await it.ok("POST", "/subjects/s?deleted=true", {"schema": V3}))["deleted"] is True
    assert await it.get("/subjects/s/versions?deletedOnly=true") == [3]
    assert await it.get("/schemas/ids/3") == {"schema": V3}
    assert await it.register("s", V3) == 3
    assert await it.get("/subjects/s/versions") == [1, 2, 4]
    assert await it.ok("DELETE", "/subjects/s/versions/3?permanent=true") == 3

    assert await it.code("DELETE", "/subjects/s?permanent=true") == 40405
    assert await it.ok("DELETE", "/subjects/s") == [1, 2, 4]
    assert await it.code("DELETE", "/subjects/s") == 40404
    assert await it.get("/config/s") == {"compatibilityLevel": "FULL"}
    lists = [await it.get(f"/subjects?{each}") for each in ("", "deleted=true", "deletedOnly=true")]
    assert lists == [["t"], ["s", "t"], ["s"]]
    assert await it.ok("DELETE", "/subjects/s?permanent=true") == [1, 2, 4]
    assert await it.code("GET", "/config/s") == 40408

    it = await RegistryProcess(cluster, "another").start()
    assert [await it.code("GET", f"/schemas/ids/{each}") for each in (1, 2, 3)] == [200, 40403, 40403]
    assert await it.register("s", V2) == 4
    await it.ok("PUT", "/mode/new", {"mode": "IMPORT"})
    assert await it.code("POST", "/subjects/new/versions", {"schema": INNER, "id": 3}) == 42205
    assert await it.register("new", V3, id=3) == 3


@with_registry
async def test_a_version_stays_while_a_schema_that_is_served_refers_to_it(it, _):
    await it.register("inner", INNER)
    assert await it.code("POST", "/subjects/outer/versions", {"schema": OUTER}) == 42201
    outer = await it.register("outer", OUTER, references=[TO_INNER[0] | {"version": -1}])
    assert await it.get(f"/schemas/ids/{outer}") == {"schema": OUTER, "references": TO_INNER}
    assert await it.get("/subjects/inner/versions/1/referencedby") == [outer]
    for target in ("/subjects/inner", "/subjects/inner/versions/1"):
        assert await it.code("DELETE", target) == 42206
    await it.ok("DELETE", "/subjects/outer")
    await it.ok("DELETE", "/subjects/inner")
    assert await it.code("POST", "/subjects/x/versions", {"schema": OUTER, "references": TO_INNER}) == 42201
    assert await it.code("DELETE", "/subjects/inner?permanent=true") == 42206
    for subject in ("outer", "inner"):
        await it.ok("DELETE", f"/subjects/{subject}?permanent=true")

    # The same text and reference now mean something else.
    await it.register("inner", avro("Inner", "y"))
    await it.ok("PUT", "/mode/outer", {"mode": "IMPORT"})
    again = {"schema": OUTER, "references": TO_INNER, "id": outer}
    assert await it.code("POST", "/subjects/outer/versions", again) == 42205


@with_registry
async def test_references_of_references_count_towards_the_limit(it, _):
    await it.register("inner", INNER)
    wide = [TO_INNER[0] | {"name": f"n{each}"} for each in range(MAX_REFERENCES)]
    await it.ok("PUT", "/mode/wide", {"mode": "IMPORT"})
    await it.register("wide", V1, references=wide, id=9)
    deeper = {"schema": V2, "references": [{"name": "wide", "subject": "wide", "version": 1}]}
    answer = await it.call("POST", "/subjects/s/versions", deeper)
    assert answer.code == 42201
    assert str(MAX_REFERENCES) in answer.body["message"]


@with_registry
async def test_metadata_is_kept_and_normalizing_ignores_the_order_of_attributes(it, _):
    metadata = {"properties": {"owner": "shop"}}
    assert await it.register("s", V1, metadata=metadata) == 1
    assert await it.get("/schemas/ids/1") == {"schema": V1, "metadata": metadata}
    assert await it.register("s", V1) == 1
    assert await it.register("s", V1, metadata={"properties": {"owner": "bank"}}) == 2
    spelled = {"schema": avro("R", {"name": "a", "type": {"type": "int"}, "default": 0})}
    assert (await it.ok("POST", "/subjects/s?normalize=true", spelled))["id"] == 2


@with_registry
async def test_protobuf_is_one_schema_as_text_and_as_a_descriptor(it, _):
    schema_id = await it.register("p", 'syntax = "proto3"; message M { int32 a = 1; }', schemaType="PROTOBUF")
    serialized = await it.get(f"/schemas/ids/{schema_id}?format=serialized")
    assert "message M" in (await it.get(f"/schemas/ids/{schema_id}"))["schema"]
    assert "message M" not in serialized["schema"]
    assert (await it.ok("POST", "/subjects/p", serialized))["id"] == schema_id
    assert await it.code("POST", "/subjects/p/versions", {"schema": "{}", "schemaType": "JSON"}) == 40901


@with_registry
async def test_an_import_keeps_ids_and_versions_and_can_be_repeated(it, _):
    await it.ok("PUT", "/mode", {"mode": "IMPORT"})
    assert await it.code("POST", "/subjects/s/versions", {"schema": V1}) == 42205
    for _ in range(2):
        assert await it.register("s", INNER, id=500, version=7) == 500
        assert await it.register("s", V1, id=20, version=3) == 20
        assert await it.code("DELETE", "/subjects/s/versions/3") in (200, 40406)
        broken = await it.ok("POST", "/subjects/old/versions", {"schema": "{", "id": 21, "version": 1})
        assert "cannot be parsed" in broken["warning"]
    assert await it.get("/subjects/s/versions?deleted=true") == [3, 7]
    assert await it.get("/subjects/s/versions") == [7]
    assert await it.get("/schemas/ids/21") == {"schema": "{"}
    assert await it.code("POST", "/subjects/t/versions", {"schema": V2, "id": 20}) == 42205
    assert await it.code("POST", "/subjects/s/versions", {"schema": V2, "id": 30, "version": 7}) == 42205
    highest = await it.ok("POST", "/subjects/far/versions", {"schema": V3, "id": 2**31 - 1})
    assert "failover" in highest["warning"]
    await it.ok("PUT", "/mode", {"mode": "READWRITE"})
    assert await it.register("t", V2) == 100_501
    assert await it.code("POST", "/subjects/old/versions", {"schema": V1}) == 40901
    await it.ok("PUT", "/mode?force=true", {"mode": "IMPORT"})


@pytest.mark.parametrize("down", ["brokers", "coordinators"])
def test_an_outage_is_a_503_and_known_ids_are_still_served(down):
    async def story(it, cluster):
        other = await RegistryProcess(cluster, "another").start()
        await other.register("s", V1)
        await asyncio.sleep(3)
        getattr(cluster, down)[1].kill()
        assert await it.get("/schemas/ids/1") == {"schema": V1}
        paths = ("/schemas/ids/2", "/subjects", "/subjects/none/versions/1", "/config/s", "/mode/s")
        assert [await it.code("GET", each) for each in paths] == [50301] * len(paths)
        for process in (it, other):
            assert await process.code("POST", "/subjects/s/versions", {"schema": V2}) == 50301
            assert await process.code("DELETE", "/subjects/none") == 50301
        await (cluster.start_broker if down == "brokers" else cluster.start_coordinator)(1)
        await asyncio.sleep(15)
        assert await it.register("s", V2) == 2
        assert await other.get("/schemas/ids/2") == {"schema": V2}

    play(story)


@with_registry
async def test_foreign_records_are_ignored_and_an_open_transaction_blocks_no_read(it, cluster):
    await it.register("s", V1)
    async with cluster.client() as client:
        async with Producer(client) as producer:
            for key in (b"schema/x", b"schema/9", b"\xff", b"future/1"):
                await (await producer.send("__schemas", b"\xff", key=key))
        async with Producer(client, transactional_id="__schemas") as killed:
            await killed.begin_transaction()
            await (await killed.send("__schemas", b"", key=b"version/ghost/1"))
            assert await it.get("/subjects") == ["s"]
            assert await it.register("s", V2) == 2
            assert await it.get("/subjects") == ["s"]
            await killed.close(timeout_ms=0)


@with_registry
async def test_the_registry_stops_if_its_topic_is_deleted_and_refuses_one_that_expires(it, cluster):
    async with cluster.client() as client:
        await Admin(client).delete_topic("__schemas")
        assert await it.code("GET", "/subjects/s/versions") == 50301
        assert "was deleted" in str(await it.running)
        await Admin(client).create_topic("__schemas", partitions=1)
    with pytest.raises(StartError, match="cleanup_policy=compact"):
        await RegistryProcess(cluster, "another").start()


@with_registry
async def test_a_restarted_registry_does_not_issue_the_ids_of_a_deleted_topic_again(it, cluster):
    await it.register("s", V1)
    async with cluster.client() as client:
        await Admin(client).delete_topic("__schemas")
        with pytest.raises(StartError, match="would give its ids to other schemas"):
            await RegistryProcess(cluster, "restarted").start()
        await Admin(client).create_topic("__schemas", partitions=1, settings={"cleanup_policy": "compact"})
    assert await (await RegistryProcess(cluster, "another").start()).get("/subjects") == []


@with_registry
async def test_a_reference_cannot_hide_another_version_of_the_same_name(it, cluster):
    await it.ok("PUT", "/config/inner", {"compatibility": "NONE"})
    await it.register("inner", INNER)
    await it.register("inner", avro("Inner", {"name": "x", "type": "string"}))
    await it.register("outer", OUTER, references=TO_INNER)
    top, outer = (
        avro("Top", {"name": "o", "type": "Outer"}),
        {"name": "Outer", "subject": "outer", "version": 1},
    )
    await it.register("top", top, references=[outer, *TO_INNER])
    newer = TO_INNER[0] | {"version": 2}
    for path in ("/subjects/top/versions", "/compatibility/subjects/top/versions"):
        for references in ([outer, newer], [newer, outer]):
            answer = await it.call("POST", path, {"schema": top, "references": references})
            assert answer.code == 42201 and "two different schemas" in answer.body["message"]


@with_registry
async def test_rules_on_subjects_are_listed_only_to_clients_that_know_them(it, cluster):
    rules = [Acl("User:a", "read", kind, "t") for kind in ("subject", "topic")]
    async with cluster.client() as client:
        await Admin(client).add_acls(rules)
        assert await Admin(client).list_acls() == rules
        page = await Admin(client)._ask(Target.ANY, methods.LIST_ACLS, ListAclsRequest())
        assert [each.resource_type for each in page.acls] == ["topic"]


@with_registry
async def test_an_imported_schema_is_found_however_it_is_spelled_but_only_in_its_subject(it, _):
    lax = avro("R", {"name": "email", "type": "string", "default": None})
    await it.ok("PUT", "/mode", {"mode": "IMPORT"})
    imported = await it.ok("POST", VERSIONS, {"schema": lax, "id": 7, "version": 1})
    assert "can be looked up and read" in imported["warning"]
    await it.ok("PUT", "/mode", {"mode": "READWRITE"})
    for text in (lax, "// old\n" + json.dumps(json.loads(lax), indent=2, sort_keys=True)):
        assert await it.ok("POST", VERSIONS, {"schema": text}) == {"id": 7, "version": 1}
        assert (await it.ok("POST", "/subjects/s", {"schema": text}))["id"] == 7
    assert await it.code("POST", "/subjects/other/versions", {"schema": lax}) == 42201


@with_registry
async def test_a_schema_with_references_is_found_and_served_with_them_written_out(it, _):
    await it.register("inner", INNER)
    metadata = {"properties": {"major": "1", "team": "a"}}
    outer = await it.register("s", OUTER, references=TO_INNER, metadata=metadata)
    inlined = avro("Outer", {"name": "inner", "type": json.loads(INNER)})
    assert (
        await it.register("s", inlined)
        == (await it.ok("POST", "/subjects/s", {"schema": inlined}))["id"]
        == outer
    )
    resolved = await it.get(f"/schemas/ids/{outer}?format=resolved&fetchMaxId=true")
    assert (json.loads(resolved["schema"]), resolved["maxId"]) == (json.loads(inlined), outer)
    await it.register("s", avro("Outer"))
    assert (await it.get("/subjects/s/metadata?key=major&value=1&key=team&value=a"))["id"] == outer
    assert await it.code("GET", "/subjects/s/metadata?key=major&value=2") == 40403


@with_registry
async def test_waiting_changes_share_a_transaction_and_each_sees_the_earlier_ones(it, _):
    await it.register("first", V1)
    store = it.application._registry.store
    commit, commits = store._commit, []
    store._commit = lambda changes, standing: (commits.append(changes), commit(changes, standing))[1]
    bodies = [(f"s{each}", avro(f"R{each // 2}")) for each in range(20)] + [("s0", avro("R0"))]
    bodies += [("rivals", avro("R", required(each))) for each in "ab"]
    answers = await asyncio.gather(
        *(it.begin("POST", f"/subjects/{subject}/versions", {"schema": text}) for subject, text in bodies)
    )
    ids = [each.body["id"] for each in answers[:21]]
    assert ids[0:20:2] == ids[1:20:2] and len(set(ids)) == 10 and answers[20].body == answers[0].body
    assert sorted(each.code for each in answers[21:]) == [200, 40901] and len(commits) <= 3
