"""The schema registry on mirrored clusters, and a few seeds of its world: make sim WORLD=registry."""

from dataclasses import replace

import pytest

from streamkeep import Acl
from streamkeep.mirror import Endpoint, LinkConfig, MirrorOperationError, planning
from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.switchover import switchover
from tests.simulated.mirror_operations.scenes import fail_over
from tests.simulator.regions import in_two_regions
from tests.simulator.registry import story
from tests.simulator.registry.process import RegistryProcess, avro

V1, V2, V3 = avro("R", "a"), avro("R", "b"), avro("R", "c")


@pytest.mark.parametrize("seed", [1, 2])
def test_an_id_never_has_two_meanings(seed):
    assert story.run_seed(seed).counts["registered"]


@pytest.mark.parametrize(("name", "prefix"), [("__schemas", False), ("__schemas", True), ("__", True)])
def test_the_rules_on_the_topic_go_with_it_although_the_file_does_not_name_it(name, prefix):
    config = LinkConfig(name="dr", source=Endpoint("east:1"), destination=Endpoint("west:1"), topics=("t",))
    rule = Acl("User:registry", "write", "topic", name, prefix=prefix)
    assert planning.acls_of_link(config, [rule]) == {rule}
    assert not planning.acls_of_link(replace(config, exclude_topics=("__schemas",)), [rule])


@in_two_regions
async def test_a_mirror_serves_what_was_copied_and_takes_over_without_reusing_an_id(regions):
    east, config = await RegistryProcess(regions.east.cluster, "east").start(), regions.config("shop.*")
    await east.register("s", V1)
    link = await regions.run_link(config)
    rule = Acl("User:a", "read", "subject", "s")
    assert planning.acls_of_link(config, [rule]) == {rule}
    west = await RegistryProcess(regions.west.cluster, "west").start()
    assert await west.get("/mode") == {"mode": "READONLY"}
    assert await west.register("s", V1) == 1
    assert await west.code("POST", "/subjects/s/versions", {"schema": V2}) == 42205
    await regions.stop_link(link)
    assert await east.register("s", V2) == 2
    inner = await east.register("inner", avro("Inner"))
    references = [{"name": "Inner", "subject": "inner", "version": 1}]
    outer = await east.register("outer", avro("O", {"name": "i", "type": "Inner"}), references=references)
    assert await west.code("GET", "/schemas/ids/2") == 50301

    await regions.operate(fail_over, config)
    assert await west.code("GET", "/schemas/ids/2") == 40403
    newer = await west.register("s", V3)
    assert newer >= 2**30

    await regions.operate(failback, config)
    await regions.run_link(config.reversed())
    await regions.operate(switchover, config.reversed())
    listed = [
        (each["subject"], each["version"], each["id"], "deleted" in each)
        for each in await east.get("/schemas?deleted=true")
    ]
    assert listed == [
        ("inner", 1, inner, False),
        ("outer", 1, outer, False),
        ("s", 1, 1, False),
        ("s", 2, newer, False),
        ("s", 3, 2, True),
    ]
    assert await east.get("/schemas/ids/2") == {"schema": V2}


@in_two_regions
async def test_what_either_cluster_has_deleted_stays_deleted_when_lost_schemas_return(regions):
    east, config = await RegistryProcess(regions.east.cluster, "east").start(), regions.config("shop.*")
    live = {"version": [1], "erased": [1], "again": [1, 3], "shared": [1], "there": [], "kept": [1, 2]}
    for subject in live:
        await east.register(subject, V1)
    await regions.stop_link(await regions.run_link(config))
    ids = {subject: await east.register(subject, avro("R", subject)) for subject in (*live, "whole")}
    await east.register("other", avro("R", "shared"))
    soft = [f"{each}/versions/2" for each in ("version", "erased", "again", "shared")]
    for path in (*soft, "whole", "erased/versions/2?permanent=true", "shared/versions/2?permanent=true"):
        assert await east.code("DELETE", f"/subjects/{path}") == 200
    await east.register("again", avro("R", "again"))
    await regions.operate(fail_over, config)
    west = await RegistryProcess(regions.west.cluster, "west").start()
    assert await west.code("DELETE", "/subjects/there") == 200
    await regions.operate(failback, config)
    await regions.run_link(config.reversed())
    await regions.operate(switchover, config.reversed())
    assert {(each["subject"], each["version"]) for each in await east.get("/schemas")} == {
        (subject, number) for subject, numbers in (live | {"other": [1]}).items() for number in numbers
    }
    assert [it for it in ids if await east.code("GET", f"/schemas/ids/{ids[it]}") != 200] == ["erased"]


@in_two_regions
async def test_a_cluster_that_takes_over_without_the_topic_does_not_count_from_one(regions):
    await regions.east.admin.create_topic("shop.orders")
    config = regions.config("shop.*")
    await regions.stop_link(await regions.run_link(config))
    assert await (await RegistryProcess(regions.east.cluster, "east").start()).register("s", V1) == 1
    await regions.operate(fail_over, config)
    assert await (await RegistryProcess(regions.west.cluster, "west").start()).register("s", V2) >= 2**29


@in_two_regions
async def test_clusters_with_registries_of_their_own_switch_over_only_if_the_file_says_so(regions):
    east = await RegistryProcess(regions.east.cluster, "east").start()
    await RegistryProcess(regions.west.cluster, "west").start()
    await east.register("s", V2)
    await regions.east.admin.create_topic("shop.orders")
    rules = [Acl("User:*", "read", kind, "shop.orders") for kind in ("subject", "topic")]
    await regions.east.admin.add_acls(rules)
    config = replace(regions.config("shop.*"), acls=True)
    regions.start_link(config)
    await regions.caught_up(replace(config, exclude_topics=("__schemas",)))
    report = await regions.operate(drill, config, dry_run=True)
    assert "does not copy __schemas" in str(report.findings)
    assert (await regions.west.admin.describe_mirror(config.name)).state == "degraded"
    assert "does not copy __schemas" in str((await regions.operate(fail_over, config, dry_run=True)).warnings)
    for topics in ([], ["shop.orders"]):
        with pytest.raises(MirrorOperationError, match="schemas-not-copied"):
            await regions.operate(switchover, config, topics=topics)
    report = await regions.operate(switchover, replace(config, exclude_topics=("__schemas",)))
    assert (report.topics, report.warnings) == (["shop.orders"], [])
    assert await regions.west.admin.list_acls() == rules
    assert await east.code("POST", "/subjects/t/versions", {"schema": V1}) == 200


async def link_beside_an_unused_registry(regions):
    east = await RegistryProcess(regions.east.cluster, "east").start()
    await (await RegistryProcess(regions.west.cluster, "west").start()).register("s", V2)
    await regions.east.admin.create_topic("shop.orders")
    config = regions.config("shop.*")
    regions.start_link(config)
    await regions.caught_up(replace(config, exclude_topics=("__schemas",)))
    return east, config


@in_two_regions
async def test_a_registry_that_was_never_used_is_only_a_notice(regions):
    _, config = await link_beside_an_unused_registry(regions)
    drilled = await regions.operate(drill, config, dry_run=True)
    status = await regions.west.admin.describe_mirror(config.name)
    assert (drilled.findings, status.state) == ([], "running") and status.lag_s is not None
    planned = await regions.operate(fail_over, config, dry_run=True)
    moved = await regions.operate(switchover, config)
    assert moved.topics == ["shop.orders"]
    for report in (drilled, status, planned, moved):
        found = [(each.code, each.severity) for each in report.details if each.topic == "__schemas"]
        assert found == [("schemas-unused", "notice")]


@in_two_regions
async def test_the_first_schema_makes_an_uncopied_registry_an_error(regions):
    east, config = await link_beside_an_unused_registry(regions)
    await east.register("s", V1)
    with pytest.raises(MirrorOperationError, match="schemas-not-copied"):
        await regions.operate(switchover, config)
    await regions.east.write("shop.orders", [b"has an id"])
    await regions.caught_up(replace(config, exclude_topics=("__schemas",)))
    assert (await regions.west.admin.describe_mirror(config.name)).state == "degraded"
    assert "may name other schemas" in str((await regions.operate(fail_over, config, dry_run=True)).warnings)
