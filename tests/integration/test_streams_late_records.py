"""A record that is too late is kept, fails the cluster's health, and never stops its application."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from streamkeep import Acl, Password
from streamkeep.blocking import Admin, Producer
from streamkeep.streams import App, TopologyError, tumbling
from streamkeep.testing import Cluster
from tests.integration.test_streams import running, until
from tests.integration.test_streams_results import change, cluster, topic

__all__ = ["cluster", "topic"]

DAY_MS = 86_400_000


def send(cluster, topic, *times, **login):
    with Producer(cluster.bootstrap, **login) as producer:
        producer.send_many(topic, [b"%d" % each for each in times], keys=[b"k"] * len(times))


def windows(topic, **options):
    app = App(topic)
    stream = app.stream(topic, key=str, value=int, time=int).key_by(lambda _: "all")
    return app, stream.window(tumbling("10ms"), **options).count()


def too_late(cluster, topic):
    return [int(each.value) for each in cluster.records(f"{topic}.too-late")]


def health(cluster, name):
    command = [Path(sys.executable).with_name("streamctl"), "cluster", "health", "-o", "json"]
    done = subprocess.run([*command, "-b", cluster.bootstrap], capture_output=True, check=False)
    return done.returncode, [each for each in json.loads(done.stdout)["problems"] if each["name"] == name]


def test_health_fails_until_the_late_records_are_deleted_and_the_application_goes_on(cluster, topic):
    app, results = windows(topic)
    results.to_rows(f"{topic}-out", key="shop")
    send(cluster, topic, 2 * DAY_MS, 1)
    with running(cluster, app), Admin(cluster.bootstrap) as admin:
        until(lambda: app.metrics().late and too_late(cluster, topic) == [1])
        code, (problem,) = health(cluster, topic)
        assert (code, problem["code"]) == (10, "application-late-records")
        assert f"streamctl topic delete {topic}.too-late" in problem["problem"]
        admin.delete_topic(f"{topic}.too-late")
        assert health(cluster, topic) == (0, [])
        send(cluster, topic, 2)
        until(lambda: any(each.name == f"{topic}.too-late" for each in admin.list_topics()))
        until(lambda: too_late(cluster, topic) == [2])


def test_a_bounded_run_must_say_whether_to_finish_and_the_next_keeps_what_that_made_late(cluster, topic):
    app, results = windows(topic, grace="0s")
    results.to(f"{topic}-out")
    send(cluster, topic, 1)
    with pytest.raises(TopologyError, match="--no-finish"):
        app.run(cluster.bootstrap, until="end")
    for times in ([2], [3, 4, 10]):
        send(cluster, topic, *times)
        app.run(cluster.bootstrap, until="end", finish=True)
    counts = [json.loads(each.value)["value"] for each in cluster.records(f"{topic}-out")]
    assert (counts, too_late(cluster, topic)) == ([2, 1], [3, 4])


def test_a_reset_to_a_time_rebuilds_a_window_that_was_published_early_and_keeps_older_records(cluster, topic):
    app = App(topic)
    app.stream(topic, key=str).window(tumbling("10ms")).count().to_rows(f"{topic}-out", key="shop")

    def run(*times):
        with Producer(cluster.bootstrap) as producer:
            producer.send_many(topic, [b"x"] * len(times), keys=[b"k"] * len(times), timestamps_ms=times)
        return app.run(cluster.bootstrap, until="end")

    with Producer(cluster.bootstrap) as producer:  # A window stays open until every partition has passed it.
        for partition in range(2):
            producer.send(topic, b"x", key=b"other", timestamp_ms=10, partition=partition)
    run(1, 2, 11, 12)
    change(cluster, topic, lambda registry, about: registry.reset(about, (), since_ms=12))
    assert run(13, 3).late == 1
    rows = {each.key: json.loads(each.value)["count"] for each in cluster.records(f"{topic}-out")}
    assert {b".010" in key: count for key, count in rows.items() if b"other" not in key} == {
        False: 2,
        True: 3,
    }


@pytest.mark.parametrize("denied", [None, "create", "write"])
def test_no_access_rule_makes_a_late_record_stop_the_application(denied, caplog):
    with Cluster(secure=True) as cluster, Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        tls, password = type(cluster.tls)(ca_file=cluster.tls.ca_file), Password("app", "a long password")
        cluster.create_topic("sales", partitions=1)
        admin.create_user("app", "a long password")
        kinds = ("topic", "group", "transactional-id")
        admin.add_acls([Acl("User:app", "all", kind, "sales", prefix=True) for kind in kinds])
        if denied:
            admin.add_acls([Acl("User:app", denied, "topic", "sales.too-late", deny=True)])
        send(cluster, "sales", 2 * DAY_MS, 1, tls=cluster.tls)
        app, results = windows("sales")
        results.to_rows("sales-out", key="shop")
        metrics = app.run(cluster.bootstrap, until="end", tls=tls, credentials=password)
        assert (metrics.late, len(cluster.records("sales-out"))) == (1, 1)
        (offsets,) = admin.list_group_offsets(["sales"]).succeeded.values()
        is_lost = any('"late"' in each.metadata for each in offsets.values())
        assert is_lost == ("are lost" in caplog.text) == bool(denied)
        assert denied or too_late(cluster, "sales") == [1]
