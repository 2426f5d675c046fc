"""What `streamctl mirror` tells an operator before a change, and after an interruption."""

import asyncio
import os
import pty
import signal
import subprocess
from datetime import UTC, datetime
from unittest.mock import patch

import pytest

from streamctl.errors import ExitCode
from streamctl.shapes import SHAPES
from streamkeep import Admin, Producer, errors
from streamkeep.mirror import Endpoint, LinkConfig
from streamkeep.mirror.sources.kafka import converting
from streamkeep.testing import Cluster
from tests.support.cli.conforming import faults
from tests.support.cli.program import TIMEOUT_S, Streamctl
from tests.support.mirrors import caught_up, running
from tests.support.waiting import eventually

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def clusters():
    with Cluster(kafka=True, processes=True) as east, Cluster(processes=True) as west:
        yield east, west


async def link_file(clusters, folder, name, *, from_kafka=False):
    """Create the topic `name`, and return the file and the settings of a link of that name for it."""
    east, west = clusters
    async with Admin(east.bootstrap) as admin:
        await admin.create_topic(name, partitions=1)
    file = folder / "link.toml"
    source = f"kafka://{east.kafka_bootstrap}" if from_kafka else east.bootstrap
    file.write_text(
        f'name = "{name}"\nsource = "{source}"\ndestination = "{west.bootstrap}"\ntopics = ["{name}"]'
    )
    return str(file), LinkConfig.load(file)


def decline(streamctl, *arguments):
    """Run a command on a terminal, answer no, and return what it has said up to its question."""
    ours, theirs = pty.openpty()
    try:
        with streamctl.start(*arguments, stdin=theirs, stderr=subprocess.PIPE) as process:
            os.write(ours, b"n\n")
            said = process.communicate(timeout=TIMEOUT_S)[1].decode()
    finally:
        os.close(ours)
        os.close(theirs)
    assert "[y/N]" in said and process.returncode, said
    return said.partition("[y/N]")[0]


async def test_a_command_shows_its_counts_and_warnings_before_it_asks(clusters, tmp_path):
    (east, west), streamctl = clusters, Streamctl(tmp_path)
    file, config = await link_file(clusters, tmp_path, "asks")
    async with running(config):
        await caught_up(config)
    paused = await asyncio.to_thread(
        streamctl.process, "mirror", "pause", "asks", "asks", "-o", "json", "-b", west.bootstrap
    )
    assert paused.json["topics"] == ["asks"] and not list(faults(paused.json, SHAPES["mirror pause"]))
    said = await asyncio.to_thread(decline, streamctl, "mirror", "failover", "asks", "-b", west.bootstrap)
    assert "warning: the link had stopped copying asks (paused)" in said
    async with (
        Admin(east.bootstrap) as source,
        Admin(west.bootstrap) as admin,
        Producer(east.bootstrap) as producer,
    ):
        assert (await admin.failover("asks")).topics == ["asks"]
        await (await producer.send_many("asks", [b"lost"] * 5))
        await source.delete_records({("asks", 0): 2})
        said = await asyncio.to_thread(decline, streamctl, "mirror", "failback", file)
        assert "3 records to save" in said and "warning: up to 2 records of asks-0 are lost" in said
        await producer.send_and_wait("asks", b"still writable")


def interrupt(streamctl, *arguments, at):
    with streamctl.start(*arguments, stderr=subprocess.PIPE, text=True) as process:
        assert any(at in line for line in process.stderr)
        process.send_signal(signal.SIGINT)
        said = process.stderr.read()
    assert process.returncode == ExitCode.INTERRUPTED
    return said


async def test_an_interrupted_switchover_names_the_outage_and_the_command_that_ends_it(clusters, tmp_path):
    (east, _), streamctl = clusters, Streamctl(tmp_path)
    file, config = await link_file(clusters, tmp_path, "stops")
    async with running(config), Producer(east.bootstrap, transactional_id="slow") as slow:
        await caught_up(config)
        transaction = await slow.begin_transaction()
        await (await transaction.send("stops", b"open"))
        said = await asyncio.to_thread(
            interrupt, streamctl, "mirror", "switchover", file, "--yes", at="waiting up to"
        )
        assert "stops: neither cluster accepts writes" in said and "--cancel" in said
        await asyncio.to_thread(streamctl.process, "mirror", "switchover", file, "--cancel", "--yes")
        await transaction.commit()


async def test_a_link_from_kafka_starts_at_a_time_and_skips_only_the_record_that_stops_it(clusters):
    east, west = clusters
    ends = {"source": Endpoint(f"kafka://{east.kafka_bootstrap}"), "destination": Endpoint(west.bootstrap)}
    config = LinkConfig(name="skips", topics=("skips",), start=datetime(2001, 1, 1, tzinfo=UTC), **ends)
    async with Admin(east.bootstrap) as source, Producer(east.bootstrap) as producer:
        await source.create_topic("skips", partitions=1, settings={"retention_ms": -1})
        await producer.send_and_wait("skips", b"too old", timestamp_ms=1)
        for value in (b"before", b"unfit", b"after"):
            await producer.send_and_wait("skips", value)
    with patch.object(converting, "_problem_of", lambda record: "it is unfit" * (record.value == b"unfit")):
        async with running(config), Admin(west.bootstrap) as admin:

            async def has_stopped():
                assert "offset 2" in (await admin.describe_mirror("skips")).topics[0].stopped[0]

            await eventually(has_stopped)
            with pytest.raises(errors.InvalidRequestError, match="has not stopped at offset 3"):
                await admin.skip_mirror_record("skips", "skips", 0, 3)
            await admin.skip_mirror_record("skips", "skips", 0, 2)
            (topic,) = (await caught_up(config)).topics
    assert (topic.state, topic.skipped_offsets) == ("copying", 2)
    assert [(each.offset, each.value) for each in await asyncio.to_thread(west.records, "skips")] == [
        (1, b"before"),
        (3, b"after"),
    ]


async def test_the_drill_command_compares_with_kafka(clusters, tmp_path):
    file, config = await link_file(clusters, tmp_path, "drilled", from_kafka=True)
    async with running(config):
        await caught_up(config)
        drill = await asyncio.to_thread(Streamctl(tmp_path).process, "mirror", "drill", file, "-o", "json")
    assert (drill.json["findings"], drill.json["compared_partitions"]) == ([], 1)
    assert not list(faults(drill.json, SHAPES["mirror drill"]))


async def test_a_switchover_that_shows_no_plan_lets_no_group_skip_records_unasked(clusters, tmp_path):
    (east, west), streamctl = clusters, Streamctl(tmp_path)
    file, config = await link_file(clusters, tmp_path, "ahead")
    async with running(config), Admin(east.bootstrap) as source, Admin(west.bootstrap) as admin:
        async with Producer(east.bootstrap) as producer:
            await (await producer.send_many("ahead", [b"order"] * 5))
        await source.alter_group_offsets("billing", {("ahead", 0): 1})
        await caught_up(config)
        await admin.alter_group_offsets("billing", {("ahead", 0): 5})
        with pytest.raises(errors.StreamkeepError, match="group reset billing ahead:0 --to-offset 1"):
            await admin.switchover(config)
        words = "mirror", "switchover", file, "--yes"
        with streamctl.start(*words, stderr=subprocess.PIPE, text=True) as process:
            _, said = await asyncio.to_thread(process.communicate, timeout=TIMEOUT_S)
        assert process.returncode and "offsets 1 to 4" in said and "--keep-ahead" in said
        moved = await asyncio.to_thread(streamctl.process, *words, "--keep-ahead", "-o", "json")
    assert moved.json["topics"] == ["ahead"]
