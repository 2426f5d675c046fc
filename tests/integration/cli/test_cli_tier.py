"""`streamctl tier`, and tiered storage in other commands, on a test cluster whose bucket is a folder."""

import asyncio
import threading
from pathlib import Path

import pytest

from streamctl.shapes import SHAPES
from streamkeep import Admin, Producer
from streamkeep.testing import Cluster
from streamkeep_common.bucket_urls import folder_of
from tests.support.cli.conforming import faults
from tests.support.cli.program import Streamctl
from tests.support.waiting import eventually

TIERED = {"tier": "on", "tier_upload_ms": "1000", "local_retention_ms": "1"}


async def fill(bootstrap):
    """Upload a topic, and return the bucket's folder."""
    async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
        await admin.create_topic("events", partitions=1, settings=TIERED)
        await producer.send_many("events", [b"%d" % number for number in range(1000)])
        await producer.flush()

        async def released():
            status = await admin.describe_tier()
            [partition] = status.partitions
            # The files are deleted a little after the local log's start has passed them.
            assert (partition.local_start_offset, partition.local_bytes) == (1000, 0)
            return Path(folder_of(status.url))

        return await eventually(released)


@pytest.fixture(scope="module")
def tiered(tmp_path_factory):
    threads = set(threading.enumerate())
    with Cluster(tier=True, broker_settings={"retention_check_ms": "100"}) as cluster:
        folder = asyncio.run(fill(cluster.bootstrap))
        yield Streamctl(tmp_path_factory.mktemp("home"), cluster.bootstrap), folder
    assert not folder.exists()
    assert [each for each in set(threading.enumerate()) - threads if each.name == "bucket"] == []


def answer(streamctl, command, *arguments, expect=0):
    data = streamctl(*command.split(), *arguments, "-o", "json", expect=expect).json
    assert list(faults(data, SHAPES[command])) == []
    return data


def test_status_verify_and_describe_agree_with_the_folder(tiered):
    streamctl, folder = tiered
    size = sum(each.stat().st_size for each in folder.glob("**/*.log"))
    [partition] = answer(streamctl, "tier status")["partitions"]
    assert (partition["state"], partition["uploaded_bytes"], partition["start_offset"]) == ("ok", size, 0)
    assert answer(streamctl, "topic describe", "events")["tier"] == [partition]
    verified = answer(streamctl, "tier verify", "--deep")
    assert (verified["intact"], verified["size_bytes"], verified["unknown_folders"]) == (True, size, [])
    assert b"1 of 1 brokers" in streamctl("tier", "status").out
    assert b"IN BUCKET" in streamctl("topic", "describe", "events").out
    assert streamctl("cluster", "health").out == b"healthy\n"
    assert answer(streamctl, "tier enable", folder.as_uri() + "/") == {
        "url": folder.as_uri(),
        "topics": [],
        "details": [],
    }
    streamctl("partition", "verify", "events")
    streamctl("tier", "status", "absent", expect=3)


@pytest.mark.parametrize(
    ("pattern", "change", "flags", "problem"),
    [
        ("*.log", None, (), "missing"),
        ("*.log", lambda data: data[:-1], (), "damaged"),
        ("*.log", lambda data: data[:200] + bytes([data[200] ^ 1]) + data[201:], ("--deep",), "damaged"),
        ("*.manifest", None, (), "missing"),
        ("*.manifest", lambda data: b"", (), "damaged"),
    ],
)
def test_verify_names_a_bad_object(tiered, pattern, change, flags, problem):
    streamctl, folder = tiered
    path = max(folder.glob(f"**/{pattern}"), key=lambda each: each.stat().st_mtime_ns)
    original = path.read_bytes()
    try:
        path.unlink() if change is None else path.write_bytes(change(original))
        [fault] = answer(streamctl, "tier verify", *flags, expect=10)["faults"]
        assert path.name.encode() in streamctl("tier", "verify", *flags, expect=10).out
    finally:
        path.write_bytes(original)
    assert (fault["name"], fault["topic"], fault["end_offset"]) == (
        str(path.relative_to(folder)),
        "events",
        1000,
    )
    assert fault["problem"].startswith(problem)


@pytest.mark.parametrize("flags", [(), ("--deep",)])
def test_a_repair_says_what_it_has_not_looked_for(tiered, flags):
    streamctl, folder = tiered
    said = streamctl("tier", "repair", *flags).err
    assert ("No object is missing or damaged." if flags else "--deep also finds damaged ones") in said
    path = min(folder.glob("**/*.log"))
    original = path.read_bytes()
    try:
        path.unlink()
        said = streamctl("tier", "repair", "--dry-run", *flags).err
    finally:
        path.write_bytes(original)
    assert "gone: events:0 offsets 0 to" in said and "Nothing was changed." in said
    assert ("were not looked for; --deep finds them" in said) == (not flags)


def test_a_bucket_that_no_broker_can_use_is_unhealthy(tmp_path):
    with Cluster() as cluster:
        streamctl = Streamctl(tmp_path, cluster.bootstrap)
        assert not answer(streamctl, "tier status")["enabled"]
        assert "not enabled" in streamctl("tier", "verify", expect=1).err
        assert "hunter2" not in streamctl("tier", "enable", "s3://me:hunter2@archive", expect=2).err
        streamctl("tier", "enable", (tmp_path / "absent").as_uri(), "--timeout", "1", expect=4)

        async def explained():
            async with Admin(cluster.bootstrap) as admin:
                assert "create or mount it" in (await admin.describe_tier()).brokers[1]

        asyncio.run(eventually(explained))
        assert b"create or mount it" in streamctl("tier", "status", expect=10).out
        assert b"create or mount it" in streamctl("cluster", "health", expect=10).out
