"""The parts that move, restart and compare large replicas."""

import asyncio
import json
import re
import shutil

from tests.bench.peers.release import unpack_release
from tests.support.console import Visitor
from tests.trials.replication.status import all_in_sync
from tests.trials.size.servers import default_cluster
from tests.trials.size.trial import poll


async def moves(trial):
    """Three brokers become six, and one is drained."""
    data = trial.data("large", 2**20, 1024, partitions=4)
    cluster = default_cluster(trial.folder / "cluster", brokers=6)
    added = {number: cluster.brokers.pop(number) for number in (4, 5, 6)}
    async with trial.serving(cluster) as admin:
        await admin.create_topic(data.topic, partitions=data.partitions)
        await data.write(cluster.bootstrap)
        cluster.brokers |= added
        for broker in added.values():
            broker.flags["coordinators"] = cluster.bootstrap
            await broker.start()
        await admin.wait_for_brokers(6)
        async with trial.operation("rebalance", data):
            await trial.streamctl(cluster, "cluster", "rebalance", "--yes")
        assert await _holders(admin, data) == set(cluster.brokers)
        async with trial.operation("drain", data):
            await trial.streamctl(cluster, "broker", "drain", 1)
        assert 1 not in await _holders(admin, data)
        await verify(trial, cluster, data)
        await data.check(cluster.bootstrap)
        async with trial.operation("deletion", data):
            await trial.streamctl(cluster, "topic", "delete", data.topic, "--yes")
            await poll(lambda: asyncio.to_thread(_is_deleted, cluster, data))


async def _holders(admin, data):
    topic = await admin.describe_topic(data.topic)
    assert all(len(each.replicas) == 3 for each in topic.partitions), topic
    return {broker for each in topic.partitions for broker in each.replicas}


def _is_deleted(cluster, data):
    return not any(cluster.folder.glob(f"broker-*/{data.topic}*"))


async def verify(trial, cluster, data):
    found = json.loads(await trial.streamctl(cluster, "partition", "verify", data.topic, "-o", "json"))
    assert [(x["identical"], x["to_offset"]) for x in found] == [(True, data.records)] * data.partitions, (
        found
    )


async def restarts(trial):
    """A cluster of the last release is upgraded, a broker is killed, and another loses its disk."""
    data = trial.data("large", 10_000_000, 320)
    cluster = default_cluster(trial.folder / "cluster", coordinators=3, brokers=3)
    released = unpack_release(trial.folder)
    for server in cluster.servers:
        server.variables = released
    async with trial.serving(cluster) as admin:
        await admin.create_topic(data.topic, partitions=1)
        most = data.records * 9 // 10
        await data.write(cluster.bootstrap, end=most)
        async with trial.operation("rolling upgrade", data):
            for server in cluster.servers:
                await server.stop()
                server.variables = {}
                await _rejoin(trial, cluster, server)
            await trial.streamctl(cluster, "cluster", "upgrade")
        await data.write(cluster.bootstrap, start=most)
        first, second, _ = (await admin.describe_topic(data.topic)).partitions[0].replicas
        await cluster.brokers[first].kill()
        async with trial.operation("restart after kill -9", data):
            await _rejoin(trial, cluster, cluster.brokers[first])
        await cluster.brokers[second].kill()
        await asyncio.to_thread(shutil.rmtree, cluster.data_dir(second))
        async with trial.operation("replaced disk", data):
            await _rejoin(trial, cluster, cluster.brokers[second])
        assert all_in_sync(await admin.describe_topic(data.topic))
        async with trial.operation("verify", data):
            await verify(trial, cluster, data)
        await _look_up(trial, cluster, data)
        await _search(trial, cluster, data)
        await data.check(cluster.bootstrap)


async def _rejoin(trial, cluster, server):
    await server.start()
    await trial.streamctl(cluster, "cluster", "health", "--wait", "--timeout", "1h")  # As the guide says.


async def _look_up(trial, cluster, data):
    offset = data.records * 5 // 6
    async with trial.operation("lookup by time", data):
        words = "--since", data.first_ms + offset, "--count", 1, "--format", "%o\n"
        assert int(await trial.streamctl(cluster, "consume", data.topic, *words)) == offset


async def _search(trial, cluster, data):
    """A search for what is not there either reads everything, or says that it did not."""
    async with trial.service(cluster, "console", "--listen", "127.0.0.1:0", "--no-browser") as console:
        visitor = await asyncio.to_thread(Visitor.by_link, (await console.stdout.readline()).decode().strip())
        async with trial.operation("console search", data) as usage:
            reply = await asyncio.to_thread(visitor.post, "/search", topic=data.topic, value="missing")
            page = json.loads(reply.text.splitlines()[-1])["html"]
            usage.remark = " ".join(re.sub("<[^>]*>", " ", page).split())
    incomplete = "Partial result: 0 found|The search was stopped .* matches may be missing"
    assert re.match(f"Search complete: 0 found.* {data.records:,} |{incomplete}", usage.remark), usage.remark
