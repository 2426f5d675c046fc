"""Share sessions on a cluster with TLS and ACLs, where a broker joins the queue in the consumer's place."""

import asyncio

import pytest

from streamkeep import Acl, blocking
from streamkeep_broker.kafka.wire.errors import ErrorCode
from tests.support.kafka.secured import secured_cluster
from tests.support.kafka.share_session import ACCEPT, RawSession, errors_of, records_of, subscribe
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.process


@pytest.fixture
def secured(tmp_path):
    with secured_cluster(tmp_path) as secured:
        yield secured


async def test_every_request_needs_its_own_principals_right_to_read_the_topic(secured):
    def send(value):
        with blocking.Producer(secured.cluster.bootstrap, tls=secured.cluster.tls) as producer:
            producer.send("t", value).result()

    grants = [Acl("User:*", "read", "group", "g"), Acl("User:owner", "read", "topic", "t")]
    await asyncio.to_thread(secured.admin.add_acls, grants)
    await asyncio.to_thread(secured.cluster.create_topic, "t", partitions=1)
    denied = {ErrorCode.TOPIC_AUTHORIZATION_FAILED}
    async with (
        asyncio.timeout(DEADLINE_S),
        secured.connect("owner") as own,
        secured.connect("other") as other,
    ):
        partitions = await subscribe({1: own}, "g", ["t"])
        session, namesake = (RawSession(each, "g", "m", partitions) for each in (own, other))
        await asyncio.to_thread(send, b"first")
        held = await session.take(1)
        assert errors_of(await namesake.acknowledge({}, closes=True)) == {ErrorCode.SHARE_SESSION_NOT_FOUND}
        assert errors_of(await namesake.fetch()) == denied

        await asyncio.to_thread(secured.admin.add_acls, [Acl("User:owner", "read", "topic", "t", deny=True)])
        while not errors_of(await session.fetch()):
            pass
        await asyncio.to_thread(send, b"second")
        response = await session.fetch()
        assert (errors_of(response), records_of(response)) == (denied, [])
        assert await session.settle(held, ACCEPT) == denied
