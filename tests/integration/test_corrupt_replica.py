"""Operators learn of a corrupt log that no other replica can replace, without reading the broker's log."""

import asyncio
import urllib.request

import pytest

from streamkeep import Admin, Consumer, Producer
from streamkeep.errors import CorruptLogError
from tests.integration.test_backup_and_restore import ask
from tests.support.processes.cluster import Cluster


async def test_health_and_the_metric_report_corruption_that_a_read_has_found(tmp_path):
    async with Cluster(tmp_path, broker_flags={"metrics-listen": "127.0.0.1:0"}, cold=True) as cluster:
        async with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
            await admin.create_topic("orders", partitions=1, settings={"segment_bytes": 4096})
            for number in range(8):
                await producer.send_and_wait("orders", b"record %d" % number * 200)
        await cluster.brokers[1].stop()
        await cluster.brokers[1].start()
        segment = min(cluster.data_dir(1).glob("orders-0.*/*.log"))
        segment.write_bytes(segment.read_bytes().replace(b"record 0", b"decayed!"))
        async with Consumer(cluster.bootstrap) as consumer:
            await consumer.assign({("orders", 0): 0})
            with pytest.raises(CorruptLogError):
                await anext(consumer.records(until={("orders", 0): 8}))

        code, printed = await ask(cluster, "cluster", "health")
        assert code == 10 and "1 damaged log cannot be read in full (orders:0)" in printed, printed
        url = f"http://{cluster.brokers[1].ready['metrics']}/metrics"
        with await asyncio.to_thread(urllib.request.urlopen, url) as page:
            assert b"streamkeep_damaged_logs 1.0" in page.read()
