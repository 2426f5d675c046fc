"""The runbook's procedures for a cold backup and restore, and for the loss of all coordinators."""

import asyncio
import shutil

from click.testing import CliRunner

from streamctl.main import cli
from streamkeep import Admin, Consumer, Producer
from tests.support.processes.cluster import Cluster


def streamctl(*words):
    result = CliRunner().invoke(cli, list(map(str, words)))
    assert result.exit_code == 0, result.stderr
    return result.stdout


async def stop(cluster):
    for server in reversed(cluster.servers):
        assert await server.stop() == 0


async def start(cluster):
    await cluster.coordinator.start()
    await asyncio.gather(*(broker.start() for broker in cluster.brokers.values()))


async def write(cluster, value):
    async with Producer(cluster.bootstrap) as producer:
        await (await producer.send("orders", value))


async def consume(cluster, count):
    async with Consumer(cluster.bootstrap, group="billing") as consumer:
        await consumer.subscribe(["orders"])
        values = [(await anext(aiter(consumer))).value for _ in range(count)]
        await consumer.commit()
        return values


async def test_a_cluster_is_restored_from_a_cold_backup_and_rebuilt_without_its_coordinators(tmp_path):
    async with Cluster(tmp_path, brokers=2) as cluster:
        data_dir, names = tmp_path / "coordinator-1", [server.name for server in cluster.servers]
        async with Admin(cluster.bootstrap) as admin:
            await admin.create_topic("orders", partitions=1)
        await write(cluster, b"consumed")
        await write(cluster, b"backed up")
        assert await consume(cluster, 1) == [b"consumed"]
        await stop(cluster)
        for name in names:
            shutil.copytree(tmp_path / name, tmp_path / "backup" / name)
        await start(cluster)
        await write(cluster, b"after the backup")

        await stop(cluster)
        for name in names:
            shutil.rmtree(tmp_path / name)
            shutil.copytree(tmp_path / "backup" / name, tmp_path / name)
        streamctl("coordinator", "recover", "--force-new-cluster", "--data-dir", data_dir, "--yes")
        await start(cluster)
        await write(cluster, b"after the restore")
        assert await consume(cluster, 2) == [b"backed up", b"after the restore"]
        await write(cluster, b"before the loss")

        await stop(cluster)
        shutil.rmtree(data_dir)
        listed = tmp_path / "broker-1.json"
        listed.write_text(streamctl("broker", "inventory", cluster.data_dir(1), "-o", "json"))
        where = "--data-dir", data_dir, "--address", cluster.bootstrap
        assert "orders" in streamctl("coordinator", "rebuild", *where, listed, cluster.data_dir(2), "--yes")
        await start(cluster)
        await write(cluster, b"after the rebuild")
        assert await consume(cluster, 2) == [b"before the loss", b"after the rebuild"]
