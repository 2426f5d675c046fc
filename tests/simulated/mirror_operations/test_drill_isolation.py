"""A drill changes nothing but its scratch topic, whatever else the two clusters have."""

from dataclasses import replace

import pytest

from streamkeep.mirror.catalog import describe_topics
from streamkeep.mirror.operations.drill import drill
from tests.simulated.mirror_operations.scenes import mirrored
from tests.simulator.regions import in_two_regions, play
from tests.simulator.registry.process import RegistryProcess, avro


async def drill_that_changes_no_topic(regions, config):
    async def topics():
        sides = [await describe_topics(each.client, lambda _: True) for each in (regions.east, regions.west)]
        return [{name: (it.topic_id, it.mirror) for name, it in side.items()} for side in sides]

    before = await topics()
    report = await regions.operate(drill, config)
    assert await topics() == before
    return report


@pytest.mark.parametrize("registry", ["mirrored", "excluded", "in both clusters", "left by an old drill"])
def test_a_drill_leaves_the_registry_alone(registry):
    async def story(regions):
        await (await RegistryProcess(regions.east.cluster, "east").start()).register("s", avro("R", "a"))
        if registry == "in both clusters":
            await (await RegistryProcess(regions.west.cluster, "west").start()).register("s", avro("R", "b"))
        if registry == "left by an old drill":
            await regions.stop_link(await regions.run_link(regions.config("__schemas", name="dr-drill")))
            await regions.west.admin.delete_topic("__mirror.dr-drill")
        await regions.east.admin.create_topic("t", partitions=1)
        config = replace(regions.config("t"), exclude_topics=() if registry == "mirrored" else ("__schemas",))
        await regions.run_link(config)
        report = await drill_that_changes_no_topic(regions, config)
        assert report.findings == [] and report.switchover_pause_ms is not None

    play(story)


@in_two_regions
async def test_a_drill_leaves_a_link_alone_that_has_the_name_of_its_own(regions):
    config, _ = await mirrored(regions, "t")
    await mirrored(regions, "t-drill")
    (finding,) = (await drill_that_changes_no_topic(regions, config)).findings
    assert "dr-t-drill, which is in use for t-drill" in finding
