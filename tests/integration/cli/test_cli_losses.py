"""No command and no form deletes or strands stored records through a setting without asking."""

from datetime import UTC, datetime

import pytest

from streamkeep import blocking, testing
from tests.integration.console.test_health import streamctl, words
from tests.support.console import Visitor, running_console, shown_in

pytestmark = pytest.mark.process

COMPACTED = {"cleanup_policy": "compact"}


@pytest.fixture(scope="module")
def cluster():
    with testing.Cluster() as cluster:
        yield cluster


def filled(cluster, settings, *, days_old=2):
    topic = cluster.topic(partitions=1, settings=settings)
    written_ms = round((datetime.now(UTC).timestamp() - days_old * 86_400) * 1_000)
    with blocking.Producer(cluster.bootstrap) as producer:
        producer.send_many(topic, [b"value"] * 9, keys=[b"key"] * 9, timestamps_ms=written_ms).result()
    return topic


def state(cluster, topic):
    with blocking.Admin(cluster.bootstrap) as admin:
        found = admin.describe_topic(topic)
    return list(found.settings), len(found.partitions)


@pytest.mark.parametrize(
    ("settings", "days_old", "change", "said"),
    [
        ({}, 2, "--set=retention_ms=6m", "has up to 9 records older than 6 min"),
        ({}, 0, "--set=retention_ms=6m", "now or within hours"),
        ({}, 8, "--set=retention_ms=7d", "without waiting for readers"),
        ({}, 400, "--set=retention_ms=365d", "without waiting for readers"),
        ({"retention_ms": "-1"}, 0, "--unset=retention_ms", "from no limit to 7d"),
        ({"retention_ms": "30d"}, 8, "--unset=retention_ms", "from 30d to 7d"),
        ({}, 0, "--set=retention_bytes=1", "beyond that size"),
        ({}, 0, "--set=cleanup_policy=compact", "all but the latest record"),
        (COMPACTED, 0, "--unset=cleanup_policy", "by age and size"),
        (COMPACTED, 2, "--set=delete_retention_ms=1d", "tombstones"),
        (COMPACTED | {"min_compaction_lag_ms": "7d"}, 2, "--unset=min_compaction_lag_ms", "replaced records"),
        (COMPACTED, 0, "--partitions=2", "leave their old records behind"),
    ],
)
def test_a_script_needs_yes_for_a_change_that_loses_records(cluster, settings, days_old, change, said):
    topic = filled(cluster, settings, days_old=days_old)
    before = state(cluster, topic)
    refused = streamctl(cluster, "topic", "alter", topic, change)
    assert refused.exit_code == 2 and said in refused.stderr and "--yes" in refused.stderr
    previewed = streamctl(cluster, "topic", "alter", topic, change, "--dry-run")
    assert previewed.exit_code == 0 and said in previewed.stderr
    assert state(cluster, topic) == before
    assert streamctl(cluster, "topic", "alter", topic, change, "--yes").exit_code == 0
    assert state(cluster, topic) != before


@pytest.mark.parametrize(
    ("settings", "change"),
    [
        ({}, "--set=retention_ms=30d"),
        ({}, "--set=retention_ms=3d"),
        ({}, "--set=retention_ms=-1"),
        ({}, "--set=retention_bytes=1GiB"),
        ({}, "--partitions=2"),
        ({"retention_ms": "3d"}, "--unset=retention_ms"),
        (COMPACTED, "--set=retention_ms=1m"),
    ],
)
def test_a_change_that_loses_nothing_needs_no_answer(cluster, settings, change):
    assert streamctl(cluster, "topic", "alter", filled(cluster, settings), change).exit_code == 0


def test_an_empty_topic_has_nothing_to_lose(cluster):
    changes = "--set=cleanup_policy=compact,delete", "--set=retention_ms=1m", "--partitions=2"
    assert streamctl(cluster, "topic", "alter", cluster.topic(partitions=1), *changes).exit_code == 0


def test_add_partitions_asks_for_a_table(cluster):
    command = "topic", "add-partitions", filled(cluster, COMPACTED), "2"
    assert "--yes" in streamctl(cluster, *command).stderr and state(cluster, command[2])[1] == 1
    assert streamctl(cluster, *command, "--yes").exit_code == 0 and state(cluster, command[2])[1] == 2


@pytest.mark.parametrize("line", ["partitions = 2", 'settings.cleanup_policy = "delete"'])
def test_apply_changes_no_topic_until_its_losses_are_confirmed(cluster, tmp_path, line):
    harmless, table = cluster.topic(partitions=1), filled(cluster, COMPACTED)
    (file := tmp_path / "t.toml").write_text(f"[topics.{harmless}]\npartitions = 2\n[topics.{table}]\n{line}")
    before = state(cluster, harmless), state(cluster, table)
    assert "--yes" in streamctl(cluster, "topic", "apply", str(file)).stderr
    assert (state(cluster, harmless), state(cluster, table)) == before
    for options in (["--yes"], []):
        assert streamctl(cluster, "topic", "apply", str(file), *options).exit_code == 0
        assert state(cluster, table) != before[1]


def test_a_longer_default_asks_only_if_it_ends_the_waiting_of_older_records():
    with testing.Cluster() as cluster:
        topic = filled(cluster, {}, days_old=20)
        filled(cluster, {"retention_ms": "-1"}, days_old=40)
        refused = streamctl(cluster, "cluster", "defaults", "--set=retention_ms=14d")
        assert refused.exit_code == 2 and f"Topic '{topic}' has up to 9 records" in refused.stderr
        assert streamctl(cluster, "cluster", "defaults", "--set=retention_ms=30d").exit_code == 0


@pytest.mark.parametrize(
    ("tab", "fields"),
    [("settings", {"setting": "cleanup_policy", "value": "delete"}), ("partitions", {"partitions": "2"})],
)
def test_the_console_changes_nothing_until_the_loss_is_confirmed(cluster, tab, fields):
    topic = filled(cluster, COMPACTED)
    before, path = state(cluster, topic), f"/topics/{topic}/{tab}"
    with running_console(cluster.bootstrap) as running:
        visitor = Visitor.by_link(running.console.link.url)
        plan = visitor.post(f"{path}/plan", **fields)
        assert "Confirm the change" in words(plan)
        fields = fields | shown_in(plan)
        assert "Nothing was changed" in words(visitor.post(path, **fields))
        assert state(cluster, topic) == before
        visitor.post(path, confirmed="yes", **fields)
    assert state(cluster, topic) != before
