"""Health says whom an unset retention waits for, when that ends, and who has lost records all the same."""

import pytest

from streamctl.reports.retention.notices import holder_fields, notices_of
from streamctl.reports.retention.readers import Leader, Policy, Reader, logs_of
from streamkeep import TopicPartition
from streamkeep_common.unread_ages import find_ages
from streamkeep_proto.v1.broker_pb2 import ListedOffset, LogDir, LogDirReplica
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.settings_pb2 import FROM_DEFAULT, FROM_TOPIC

DAY_MS = 86_400_000
NOW_MS = 1_000 * DAY_MS
ROOMY = LogDir(total_bytes=100, free_bytes=50, min_free_to_wait_bytes=20)


async def reader_of(days, *, kind="group", source=FROM_DEFAULT, directory=ROOMY, dated=None, **replica):
    """Return a reader at offset 2 of ten records, which arrived `days` ago and are `dated` days old."""
    topic, name = TopicInfo(name="t", partitions=[{}]), TopicPartition("t", 0)
    topic.settings.add(name="retention_ms", value=str(7 * DAY_MS), source=source)
    leader = LogDirReplica(high_watermark=10, size_bytes=1_000, **replica)
    if source == FROM_DEFAULT:
        leader.retained_since_ms = NOW_MS - days * DAY_MS
    logs = logs_of(topic, {name: Leader(leader, directory)}, NOW_MS)
    reader = Reader("r", kind, Policy.of(topic), {0: 2}, is_stopped=kind == "group", logs=logs)
    first = ListedOffset(offset=0, timestamp_ms=NOW_MS - (dated or days) * DAY_MS)

    async def look_up(lookups):
        return {it: first if it[1] <= first.timestamp_ms else ListedOffset(offset=-1) for it in lookups}

    reader.begin_searches()
    await find_ages(reader.searches(), look_up, NOW_MS)
    return reader


def said(reader):
    return {each.code: each.problem for each in notices_of([reader])}


async def test_a_reader_within_the_seven_days_needs_no_warning_unless_they_are_stated():
    assert not said(await reader_of(6))
    assert list(said(await reader_of(6, source=FROM_TOPIC))) == ["reader-near-loss"]


@pytest.mark.parametrize(
    ("kind", "command"),
    [("group", "group delete-offsets r t"), ("queue", "queue delete r"), ("share group", "group delete r")],
)
async def test_a_reader_that_holds_records_is_shown_with_the_command_that_releases_them(kind, command):
    reader = await reader_of(8, kind=kind)
    (text,) = said(reader).values()
    assert "keeps 8 records (about 800 B) of topic t for up to 30 days" in text
    assert text.endswith(f"`streamctl {command}`")
    fields = holder_fields(reader)
    assert (fields["retained_records"], fields["release"]) == (8, f"streamctl {command}")


async def test_a_stated_retention_holds_nothing_for_a_reader_that_it_does_not_name():
    assert list(said(await reader_of(8, source=FROM_TOPIC))) == ["reader-near-loss"]


@pytest.mark.parametrize("dated", [None, 400])
async def test_the_end_of_the_waiting_is_announced_and_counts_from_the_arrival(dated):
    assert "may delete the oldest in 7 d" in said(await reader_of(30, dated=dated))["reader-near-loss"]


@pytest.mark.parametrize(
    "directory", [LogDir(total_bytes=100, free_bytes=10, min_free_to_wait_bytes=20), LogDir(total_bytes=100)]
)
async def test_a_leader_that_cannot_wait_brings_the_warning_back(directory):
    assert "disk is filling" in said(await reader_of(6, directory=directory))["reader-near-loss"]


@pytest.mark.parametrize(
    ("replica", "words"),
    [
        ({"log_start_offset": 5}, "has lost up to 3 records of topic t"),
        ({"log_start_offset": 5, "given_up_time_ms": NOW_MS}, "a filling disk has ended the waiting"),
        ({"given_up_time_ms": NOW_MS - 2 * DAY_MS}, "may have lost unread records 2 d ago"),
        ({"tombstones_dropped_end": 3}, "may have missed deletions"),
    ],
)
async def test_a_loss_is_a_warning(replica, words):
    (found,) = notices_of([await reader_of(1, **replica)])
    assert found.code == "reader-overtaken" and found.is_warning and words in found.problem


@pytest.mark.parametrize(
    "replica",
    [
        {"log_start_offset": 2, "tombstones_dropped_end": 2},
        {"log_start_offset": 3, "markers_end": 3},
        {"given_up_time_ms": NOW_MS - 4 * DAY_MS},
    ],
)
async def test_what_was_read_or_only_a_marker_or_long_ago_is_no_loss(replica):
    assert not said(await reader_of(1, **replica))
