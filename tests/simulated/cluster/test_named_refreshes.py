"""An operation on one topic asks for that topic's metadata, however many others its client has used."""

from unittest.mock import patch

from streamkeep import Admin
from streamkeep._cluster import metadata_cache
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster


def test_setting_offsets_refreshes_only_their_topics_and_still_notices_new_ones():
    async def story(simulation):
        cluster = WholeCluster(simulation)
        await cluster.start()
        async with Admin(cluster.client()) as admin, Admin(cluster.client()) as other:
            for name in "abcde":
                await admin.create_topic(name, partitions=1)
                await admin.alter_group_offsets("g", {(name, 0): 0})
            await other.delete_topic("b")
            await other.create_topic("b", partitions=2)
            request = metadata_cache.GetMetadataRequest
            with patch.object(metadata_cache, "GetMetadataRequest", wraps=request) as asked:
                outcomes = await admin.alter_group_offsets("h", {("a", 0): 0, ("b", 1): 0})
            assert set(outcomes.values_or_raise()) == {("a", 0), ("b", 1)}
            assert [each.kwargs["names"] for each in asked.call_args_list] == [["a", "b"]]

    run_simulation(1, story)
