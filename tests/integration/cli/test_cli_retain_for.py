"""No reader leaves a topic's `retain_for` unnoticed."""

import shlex

import pytest

from streamkeep import blocking, testing
from tests.integration.console.test_health import streamctl, words
from tests.support.console import Visitor, running_console

pytestmark = pytest.mark.process

WARNING = "without waiting for billing (which keeps 7 records beyond retention)"


@pytest.fixture(scope="module")
def cluster():
    with testing.Cluster() as cluster:
        yield cluster


@pytest.fixture
def topic(cluster):
    topic = cluster.topic(partitions=1, settings={"retention_ms": "7d", "retain_for": "billing"})
    with blocking.Admin(cluster.bootstrap) as admin, blocking.Producer(cluster.bootstrap) as producer:
        producer.send_many(topic, [b""] * 9, timestamps_ms=1_600_000_000_000).result()
        admin.alter_group_offsets("billing", {(topic, 0): 2}).values_or_raise()
    return topic


def names(cluster, topic):
    with blocking.Admin(cluster.bootstrap) as admin:
        return admin.describe_topic_settings(topic)["retain_for"].value


@pytest.mark.parametrize("change", ["--set=retain_for=lake", "--set=retain_for=", "--unset=retain_for"])
def test_a_terminal_is_asked_before_a_reader_is_removed(cluster, topic, change, monkeypatch):
    monkeypatch.setattr("click.testing._NamedTextIOWrapper.isatty", lambda _: True)
    for options, succeeds in (([], False), (["--dry-run"], True), (["--yes"], True)):
        assert names(cluster, topic) == "billing"
        result = streamctl(cluster, "topic", "alter", topic, change, *options)
        assert WARNING in result.stderr and (result.exit_code == 0) == succeeds
    assert "billing" not in names(cluster, topic)


def test_apply_warns_once_with_a_command_that_names_all_readers(cluster, topic, tmp_path):
    (file := tmp_path / "topics.toml").write_text(f'[topics.{topic}]\nsettings.retain_for = "lake"')
    said = streamctl(cluster, "topic", "apply", str(file), "--yes").stderr
    assert said.count(WARNING) == 1
    assert "without waiting" not in streamctl(cluster, *shlex.split(said.split("`")[1])[1:]).stderr
    assert names(cluster, topic) == "billing,lake"


def test_the_console_warns_of_a_removed_reader(cluster, topic):
    with running_console(cluster.bootstrap) as running:
        visitor, path = Visitor.by_link(running.console.link.url), f"/topics/{topic}/settings"
        assert WARNING in words(visitor.post(f"{path}/plan", setting="retain_for", value="lake"))


@pytest.mark.parametrize("verb", ["create", "alter"])
def test_a_second_list_does_not_replace_the_first(cluster, verb):
    result = streamctl(cluster, "topic", verb, "t", "--set=retain_for=a", "--set=retain_for=b")
    assert result.exit_code == 2 and "give retain_for once" in result.stderr
