"""The runbook's procedures for a cold backup and restore, and for the loss of all coordinators."""

import asyncio
import os
import shutil
from subprocess import PIPE, STDOUT

import pytest
from click.testing import CliRunner

from streamctl.main import cli
from streamkeep import Admin, Consumer, Producer
from streamkeep_broker.log.directories.salvage import Salvage
from streamkeep_broker.log.directories.verify import read_segment
from streamkeep_common.records.decode import decode_batch
from streamkeep_common.seams.real.disk import RealDisk
from tests.support.cli.program import STREAMCTL
from tests.support.processes.cluster import Cluster


def streamctl(*words):
    result = CliRunner().invoke(cli, list(map(str, words)))
    assert result.exit_code == 0, result.stderr
    return result.stdout


async def ask(cluster, *words):
    """Run a command that needs the cluster, and return its exit code and everything that it printed."""
    process = await asyncio.create_subprocess_exec(
        *STREAMCTL, *map(str, words), "-b", cluster.bootstrap, stdout=PIPE, stderr=STDOUT
    )
    printed, _ = await process.communicate()
    return process.returncode, printed.decode()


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


async def read(cluster):
    async with Consumer(cluster.bootstrap, isolation="read_committed") as consumer:
        await consumer.assign([("orders", 0)])
        records = []
        while not records or records[-1][1] != b"last":
            each = await anext(aiter(consumer))
            records.append((each.key, each.value, list(each.headers), each.timestamp_ms))
        return records


async def write_every_kind(cluster):
    async with Producer(cluster.bootstrap, transactional_id="tx") as producer:
        for value in (b"committed", b"aborted", None):
            transaction = await producer.begin_transaction()
            await (await transaction.send("orders", value, key=b"k", headers=[("h", b"1"), ("h", None)]))
            await (transaction.abort() if value == b"aborted" else transaction.commit())
    await write(cluster, b"last")


async def write_only_a_marker(cluster):
    """Abort a transaction that has added the partition, but has written nothing to it."""
    async with Producer(cluster.bootstrap, transactional_id="empty", linger_ms=60_000) as producer:
        transaction = await producer.begin_transaction()
        await transaction.send("orders", b"never sent")
        await transaction.abort()


async def test_a_partition_that_moved_after_the_coordinators_copy_is_reported_and_restored(tmp_path):
    async with Cluster(tmp_path, brokers=2) as cluster:
        data_dir = tmp_path / "coordinator-1"
        async with Admin(cluster.bootstrap) as admin:
            await admin.create_topic("orders", partitions=1, replication_factor=1)
            target = 3 - (await admin.describe_topic("orders")).partitions[0].leader
            await write(cluster, b"deleted")
            await write_every_kind(cluster)
            shutil.copytree(data_dir, tmp_path / "copy")
            await admin.reassign_partitions({("orders", 0): [target]})
            while await admin.list_reassignments():
                await asyncio.sleep(0.1)
            await admin.delete_records({("orders", 0): 1})
        written = await read(cluster)
        assert [value for _, value, _, _ in written] == [b"committed", None, b"last"]
        await stop(cluster)
        shutil.rmtree(data_dir)
        shutil.copytree(tmp_path / "copy", data_dir)
        streamctl("coordinator", "recover", "--force-new-cluster", "--data-dir", data_dir, "--yes")
        await start(cluster)

        code, printed = await ask(cluster, "cluster", "health", "-o", "json")
        assert code and "1 orphaned log may hold records" in printed and "(orders-0)" in printed
        [orphan] = cluster.data_dir(target).glob("orders-0.*.orphaned")
        _, printed = await ask(cluster, "log", "restore", orphan, "orders", "--from-offset", 2, "--dry-run")
        assert "Would append 2 records" in printed, printed
        async with Admin(cluster.bootstrap) as admin:
            await admin.create_topic("brief", partitions=1, settings={"retention_ms": "1"})
        code, printed = await ask(cluster, "log", "restore", orphan, "brief")
        assert code == 1 and "retention" in printed, printed
        await write_only_a_marker(cluster)
        code, printed = await ask(cluster, "log", "restore", orphan, "orders")
        assert code == 0 and "Appended 3 records to orders:0" in printed, printed
        code, printed = await ask(cluster, "log", "restore", orphan, "orders")
        assert code == 1 and "already has records" in printed, printed
        assert await read(cluster) == written
        [restored] = cluster.data_dir(3 - target).glob("orders-0." + "?" * 32)
        batch = next(Salvage(RealDisk(), restored).committed())
        assert decode_batch(batch, null_headers=True).headers[0] == [("h", b"1"), ("h", None)]
    check_incomplete_logs_are_not_passed_off_as_whole(orphan)


async def test_an_orphaned_log_is_restored_with_the_records_that_it_had_only_in_the_bucket(tmp_path):
    (bucket := tmp_path / "bucket").mkdir()
    async with Cluster(tmp_path, brokers=1) as cluster, Admin(cluster.bootstrap) as admin:
        await admin.enable_tier(bucket.as_uri())
        settings = {"tier": "on", "tier_upload_ms": "1s", "local_retention_bytes": "0"}
        await admin.create_topic("orders", partitions=1, settings=settings)
        await write(cluster, b"uploaded")
        async with asyncio.timeout(60):
            while not (await admin.describe_tier()).partitions[0].local_start_offset:
                await asyncio.sleep(0.1)
        await admin.alter_topic_settings("orders", set={"tier_upload_ms": "1h"})
        await write(cluster, b"local")
        await stop(cluster)
        [log] = cluster.data_dir(1).glob("orders-0.*")
        orphan = shutil.copytree(log, tmp_path / f"{log.name}.1.orphaned")
        for name in ("0" * 20 + ".log", "0" * 20 + ".index"):  # as the next check of the retention would
            (orphan / name).unlink(missing_ok=True)
        await start(cluster)
        await admin.create_topic("again", partitions=1)
        bucket.rename(away := tmp_path / "away")
        bucket.mkdir()
        code, printed = await ask(cluster, "log", "restore", orphan, "again")
        assert code == 1 and "--local-only" in printed, printed
        away.rename(bucket)
        code, printed = await ask(cluster, "log", "restore", orphan, "again")
        assert code == 0 and "Appended 2 records" in printed, printed


def check_incomplete_logs_are_not_passed_off_as_whole(directory):
    [segment] = directory.glob("*.log")
    first_marker = list(read_segment(RealDisk(), segment))[2].position
    os.truncate(segment, first_marker)
    log = Salvage(RealDisk(), directory)
    assert log.undecided == 1 and not list(log.committed())
    os.truncate(segment, first_marker - 1)
    with pytest.raises(ValueError, match="use another replica"):
        Salvage(RealDisk(), directory)
