"""Secured brokers pass on what a client may do with a share group, whichever of them hosts its parts."""

import asyncio
import ssl
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from streamkeep import Acl, Admin
from streamkeep.testing import Cluster
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_local.certificates import Authority
from tests.support.kafka.raw_client import RawClient
from tests.support.kafka.share_admin import RawShareGroup
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.process

TOPICS = ("a", "b", "c", "d")
EARLIEST = {"share.auto.offset.reset": "earliest"}


async def test_literal_rules_for_the_group_and_its_topics_are_enough():
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(Cluster(brokers=3, secure=True, kafka=True))
        admin = await stack.enter_async_context(Admin(cluster.bootstrap, tls=cluster.tls))
        await admin.add_acls(
            [
                Acl("User:ann", "all", "group", "work"),
                *(Acl("User:ann", "read", "topic", each) for each in TOPICS),
            ]
        )
        for topic in TOPICS:
            await cluster.create_topic(topic, partitions=3)
        tls = ssl.create_default_context(cafile=cluster.tls.ca_file)
        tls.load_cert_chain(*Authority(Path(cluster.tls.ca_file).parent).issue("ann"))
        everywhere = [
            RawShareGroup(await stack.enter_async_context(RawClient(address, tls=tls)), "work")
            for address in cluster.kafka_bootstrap.split(",")
        ]
        async with asyncio.timeout(DEADLINE_S):  # The first request creates the offsets topic.
            while await everywhere[0].configure({}) or await everywhere[0].progress():
                await asyncio.sleep(0.1)
        assert [await each.configure(EARLIEST) for each in everywhere] == [0] * 3
        assert [await each.configs() for each in everywhere] == [EARLIEST] * 3
        other = RawShareGroup(everywhere[0].client, "other")
        assert {await other.configure(EARLIEST), await other.configs()} == {
            ErrorCode.GROUP_AUTHORIZATION_FAILED
        }

        (group,) = [
            each for each in everywhere if (await each.describe()).error_code != ErrorCode.NOT_COORDINATOR
        ]
        await group.join(*TOPICS)
        await group.heartbeat(-1)
        assert [await group.reset(each, 0) for each in TOPICS] == [0] * 4
        assert not await group.delete_offsets("a")
        assert sorted(await group.progress()) == ["b", "c", "d"]
        assert (await group.delete(), await group.progress()) == (0, {})
