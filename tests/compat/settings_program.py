"""Creates topics with the code of release 0.2.0, and prints their settings as JSON."""

import asyncio
import json
import sys

from streamkeep import Admin


async def early(admin):
    await admin.create_topic("early", partitions=1)
    (await admin.alter_group_offsets("billing", {("early", 0): 0})).values_or_raise()


async def late(admin, bucket):
    await admin.enable_tier(bucket)
    for name in ("late", "reset"):
        await admin.create_topic(name, partitions=1, settings={"retention_ms": "1d"})
    await admin.alter_topic_settings("reset", unset=["tier", "min_insync_replicas"])


async def values(admin):
    return {
        topic.name: {it.name: it.value for it in topic.settings} for topic in await admin.describe_topics()
    }


async def main(step, bootstrap, *arguments):
    async with Admin(bootstrap) as admin:
        await admin.wait_for_brokers(3)
        await {"early": early, "late": late}[step](admin, *arguments)
        return await values(admin)


if __name__ == "__main__":
    print(json.dumps(asyncio.run(main(*sys.argv[1:]))))
