"""The steps in docs/operations/security.md, under load. `make security` uses three of each server."""

import asyncio
import os
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from streamkeep import Acl, Admin, Client, Consumer, Password, Producer, Tls
from streamkeep.errors import AuthenticationFailedError
from streamkeep_local.security import issue_certificates, server_settings, tls_files
from tests.support.processes.cluster import Cluster
from tests.support.waiting import until

SERVERS = 3 if os.environ.get("SECURED") else 1


class Load:
    """Writes numbers to a topic of its own, and reads them in a group."""

    def __init__(self):
        self.acknowledged, self.read, self.is_over = 0, set(), False

    async def write(self, producer, topic):
        while not self.is_over:
            await (await producer.send(topic, b"%d" % self.acknowledged))
            self.acknowledged += 1
            await asyncio.sleep(0.05)

    async def consume(self, consumer):
        async for record in consumer:
            assert int(record.value) == record.offset, "lost or written twice"
            self.read.add(record.offset)

    async def finish(self):
        self.is_over = True
        await self.writing
        await until(lambda: self.read == set(range(self.acknowledged)))
        self.reading.cancel()

    async def progress(self):
        fresh = self.acknowledged + 1
        await until(lambda: fresh in self.read, 60)


@asynccontextmanager
async def running(cluster, loads, topic, **options):
    async with (
        Client(cluster.bootstrap, **options) as client,
        Producer(client) as producer,
        Consumer(client, group=topic) as consumer,
        asyncio.TaskGroup() as tasks,
    ):
        await Admin(client).create_topic(topic, partitions=1)
        await consumer.subscribe(topic)
        load = loads[topic] = Load()
        load.writing = tasks.create_task(load.write(producer, topic))
        load.reading = tasks.create_task(load.consume(consumer))
        await load.progress()
        yield load
        await load.finish()


async def roll(cluster, loads, final=(), **interim):
    """`final` names settings that get the values of a secured cluster."""
    for server in cluster.servers:
        secured = server_settings(cluster.folder, server.name.partition("-")[0])
        changed = {name: secured[name] for name in final} | interim
        server.flags |= {name.replace("_", "-"): text for name, text in changed.items()}
        assert await server.stop() == 0
        await server.restart()
        await asyncio.gather(*(load.progress() for load in loads.values() if not load.is_over))


async def service_account(cluster, admin_tls):
    async with Admin(cluster.bootstrap, tls=admin_tls) as admin:
        await admin.create_user("shop", "correct horse")
        rights = [("read", "topic"), ("write", "topic"), ("read", "group")]
        await admin.add_acls([Acl("User:shop", *each, "password") for each in rights])
    return {"tls": Tls(ca_file=admin_tls.ca_file), "credentials": Password("shop", "correct horse")}


@pytest.mark.process
async def test_a_running_cluster_is_secured_with_clients_of_both_kinds_alive(tmp_path):
    issue_certificates(tmp_path)
    admin, loads = Tls(**tls_files(tmp_path)), {}
    files = ("tls_certificate_file", "tls_key_file", "tls_ca_file")
    principals = ("broker_principals", "coordinator_principals")
    async with (
        Cluster(tmp_path, coordinators=SERVERS, brokers=SERVERS) as cluster,
        AsyncExitStack() as clients,
    ):
        plaintext = await clients.enter_async_context(running(cluster, loads, "plaintext"))
        await roll(cluster, loads, files, tls_mode="allow", authentication="certificate,anonymous")
        await clients.enter_async_context(running(cluster, loads, "certificate", tls=admin))
        await roll(cluster, loads, tls_mode="prefer")
        await roll(cluster, loads, principals, authentication="certificate,scram,anonymous")
        shop = await service_account(cluster, admin)
        await clients.enter_async_context(running(cluster, loads, "password", **shop))
        await plaintext.finish()
        await roll(cluster, loads, ("authentication", "authorizer", "super_users"), tls_mode="require")
        async with Admin(cluster.bootstrap) as stranger:
            with pytest.raises(AuthenticationFailedError, match="requires TLS"):
                await stranger.list_topics()
