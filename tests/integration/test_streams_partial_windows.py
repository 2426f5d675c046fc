"""A step that starts empty never replaces the result of a closed window with a part of it."""

import json

from streamkeep.blocking import Producer
from streamkeep.streams import App, total, tumbling
from tests.integration.test_streams_results import change, cluster, topic

__all__ = ["cluster", "topic"]


def run(cluster, topic, *times, has_rollup=False):
    """Send records of one key, so that any other partition stays empty, and run to their end."""
    app = App(topic)
    tens = app.stream(topic, key=str).window(tumbling("10ms")).count(name="tens")
    tens.to_rows(f"{topic}-out", key="shop")
    if has_rollup:
        tens.window(tumbling("100ms")).agg(count=total(lambda it: it.value)).to_rows(
            f"{topic}-all", key="shop"
        )
    with Producer(cluster.bootstrap) as producer:
        producer.send_many(topic, [b"x"] * len(times), keys=[b"k"] * len(times), timestamps_ms=times)
    return app.run(cluster.bootstrap, until="end")


def counts(cluster, output):
    rows = {it.key: json.loads(it.value)["count"] for it in cluster.records(output)}
    return [rows[key] for key in sorted(rows)]


def test_a_step_that_was_reset_keeps_the_records_of_published_windows_as_late(cluster, topic):
    run(cluster, topic, 1, 2, 11, 12)
    change(cluster, topic, lambda registry, about: registry.reset(about, ["tens"]))
    run(cluster, topic, 13, 3, 21)
    run(cluster, topic, 4, 22)
    assert counts(cluster, f"{topic}-out") == [2, 2, 2]
    late = [(int(dict(it.headers)["error.time"]), it.value) for it in cluster.records(f"{topic}.too-late")]
    assert late == [(13, b"x"), (3, b"x"), (4, b"x")]


def test_a_closed_window_that_a_reset_has_rebuilt_for_a_rollup_publishes_its_corrections(cluster):
    topic = cluster.topic(partitions=1, settings={"retention_ms": -1})
    run(cluster, topic, 105, 125, 145, has_rollup=True)
    change(cluster, topic, lambda registry, about: registry.reset(about, (), since_ms=140))
    assert run(cluster, topic, 106, has_rollup=True).late == 0
    assert (counts(cluster, f"{topic}-out"), counts(cluster, f"{topic}-all")) == ([2, 1, 1], [4])
