"""The parts in which applications hold millions of keys or work off millions of jobs."""

import json
from dataclasses import astuple

from tests.trials.size.servers import default_cluster

PROGRAMS = "tests.trials.size.programs"


async def run_program(trial, cluster, name, data, *arguments):
    return await trial.run(
        cluster, PROGRAMS, name, cluster.bootstrap, json.dumps([astuple(data), *arguments])
    )


async def streams(trial):
    """The second run updates keys of the first, so its counts are right only if it restored them."""
    data = trial.data("visits", 8_400_000, 10, keys=8_000_000)
    cluster = default_cluster(trial.folder / "cluster")
    async with trial.serving(cluster) as admin:
        await admin.create_topic(data.topic, partitions=1)
        first = data.keys * 7 // 10
        for name, start, end in (("Streams", 0, first), ("Streams restore, and more", first, data.records)):
            await data.write(cluster.bootstrap, start, end)
            async with trial.operation(name, f"{min(end, data.keys):,} keys", is_administrative=False):
                await trial.streamctl(cluster, "streams", "run", f"{PROGRAMS}:app", "--until", "end")
        async with trial.operation("View", data, is_administrative=False):
            await run_program(trial, cluster, "view", data)


async def queue(trial):
    data = trial.data("jobs", 10_000_000, 100)
    cluster = default_cluster(trial.folder / "cluster")
    async with trial.serving(cluster) as admin:
        await admin.create_topic(data.topic, partitions=1)
        await data.write(cluster.bootstrap)
        async with trial.operation("queue", f"{data.records:,} jobs", is_administrative=False) as usage:
            usage.remark = (await run_program(trial, cluster, "work", data)).strip()
