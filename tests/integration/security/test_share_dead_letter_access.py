"""Secured brokers write dead letters with the rights of a Kafka client, through whichever it set them."""

import asyncio
import ssl
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from streamkeep import Acl, Admin, Consumer, Producer
from streamkeep.testing import Cluster
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common.share_groups import COPY_RECORD, DEAD_LETTER_TOPIC
from streamkeep_local.certificates import Authority
from tests.support.kafka.raw_client import RawClient
from tests.support.kafka.share_admin import RawShareGroup
from tests.support.kafka.share_session import REJECT, RawSession, subscribe
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.process

CONFIGS = {DEAD_LETTER_TOPIC: "dlq.t", COPY_RECORD: "true"}


async def test_a_client_needs_write_on_the_topic_and_then_gets_letters_on_every_broker():
    async with AsyncExitStack() as stack, asyncio.timeout(2 * DEADLINE_S):
        cluster = await stack.enter_async_context(Cluster(brokers=3, secure=True, kafka=True))
        admin = await stack.enter_async_context(Admin(cluster.bootstrap, tls=cluster.tls))
        await admin.add_acls([Acl("User:ann", "all", "group", "g"), Acl("User:ann", "read", "topic", "t")])
        await admin.create_topic("t", partitions=3)
        await admin.create_topic("dlq.t", partitions=3, settings={"share_dead_letters": "on"})
        tls = ssl.create_default_context(cafile=cluster.tls.ca_file)
        tls.load_cert_chain(*Authority(Path(cluster.tls.ca_file).parent).issue("ann"))
        clients = {
            number: await stack.enter_async_context(RawClient(address, tls=tls))
            for number, address in enumerate(cluster.kafka_bootstrap.split(","), 1)
        }
        partitions = await subscribe(clients, "g", ["t"])
        everywhere = [RawShareGroup(each, "g") for each in clients.values()]
        assert {await each.configure(CONFIGS) for each in everywhere} == {
            ErrorCode.GROUP_AUTHORIZATION_FAILED
        }

        await admin.add_acls([Acl("User:ann", "write", "topic", "dlq.t", host="127.0.0.1")])
        producer = await stack.enter_async_context(Producer(cluster.bootstrap, tls=cluster.tls))
        reader = await stack.enter_async_context(Consumer(cluster.bootstrap, tls=cluster.tls))
        await reader.assign([("dlq.t", each) for each in range(3)])
        letters = aiter(reader)
        for number, group in enumerate(everywhere):
            while await group.configure(CONFIGS):
                await asyncio.sleep(0.1)
            await producer.send_and_wait("t", b"%d" % number, partition=number)
            session = RawSession(group.client, "g", "m", dict.fromkeys(partitions, (number,)))
            assert not await session.settle(await session.take(1), REJECT)
            assert (await anext(letters)).value == b"%d" % number
