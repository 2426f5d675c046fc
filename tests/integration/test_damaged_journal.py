"""The runbook's procedure for a single replica whose journal is damaged."""

import asyncio
import os

from streamkeep import Admin, Consumer, Producer
from tests.integration.test_backup_and_restore import ask
from tests.support.processes.cluster import Cluster
from tests.support.waiting import DEADLINE_S


async def test_the_intact_records_of_a_damaged_journal_are_restored(tmp_path):
    values = [b"record %d" % number for number in range(6)]
    async with Cluster(tmp_path, broker_flags={"checkpoint-ms": "10m"}) as cluster:
        broker, data = cluster.brokers[1], cluster.data_dir(1)
        async with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
            await admin.create_topic("orders", partitions=1)
            async with asyncio.timeout(DEADLINE_S):
                while b"probe" not in read_journal(data):
                    await producer.send_and_wait("orders", b"probe")
            (segment,) = data.glob("orders-0.*/*.log")
            size = segment.stat().st_size
            for value in values:
                await producer.send_and_wait("orders", value)
        await broker.kill()
        os.truncate(segment, size)
        (data / "journal").write_bytes(read_journal(data).replace(values[2], b"decayed!"))
        await broker.start()
        await broker.stop()
        (segment.parent / "incomplete").unlink()
        await broker.start()

        words = ("log", "restore", segment.parent, "orders", "--journal", data / "journal.broken")
        code, printed = await ask(cluster, *words)
        assert code == 1 and "already has records" in printed, printed
        code, printed = await ask(cluster, *words, "--force")
        assert code == 0 and "Appended 5 records" in printed and "does not have offsets" in printed, printed
        async with Consumer(cluster.bootstrap) as consumer:
            await consumer.assign({("orders", 0): 0})
            read = consumer.records(until=await consumer.end_offsets([("orders", 0)]))
            assert [each.value async for each in read if each.value != b"probe"] == values[:2] + values[3:]


def read_journal(data):
    return (data / "journal").read_bytes() if (data / "journal").exists() else b""
