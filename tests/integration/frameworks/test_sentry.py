"""Sentry's own SDK gets one event for each dead letter, with the context of that job alone."""

import json
import subprocess
import sys
import uuid
from pathlib import Path

import pytest

from streamkeep.blocking import Producer
from streamkeep.testing import Cluster
from tests.support.documents import TIMEOUT_S

pytestmark = pytest.mark.process

JOBS = ("recovering", "failing", "rejected")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


def events_of(cluster, home, mode, jobs):
    """Run the jobs, and return the events by their exceptions' messages."""
    cluster.create_topic(topic := uuid.uuid4().hex, partitions=1)
    with Producer(cluster.bootstrap) as producer:
        producer.send_many(topic, [each.encode() for each in jobs]).result()
    command = [sys.executable, Path(__file__).with_name("sentry_worker.py"), cluster.bootstrap, topic, mode]
    done = subprocess.run(command, cwd=home, timeout=TIMEOUT_S, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and "failed on a" not in done.stderr, done.stderr
    events = [json.loads(each) for each in (home / "events").read_text().splitlines()]
    assert {each["transaction"] for each in events} == {topic}
    found = {each["exception"]["values"][-1]["value"].splitlines()[0]: each for each in events}
    assert len(found) == len(events)
    return found


@pytest.mark.parametrize("mode", ["coroutines", "threads", "processes"])
def test_a_dead_letter_is_one_event_with_only_its_own_context(cluster, tmp_path, mode):
    events = events_of(cluster, tmp_path, mode, JOBS)
    assert events.keys() == {"failing", "rejected"}
    assert len({each["contexts"]["trace"]["trace_id"] for each in events.values()}) == 2
    for name, event in events.items():
        assert event["tags"].keys() & JOBS == {name}
        assert [each["message"] for each in event["breadcrumbs"]["values"]] == [name]
        assert event["exception"]["values"][-1]["stacktrace"]["frames"][-1]["function"] == "handle"


def test_the_worker_reports_what_its_child_cannot(cluster, tmp_path):
    events = events_of(cluster, tmp_path, "processes without Sentry", ["failing", "crashing"])
    assert events.keys() == {"failing", "the process that ran the handler exited with code 1"}
