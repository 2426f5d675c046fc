"""Real brokers whose bucket is a real MinIO on loopback, for trials and benchmarks."""

import asyncio
import os
from contextlib import asynccontextmanager
from functools import partial

from streamkeep import Admin
from streamkeep_common.seams.buckets.opening import open_bucket
from tests.connectors.s3_server import S3Server
from tests.support.buckets import cloud_variables, write_keys
from tests.support.processes.cluster import Cluster

URL = "s3://archive/prod"


class TieredCluster:
    """`open_bucket` opens the bucket as the brokers do."""

    def __init__(self, cluster, admin, s3, opener):
        self.cluster, self.admin, self.s3, self.open_bucket = cluster, admin, s3, opener
        self.bootstrap = cluster.bootstrap

    async def until(self, topic, condition, within_s=300):
        """Wait until a condition holds for every partition's status, and return them."""
        partitions = []
        try:
            async with asyncio.timeout(within_s):
                while True:
                    partitions = (await self.admin.describe_tier([topic])).partitions
                    if all(each.state != "unknown" and condition(each) for each in partitions):
                        return partitions
                    await asyncio.sleep(0.1)
        except TimeoutError:
            raise AssertionError(f"after {within_s} s: {partitions}") from None

    async def uploaded(self, topic):
        return await self.until(topic, lambda each: each.uploaded_end_offset == each.high_watermark)


@asynccontextmanager
async def tiered_cluster(folder, *, brokers, flags=lambda number: {}):
    """Also removes the providers' variables from this process, so that the brokers do not inherit them."""
    for name in cloud_variables():
        del os.environ[name]
    folder.mkdir(exist_ok=True)
    with S3Server(folder / "s3") as s3:
        s3.create_bucket("archive")
        options = ",".join(f"{name}={value}" for name, value in s3.options.items())
        keys = write_keys(folder / "keys", s3.credentials)
        common = {"tier-options": options, "tier-credentials": keys, "retention-check-ms": "500"}
        cluster = Cluster(folder, brokers=brokers, broker_flags=common)
        for number, broker in cluster.brokers.items():
            broker.flags.update(flags(number))
        async with cluster, Admin(cluster.bootstrap) as admin:
            await admin.enable_tier(URL)
            yield TieredCluster(cluster, admin, s3, partial(open_bucket, options=options, credentials=keys))
