"""A password client copies exactly once while servers are killed. `make security` runs it."""

import asyncio
from contextlib import suppress
from pathlib import Path

from streamkeep import Acl, Admin, Client, Consumer, Producer
from streamkeep.errors import TransactionAbortedError
from streamkeep.testing import Cluster
from streamkeep_local.ending import kill_process
from streamkeep_local.launch import launch, readiness
from streamkeep_local.store import ClusterStore
from tests.integration.security.test_rolling_restart import running, service_account


async def crash(store, prefix):
    """Kills the servers whose names begin so, and starts them again."""
    victims = [record for record in store.read() if record.name.startswith(prefix)]
    for record in victims:
        await kill_process(record)
    launched = [launch(record) for record in victims]
    for each in launched:
        store.replace(each.record)
    await asyncio.gather(*map(readiness, launched))


async def copy(client):
    async with (
        Producer(client, transactional_id="copy") as producer,
        Consumer(client, group="copy") as consumer,
    ):
        await consumer.subscribe("password")
        while batches := await consumer.next_batches():
            with suppress(TransactionAbortedError):
                async with producer.transaction(consumer) as transaction:
                    for batch in batches:
                        await transaction.send_many("copy", batch.values)


async def allow_copying(cluster):
    await cluster.create_topic("copy")
    rights = [("write", "topic"), ("read", "group"), ("write", "transactional-id")]
    async with Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        await admin.add_acls(
            [
                Acl("User:shop", "create", "topic", "password"),
                *(Acl("User:shop", *each, "copy") for each in rights),
            ]
        )


async def test_clients_of_a_secured_cluster_ride_out_crashes():
    async with Cluster(coordinators=3, brokers=3, secure=True) as cluster:
        store = ClusterStore(Path(cluster.tls.ca_file).parents[1], listed=False)
        shop = await service_account(cluster, cluster.tls)
        await allow_copying(cluster)
        async with (
            running(cluster, {}, "password", **shop) as load,
            Client(cluster.bootstrap, **shop) as client,
            asyncio.TaskGroup() as tasks,
        ):
            copying = tasks.create_task(copy(client))
            for prefix in (*(record.name for record in store.read()), "", ""):
                await crash(store, prefix)
                await load.progress()
                await cluster.wait_for_records("copy", load.acknowledged, timeout_s=60)
            await load.finish()
            copied = await cluster.wait_for_records("copy", load.acknowledged, timeout_s=60)
            copying.cancel()
        assert [int(record.value) for record in copied] == list(range(load.acknowledged))
