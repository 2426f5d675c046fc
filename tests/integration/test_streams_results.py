"""Results stay whole over several runs and versions of a program, and losses show in the cluster's health."""

import asyncio
import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from streamkeep import Client
from streamkeep.blocking import Producer
from streamkeep.streams import App, NotOwnerError, StateError, tumbling
from streamkeep.streams.runtime.registry import Registry
from streamkeep.testing import Cluster
from tests.integration.test_streams import running, send, until


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


@pytest.fixture
def topic(cluster):
    """Also the name of the test's application."""
    return cluster.topic(partitions=2, settings={"retention_ms": -1})


def count_times(cluster, topic, times, *, finish=False, idle_after="5s", rekey=True, **options):
    """Run once over more records, all in one partition, and return the new results."""
    with Producer(cluster.bootstrap) as producer:
        producer.send_many(topic, [b"%d" % each for each in times], keys=[b"k"] * len(times))
    app, found = App(topic, idle_after=idle_after), []
    stream = app.stream(topic, value=int, time=int)
    windows = (stream.key_by(lambda _: "all") if rekey else stream).window(
        tumbling("10ms"), **{"grace": "0s"} | options
    )
    windows.count(name="tens").for_each(lambda each: found.append((each.start_ms, each.value)))
    app.run(cluster.bootstrap, until="end", finish=finish)
    return found


def change(cluster, app, action):
    async def call():
        async with Client(cluster.bootstrap) as client:
            registry = Registry(client, app)
            await action(registry, await registry.about())

    asyncio.run(call())


def test_a_run_that_does_not_finish_emits_what_is_due_and_leaves_the_rest_open(cluster, topic):
    assert count_times(cluster, topic, [1, 11]) == [(0, 1)]
    assert count_times(cluster, topic, [12, 21], idle_after=None) == []
    assert count_times(cluster, topic, [22], finish=True) == [(10, 2), (20, 2)]


def test_lateness_can_be_added_and_removed_and_reopens_no_window_whose_state_is_gone(cluster, topic):
    assert count_times(cluster, topic, [1, 11]) == [(0, 1)]
    assert count_times(cluster, topic, [2, 31], allowed_lateness="1h") == [(10, 1)]
    assert count_times(cluster, topic, [3, 12, 21], allowed_lateness="1h") == [(10, 2), (20, 1)]
    assert count_times(cluster, topic, [13, 41]) == [(30, 1)]
    assert count_times(cluster, topic, [14, 51], allowed_lateness="1h") == [(40, 1)]


def test_a_step_that_was_reset_corrects_no_earlier_result(cluster):
    topic = cluster.topic(partitions=1, settings={"retention_ms": -1})
    assert count_times(cluster, topic, [41, 51], rekey=False, allowed_lateness="1h") == [(40, 1)]
    change(cluster, topic, lambda registry, about: registry.reset(about, ["tens"]))
    assert count_times(cluster, topic, [42], rekey=False, allowed_lateness="1h") == []


@dataclass(frozen=True)
class Shop:
    name: str
    country: str = "de"


def test_an_application_of_an_earlier_release_keeps_its_keys_and_stops_at_a_split(cluster, topic):
    def as_released(registry, about):
        about.whole_keys = False
        return registry.record(about)

    app, keys = App(topic), [b'{"name":"a"}', b'{"name":"a","country":"de"}']
    shops = app.stream(topic, value=Shop)
    shops.to(f"{topic}-copy")
    shops.key_by(lambda shop: shop, key=Shop).count().to(f"{topic}-out")
    app.run(cluster.bootstrap, until="end", finish=True)
    change(cluster, topic, as_released)
    send(cluster, topic, keys[0].decode())
    app.run(cluster.bootstrap, until="end")
    send(cluster, topic, " ".join(map(bytes.decode, keys)))
    with pytest.raises(StateError, match=r"would keep the equal keys .* apart"):
        app.run(cluster.bootstrap, until="end")
    assert [each.key for each in cluster.records(f"{topic}-out")] == keys[:1]
    change(cluster, topic, lambda registry, about: registry.reset(about, []))
    app.run(cluster.bootstrap, until="end")
    assert (keys[1], b"3") in [(each.key, each.value) for each in cluster.records(f"{topic}-out")]


def test_a_query_refuses_a_key_that_another_process_has(cluster, topic):
    one, two = App(topic), App(topic)
    table, _ = (each.table(topic, key=str, value=str) for each in (one, two))
    with running(cluster, one):
        assert not any(map(table.get, "abcdefgh"))
        with running(cluster, two):
            until(lambda: one.metrics().tasks == 1)
            with pytest.raises(NotOwnerError, match="View"):
                list(map(table.get, "abcdefgh"))


def test_health_has_a_notice_of_dead_letters_over_several_runs(cluster, topic):
    app = App(topic, errors=f"{topic}-failed")
    app.stream(topic, key=str, value=int, time=int).window(tumbling("10ms"), grace="0s").count()
    for values in ([b"50", b"bad"], [b"bad"]):
        with Producer(cluster.bootstrap) as producer:
            producer.send_many(topic, values, keys=[b"k"] * len(values))
        app.run(cluster.bootstrap, until="end", finish=True)
    command = [Path(sys.executable).with_name("streamctl"), "cluster", "health", "-o", "json"]
    health = json.loads(
        subprocess.run([*command, "-b", cluster.bootstrap], capture_output=True, check=False).stdout
    )
    found = [each["problem"].partition(",")[0] for each in health["notices"] if each["name"] == topic]
    assert found == ["2 dead letters"]
