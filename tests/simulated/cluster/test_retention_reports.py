"""Health, `topic describe`, the metrics and the producer tell of a loss to retention before it happens."""

import logging
import shlex

import pytest

from streamctl.cluster import Cluster
from streamctl.reports.health import check_health
from streamctl.reports.problems import Strictness, faults, health_fields
from streamctl.reports.retention.notices import abridged
from streamctl.reports.topics import describe_topic, topic_fields
from streamkeep import Producer
from tests.simulated.cluster.test_usage_metrics import measured
from tests.simulator.transactions.stage import play, staged

HOUR_MS = 3_600_000


def operator(stage):
    return Cluster(stage.client, stage.admin, warn=pytest.fail)


async def write(stage, ages_h, topic="t", **settings):
    """The limits are stated, so they count from the timestamps, and wait only for named readers."""
    stated = {"retention_ms": "7d", "delete_retention_ms": "1d"}
    await stage.admin.create_topic(topic, partitions=1, settings=stated | settings)
    times_ms = [stage.client.clock.now_ms() - each * HOUR_MS for each in ages_h]
    keys = [b"%d" % each for each in range(len(times_ms))]
    async with Producer(stage.client) as producer:
        await (await producer.send_many(topic, [bytes(1_000)] * len(keys), keys=keys, timestamps_ms=times_ms))


async def commit(stage, offsets, topic="t"):
    for group, offset in offsets.items():
        (await stage.admin.alter_group_offsets(group, {(topic, 0): offset})).values_or_raise()


async def notices(stage, kind="retention"):
    found = await check_health(operator(stage))
    assert not faults(found)
    return {each.name: each for each in found if each.kind == kind}


async def obey(stage, notice):
    *_, topic, _, change = shlex.split(notice.command)
    await stage.admin.alter_topic_settings(topic, set=dict([change.split("=", 1)]))


@staged()
async def test_readers_past_half_of_the_retention_are_named_with_the_time_left_the_nearest_first(stage):
    await write(stage, [167, 158, 120, 80, 1])
    await commit(stage, {"a": 2, "b": 1, "early": 3, "done": 5})
    await stage.admin.create_queue("jobs", "t")
    found = await notices(stage)
    assert list(found) == ["jobs", "b", "a"]
    assert "5 unfinished records" in found["jobs"].problem and "in 60 min" in found["jobs"].problem
    assert "4 unread records in topic t, and retention may delete the oldest in 10 h" in found["b"].problem


@staged()
async def test_every_advised_command_keeps_the_listed_names_and_those_of_the_other_commands(stage):
    await write(stage, [100] * 3, retain_for="first")
    await commit(stage, {"first": 1, "it's $odd": 1, "plain": 2})
    for each in (await notices(stage)).values():
        await obey(stage, each)
    assert (await stage.admin.describe_topic_settings("t"))["retain_for"].value == "first,it's $odd,plain"
    assert not await notices(stage)


@pytest.mark.parametrize(
    ("group", "settings", "words"),
    [
        ("a,b", {}, "retention_ms=-1"),
        ("g", {"retain_for": ",".join(map(str, range(32)))}, "retention_ms=-1"),
        ("g", {"cleanup_policy": "compact"}, "may remove tombstones among them at any moment"),
        ("a,b", {"cleanup_policy": "compact"}, "delete_retention_ms=31d"),
        ("g", {"retain_for": "g", "retention_bytes": "12KiB"}, "retention_bytes deletes beyond 12KiB"),
    ],
)
def test_each_kind_of_risk_has_a_command_that_ends_it(group, settings, words):
    async def story(stage):
        await write(stage, [100] * 10, **settings)
        await commit(stage, {group: 1})
        notice = (await notices(stage))[group]
        assert words in notice.problem
        await obey(stage, notice)
        assert not any(each.code == "reader-near-loss" for each in (await notices(stage)).values())

    play(story)


@staged()
async def test_nothing_is_said_of_old_records_that_cannot_be_lost_yet(stage):
    await write(stage, [500, 500], "forever", retention_ms=-1)
    await write(stage, [1, 500], "late")
    await write(stage, [500, 500], "table", cleanup_policy="compact")
    for topic, offset in {"forever": 1, "late": 1, "table": 0}.items():
        await commit(stage, {"g": offset}, topic)
    assert not await notices(stage)


@staged()
async def test_records_in_a_partition_without_a_commit_count_as_unread(stage):
    await stage.admin.alter_topic_settings("in", set={"retention_ms": "7d"})
    await commit(stage, {"stopped": 0}, "in")
    async with Producer(stage.client) as producer:
        time_ms = stage.client.clock.now_ms() - 126 * HOUR_MS
        await producer.send_and_wait("in", b"", partition=1, timestamp_ms=time_ms)
    await anext(aiter(await stage.member()))
    assert list(await notices(stage)) == ["g", "stopped"]
    expected = {"g/in": 0.75, "stopped/in": 0.75}
    assert await measured(stage, "group_retention_used_ratio") == pytest.approx(expected, abs=0.01)


@staged()
async def test_text_names_ten_readers_and_counts_the_rest_and_json_lists_all(stage):
    await write(stage, range(165, 100, -5))
    await commit(stage, {f"g{each}": each for each in range(13)})
    found = list((await notices(stage)).values())
    *named, rest = abridged(found)
    assert [each.name for each in named] == [f"g{each}" for each in range(10)]
    assert not any("g10" in each.problem for each in named) and "g9,g10,g11,g12" in found[-1].command
    assert "3 more readers" in rest.problem
    assert [list(each) for each in health_fields(found, Strictness())["notices"]] == [
        ["kind", "name", "problem", "code"]
    ] * 13


@staged()
async def test_a_backfill_is_neither_near_a_loss_nor_kept_beyond_retention(stage):
    await commit(stage, {"g": 0}, "in")
    async with Producer(stage.client) as producer:
        await producer.send_and_wait("in", b"", timestamp_ms=stage.client.clock.now_ms() - 9_000 * HOUR_MS)
    assert not await notices(stage)
    assert "retained_for" not in topic_fields(await describe_topic(operator(stage), "in"))


@staged()
async def test_readers_that_have_been_overtaken_are_reported_until_they_go_on(stage):
    await write(stage, [1] * 10)
    await commit(stage, {"g": 2, "ahead": 6})
    await stage.admin.create_queue("jobs", "t")
    (await stage.admin.delete_records({("t", 0): 6})).values_or_raise()
    await stage.sleep(30)
    found = await notices(stage)
    assert {name: each.code for name, each in found.items()} == dict.fromkeys(
        ("g", "jobs"), "reader-overtaken"
    )
    assert "lost up to 4 records" in found["g"].problem and "6 records" in found["jobs"].problem
    await commit(stage, {"g": 6})
    assert "g" not in await notices(stage)


@staged()
async def test_describe_and_health_show_who_keeps_how_much_and_names_that_match_nothing(stage):
    await write(stage, [200] * 6 + [1] * 2, retain_for="slow,done,typo,elsewhere")
    await commit(stage, {"slow": 2, "done": 7})
    await commit(stage, {"elsewhere": 0}, "in")
    holders = topic_fields(await describe_topic(operator(stage), "t"))["retained_for"]
    assert [(it["name"], it["unread_records"], it["retained_records"], it["state"]) for it in holders] == [
        ("done", 1, 0, "ok"),
        ("elsewhere", 8, 6, "no offsets"),
        ("slow", 6, 4, "holding"),
        ("typo", 8, 6, "no such group"),
    ]
    assert holders[2]["retained_bytes"] == pytest.approx(4_000, rel=0.1)
    found = await notices(stage)
    assert list(found) == ["elsewhere", "typo", "slow"]
    assert "matches no group" in found["typo"].problem and "keeps 4 records" in found["slow"].problem


@staged(brokers=3)
async def test_a_topic_with_few_replicas_is_named_and_its_readers_are_unknown_without_its_leader(stage):
    assert not await notices(stage, "replication")
    await stage.admin.create_topic("t", partitions=1, replication_factor=1, settings={"retain_for": "g"})
    await commit(stage, {"g": 0})
    assert "topic alter t --replication-factor 3" in (await notices(stage, "replication"))["topics"].problem
    stage.cluster.brokers[await stage.leader("t")].kill()
    await stage.sleep(20)
    (found,) = [each for each in await check_health(operator(stage)) if each.kind == "retention"]
    assert "could not check" in found.problem
    (holder,) = topic_fields(await describe_topic(operator(stage), "t"))["retained_for"]
    assert (holder["state"], holder["retained_records"]) == ("unknown", None)


@staged(brokers=3)
async def test_the_metric_gives_the_used_share_of_the_retention_until_the_group_reads_or_is_named(stage):
    await write(stage, [120, 80, 30, 0], retention_ms="100h")
    await commit(stage, {"a": 0, "b": 1, "c": 2, "d": 4})
    expected = {"a/t": 1, "b/t": 0.8, "c/t": 0.3, "d/t": 0}
    assert await measured(stage, "group_retention_used_ratio") == pytest.approx(expected, abs=0.01)
    await stage.admin.alter_topic_settings("t", set={"retain_for": "a"})
    await commit(stage, {"b": 2, "c": 4})
    await stage.sleep(60)
    expected = {"a/t": 0, "b/t": 0.3, "c/t": 0, "d/t": 0}
    assert await measured(stage, "group_retention_used_ratio") == pytest.approx(expected, abs=0.01)


@pytest.mark.parametrize(
    ("settings", "warnings"),
    [
        ({}, 0),
        ({"retention_ms": "7d"}, 1),
        ({"retention_ms": "7d", "cleanup_policy": "compact,delete"}, 1),
        ({"retention_ms": "30d"}, 0),
        ({"retention_ms": -1}, 0),
        ({"retention_ms": "7d", "retain_for": "g"}, 0),
        ({"retention_ms": "7d", "timestamp_type": "append"}, 0),
        ({"retention_ms": "7d", "cleanup_policy": "compact"}, 0),
    ],
)
def test_a_producer_warns_once_of_records_that_are_beyond_retention(caplog, settings, warnings):
    async def story(stage):
        await stage.admin.create_topic("t", settings=settings)
        async with Producer(stage.client) as producer:
            for age_h in (0, 5, 200, 300):
                await stage.sleep(1)
                time_ms = stage.client.clock.now_ms() - age_h * HOUR_MS
                await producer.send_and_wait("t", b"", key=b"k", timestamp_ms=time_ms)

    with caplog.at_level(logging.WARNING):
        play(story)
    assert sum("topic 't' has accepted" in each for each in caplog.messages) == warnings
