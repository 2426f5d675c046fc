"""`streamctl group explain` names the cause in situations that are staged on a real cluster."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterator

import pytest
from click.testing import CliRunner

from streamctl.main import cli
from streamctl.reports import group_diagnosis, group_health
from streamkeep.blocking import Admin, Consumer, Producer
from streamkeep.testing import Cluster


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(brokers=3) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """What takes a while in life is told at once."""
    monkeypatch.setattr(group_diagnosis, "BUSY_S", 0.05)
    monkeypatch.setattr(group_diagnosis, "WAIT_S", 0.05)


def explain(cluster: Cluster) -> dict[str, str]:
    """What is told, by kind."""
    result = CliRunner().invoke(cli, ["group", "explain", "g", "-o", "json", "-b", cluster.bootstrap])
    assert result.exit_code == 0, result.stderr
    return {
        each["kind"]: f"{each['name']}: {each['problem']}" for each in json.loads(result.stdout)["causes"]
    }


def until(cluster: Cluster, condition: Callable[[dict[str, str]], bool]) -> dict[str, str]:
    never = threading.Event()
    for _ in range(400):
        found = explain(cluster)
        if condition(found):
            return found
        never.wait(0.05)
    raise AssertionError(f"it is not told: {found}")


def filled(cluster: Cluster, **options: int) -> str:
    topic = cluster.topic(**options)
    with Producer(cluster.bootstrap) as producer:
        for partition in range(options.get("partitions", 1)):
            producer.send_many(topic, [b"x"] * 100, partition=partition)
    return topic


def test_nobody_reads(cluster: Cluster) -> None:
    topic = filled(cluster)
    with Consumer(cluster.bootstrap, group="g", client_id="shop") as consumer:
        consumer.subscribe(topic)
        next(consumer)
    assert "the group has no members; shop left" in explain(cluster)["members"]


def test_a_program_has_stopped_processing(cluster: Cluster) -> None:
    topic = filled(cluster)
    with Consumer(cluster.bootstrap, group="g", client_id="shop") as consumer:
        consumer.subscribe(topic)
        next(consumer)
        found = until(cluster, lambda found: "processing" in found)
        assert found["processing"].startswith("shop/") and "busy with the same records" in found["processing"]


def test_no_partition_is_left_for_a_member(cluster: Cluster) -> None:
    topic = filled(cluster)
    with (
        Consumer(cluster.bootstrap, group="g") as first,
        Consumer(cluster.bootstrap, group="g") as second,
    ):
        first.subscribe(topic)
        second.subscribe(topic)
        found = until(cluster, lambda found: "partitions" in found)
        assert "no partition to read: 1 partition for 2 members" in found["partitions"]


def test_a_partition_has_no_leader(cluster: Cluster) -> None:
    topic = filled(cluster, replication_factor=1)
    with Consumer(cluster.bootstrap, group="g") as consumer:
        consumer.subscribe(topic)
        next(consumer)
        consumer.commit()
        cluster.kill_leader(topic)
        found = until(cluster, lambda found: "leader" in found)
        assert found["leader"].startswith(f"{topic}:0: has no leader")


def test_a_rebalance_waits_for_a_member(cluster: Cluster) -> None:
    topic = filled(cluster, partitions=2)
    with (
        Consumer(cluster.bootstrap, group="g", client_id="slow") as first,
        Consumer(cluster.bootstrap, group="g", client_id="next") as second,
    ):
        first.subscribe(topic, on_revoked=lambda _: None)
        next(first)
        second.subscribe(topic)
        found = until(cluster, lambda found: "rebalance" in found)
        assert found["rebalance"].startswith("slow/") and "next/" in found["rebalance"]


def test_retention_has_overtaken_the_group(cluster: Cluster) -> None:
    topic = filled(cluster)
    with Admin(cluster.bootstrap) as admin:
        admin.alter_group_offsets("g", {(topic, 0): 10}).values_or_raise()
        admin.delete_records({(topic, 0): 60}).values_or_raise()
    assert f"{topic}:0: 50 records from offset 10 had been deleted" in explain(cluster)["retention"]


def test_health_names_a_group_that_falls_behind(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(group_health, "BEHIND_MS", 50)
    topic = filled(cluster)
    done = threading.Event()

    def write() -> None:
        with Producer(cluster.bootstrap) as producer:
            while not done.wait(0.01):
                producer.send(topic, b"more")

    writing = threading.Thread(target=write)
    with Consumer(cluster.bootstrap, group="g") as consumer:
        consumer.subscribe(topic)
        next(consumer)
        consumer.commit()
        writing.start()
        try:
            health = ["cluster", "health", "-o", "json", "-b", cluster.bootstrap]
            result = CliRunner().invoke(cli, health)
        finally:
            done.set()
            writing.join()
    (problem,) = json.loads(result.stdout)["problems"]
    assert (result.exit_code, problem["kind"], problem["name"]) == (10, "group", "g")
