"""A reader that retention waits for stops, and real brokers' disks fill. All recovers once it has read."""

import asyncio
import json
import sys

import pytest

from streamkeep import Admin, Consumer, Producer, QueueConsumer
from streamkeep.errors import DeliveryTimeoutError, DiskFullError
from streamkeep_common.limits import KIB, MIB
from tests.support.processes.cluster import Cluster

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]

FLAGS = {"min-free-bytes": "4MiB", "journal-bytes": "1MiB", "retention-check-ms": "500"}


async def until_health(cluster, is_expected):
    command = [sys.executable, "-m", "streamctl", "cluster", "health", "-o", "json", "-b", cluster.bootstrap]
    while True:
        process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        output, _ = await process.communicate()
        sys.stdout.write(output.decode())  # A timeout then shows what health last said.
        if is_expected(report := json.loads(output)):
            return report


async def fill(bootstrap):
    """Write until the error of a full disk, and return the keys that were acknowledged."""
    keys = set()
    async with Producer(bootstrap, delivery_timeout_ms=2_000) as producer:
        for key in (b"%d" % number for number in range(200)):
            try:
                await producer.send_and_wait("orders", bytes(128 * KIB), key=key)
                keys.add(key)
            except DeliveryTimeoutError as error:
                if isinstance(error.__cause__, DiskFullError):
                    assert "Free disk space" in str(error)
                    return keys
    pytest.fail("no write was refused for a full disk")


async def read_as_group(bootstrap):
    async with Consumer(bootstrap, group="billing") as consumer:
        await consumer.subscribe("orders")
        ends = await consumer.end_offsets(await consumer.partitions_for("orders"))
        keys = {record.key async for record in consumer.records(until=ends)}
        await consumer.commit()
        return keys


async def read_as_queue(bootstrap):
    keys = set()

    async def handle(job):
        keys.add(job.key)

    async with QueueConsumer(bootstrap, "orders", queue="billing") as queue:
        await queue.run(handle, concurrency=8, until="empty")
    return keys


@pytest.mark.parametrize("read", [read_as_group, read_as_queue])
async def test_full_disks_refuse_producers_name_the_reader_and_recover_once_it_has_read(tmp_path, read):
    cluster = Cluster(tmp_path, brokers=3, disk_faults=True, broker_flags=FLAGS)
    async with (
        cluster,
        Admin(cluster.bootstrap) as admin,
        Producer(cluster.bootstrap) as producer,
    ):
        await admin.create_topic(
            "orders", partitions=3, settings={"retention_ms": "1s", "retain_for": "billing"}
        )
        await producer.send_and_wait("orders", b"", key=b"first")
        assert await read(cluster.bootstrap) == {b"first"}
        for number in cluster.brokers:
            cluster.disk(number).shrink(16 * MIB)

        acknowledged = await fill(cluster.bootstrap)
        assert len(acknowledged) > 50
        report = await until_health(cluster, lambda it: "beyond retention" in str(it["notices"]))
        assert "log-dir" in [each["kind"] for each in report["problems"]]
        assert [each["name"] for each in report["notices"] if each["kind"] == "retention"] == ["billing"]

        assert await read(cluster.bootstrap) >= acknowledged
        await until_health(cluster, lambda it: it["healthy"] and "billing" not in str(it))
        for partition in range(3):
            await producer.send_and_wait("orders", bytes(128 * KIB), partition=partition)
