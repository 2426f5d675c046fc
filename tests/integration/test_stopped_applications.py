"""Health warns of a Streams application that has stopped while its input waits, unless its run had an end."""

import json

import pytest
from click.testing import CliRunner

from streamctl.main import cli
from streamctl.reports import stopped_applications
from streamkeep import CommittedOffset
from streamkeep.blocking import Admin, Producer
from streamkeep.streams import App
from streamkeep_proto.v1.groups_pb2 import GroupListing
from tests.integration.test_streams import running, until
from tests.integration.test_streams_results import cluster, topic

__all__ = ["cluster", "topic"]


@pytest.fixture
def warned(cluster, topic, monkeypatch):
    monkeypatch.setattr(stopped_applications, "STOPPED_MS", 0)

    def warned():
        result = CliRunner().invoke(cli, ["cluster", "health", "-o", "json", "-b", cluster.bootstrap])
        found = [each for each in json.loads(result.stdout)["warnings"] if each["name"] == topic]
        assert result.exit_code == 10 or not found
        return [each["code"] for each in found]

    return warned


def copying(topic, function=bytes):
    app = App(topic)
    app.stream(topic, value=bytes).map(function).to(f"{topic}-out", value=bytes)
    return app


def send(cluster, topic):
    with Producer(cluster.bootstrap) as producer:
        producer.send(topic, b"x")


def test_only_a_service_with_unread_input_is_missed(cluster, topic, warned):
    send(cluster, topic)
    copying(topic).run(cluster.bootstrap, until="end")
    with running(cluster, copying(topic)), Admin(cluster.bootstrap) as admin:  # It finds nothing to do.
        until(lambda: "is_bounded" not in str(admin.list_group_offsets([topic]).succeeded))
        assert warned() == []
    assert warned() == []
    send(cluster, topic)
    assert warned() == ["application-stopped"]
    copying(topic).run(cluster.bootstrap, until="end")
    send(cluster, topic)
    assert warned() == []


def test_an_application_that_fails_at_its_first_record_is_missed(cluster, topic, warned):
    send(cluster, topic)
    with pytest.raises(Exception, match="division"):
        copying(topic, lambda _: 1 / 0).run(cluster.bootstrap)
    assert warned() == ["application-stopped"]


@pytest.mark.parametrize(
    ("group", "is_stopped"),
    [
        (GroupListing(empty_since_ms=40_000), True),
        (GroupListing(empty_since_ms=41_000), False),
        (GroupListing(), True),
        (GroupListing(members=1), False),
    ],
)
def test_a_restart_gets_a_minute(group, is_stopped):
    assert stopped_applications.is_stopped_service(group, [CommittedOffset(1, "{}")], 100_000) == is_stopped
