"""An application whose state needs a later release is refused, and its state stays as it is."""

import json

import pytest

from streamkeep import TopicPartition
from streamkeep._topics.compacted import load
from streamkeep.streams import App, TopologyError
from streamkeep.streams.runtime.registry import Registry
from tests.simulated.streams.test_repartition_marks import counting, new_session
from tests.simulator.regions import play


async def deployed(region):
    await region.admin.create_topic("in", partitions=1)
    await new_session(region, counting)
    return await topology(region)


async def topology(region):
    return json.loads((await load(region.client, TopicPartition("app.about", 0)))[b"topology"])


async def store(region, fields):
    await Registry(region.client, "app").write(b"topology", json.dumps(fields).encode())


def with_another_step():
    app = App("app")
    clicks = app.stream("in", key=str, value=str)
    clicks.key_by(str).count(name="n").to("out")
    clicks.count(name="added").to("more")
    return app


@pytest.mark.parametrize("changed", [{}, {"internal": "of another form"}])
def test_state_of_a_later_release_is_neither_run_nor_changed(changed):
    async def story(regions):
        region = regions.east
        later = await deployed(region) | changed | {"needs_release": "99.0.0", "unknown": 1}
        await store(region, later)
        topics = {each.name for each in await region.admin.list_topics()}
        with pytest.raises(TopologyError, match=r"application 'app' .* needs Streamkeep 99\.0\.0 or later"):
            await new_session(region, with_another_step)
        assert await topology(region) == later
        assert {each.name for each in await region.admin.list_topics()} == topics

    play(story)


async def deployed_by_the_last_release(region):
    """Store the topology as 0.8.0 does, which knows neither field."""
    stored = await deployed(region)
    assert (stored.pop("needs_release"), stored.pop("inherited")) == ("0.9.0", [])
    await store(region, stored)


async def inherited_steps(region, build):
    steps = (await new_session(region, build)).deployment.layout.graph.steps
    return {each.name for each in steps if each.is_inherited}


def test_only_a_step_that_is_added_to_an_older_application_keeps_the_last_release_away():
    async def story(regions):
        region = regions.east
        await deployed_by_the_last_release(region)
        assert await inherited_steps(region, counting) == {"in", "n"}
        assert "needs_release" not in await topology(region)
        for _ in range(2):
            assert await inherited_steps(region, with_another_step) == {"in", "n"}
            assert (await topology(region))["needs_release"] == "0.9.0"
        assert await inherited_steps(region, counting) == {"in", "n"}
        assert "needs_release" not in await topology(region)

    play(story)


@pytest.mark.parametrize(
    ("steps", "since_ms", "kept"), [(["n"], None, {"in"}), ([], 0, set()), ([], None, set())]
)
def test_a_reset_ends_what_a_step_has_inherited(steps, since_ms, kept):
    async def story(regions):
        region = regions.east
        await deployed_by_the_last_release(region)
        registry = Registry(region.client, "app")
        await registry.reset(await registry.about(), steps, since_ms=since_ms)
        for _ in range(2):
            assert await inherited_steps(region, counting) == kept

    play(story)
