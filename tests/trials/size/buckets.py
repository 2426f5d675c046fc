"""The parts that write gigabytes to a bucket, which is a folder, and read them back."""

from tests.trials.size.applications import run_program
from tests.trials.size.servers import default_cluster, kafka_bootstrap, scrape
from tests.trials.size.trial import poll

MIB = 2**20
CACHE_MIB = 256
"""The default `tier_cache_bytes`, which bounds what a broker has read ahead."""


async def backup(trial):
    data = trial.data("large", 3 * 2**20, 1024)
    old, new = default_cluster(trial.folder / "old"), default_cluster(trial.folder / "new")
    bucket, vault = trial.bucket("bucket"), trial.bucket("vault")
    async with trial.serving(old) as admin:
        await admin.create_topic(data.topic, partitions=1)
        await data.write(old.bootstrap)
        async with trial.operation("tier=on, backup", data):
            await admin.enable_tier(bucket)
            await trial.streamctl(old, "backup", "create")
        for name in ("backup copy", "backup copy, repeated"):
            async with trial.operation(name, data):
                await trial.streamctl(old, "backup", "copy", bucket, vault)
        async with trial.operation("backup verify", data):
            await trial.streamctl(old, "backup", "verify", vault)
    async with trial.serving(new):
        async with trial.operation("restore", data):
            await trial.streamctl(new, "backup", "restore", vault, "--topic", data.topic, "--yes")
        await data.check(new.bootstrap)


async def replay(trial):
    """Slow readers replay the beginning of a topic that is only in the bucket, and a fast one all of it."""
    data = trial.data("large", 2**16, 1024, partitions=48)
    cluster = default_cluster(trial.folder / "cluster")
    async with trial.serving(cluster) as admin:
        await admin.enable_tier(trial.bucket("bucket"))
        await admin.create_topic(data.topic, partitions=data.partitions)
        await data.write(cluster.bootstrap)
        await admin.alter_topic_settings(data.topic, set={"tier": "on", "local_retention_ms": "1s"})
        await trial.streamctl(cluster, "backup", "create", "--topic", data.topic)  # Uploads open segments.

        async def has_left_the_disk():
            replicas = await admin.replica_sizes()
            return not any(each[1].size_bytes for key, each in replicas.items() if key.topic == data.topic)

        await poll(has_left_the_disk)
        some_mib, all_mib = round(200 * trial.scale), data.partitions * data.records * data.value_bytes / MIB
        for name, read_mib, program, *words in (
            ("slow replay, SDK", some_mib, "replay", some_mib),
            ("slow replay, librdkafka", some_mib, "replay_with_kafka", kafka_bootstrap(cluster), some_mib),
            ("whole replay", all_mib, "check"),
        ):
            await cluster.brokers[1].stop()  # Empties the cache, and resets the count.
            await cluster.brokers[1].start()
            await admin.wait_until_ready(data.topic)
            async with trial.operation(name, data, is_administrative=False) as usage:
                await run_program(trial, cluster, program, data, *words)
                mib = (await scrape(cluster.brokers[1]))["streamkeep_tier_downloaded_bytes_total"] / MIB
                missed = ": MISSED" if mib > 1.5 * read_mib + CACHE_MIB else ""
                usage.remark = f"read {read_mib:,.0f} MiB, downloaded {mib:,.0f}{missed}"
            assert mib >= read_mib, "the records did not come from the bucket"
