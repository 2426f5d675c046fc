"""A standby is not unhealthy because its source's connectors have no workers there."""

from unittest import mock

import pytest

from streamctl.cluster import Cluster
from streamctl.reports import connectors
from streamctl.reports.health import check_health
from streamkeep.connect.control.topics import CONTROL_TOPIC, ensure_connect_topics
from tests.simulator.regions import in_two_regions


@in_two_regions
async def test_connectors_are_judged_only_where_they_can_run(regions):
    async def judges_connectors(region):
        with mock.patch.object(connectors, "list_connectors", return_value=[]) as listing:
            await check_health(Cluster(region.client, region.admin, warn=pytest.fail))
        return listing.called

    await ensure_connect_topics(regions.east.client)
    await regions.run_link(regions.config(CONTROL_TOPIC))
    assert await regions.west.admin.describe_topic(CONTROL_TOPIC)
    assert await judges_connectors(regions.east)
    assert not await judges_connectors(regions.west)
