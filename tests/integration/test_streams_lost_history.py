"""A new fold says once that its input no longer has all of its history."""

from operator import add

import pytest

from streamkeep.blocking import Admin, Producer
from streamkeep.streams import App
from streamkeep.testing import Cluster

WARNING = "has lost its oldest records"


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as running:
        yield running


def movements(cluster, *, deleted):
    topic = cluster.topic(partitions=2)
    with Producer(cluster.bootstrap) as producer, Admin(cluster.bootstrap) as admin:
        for amount in (b"50", b"-20"):
            stored = producer.send_and_wait(topic, amount, key=b"ann")
        admin.delete_records({(topic, stored.partition): deleted})
    return topic


def run(cluster, *topics, through=lambda stream: stream):
    app = App(f"audit-{topics[0]}")
    for topic in topics:
        through(app.stream(topic, key=str, value=int)).fold(int, add)
    app.run(cluster.bootstrap, until="end")


@pytest.mark.parametrize(("deleted", "through"), [(2, lambda it: it), (1, lambda it: it.key_by(str))])
def test_only_the_first_start_warns(cluster, caplog, deleted, through):
    topic = movements(cluster, deleted=deleted)
    for _ in range(2):
        run(cluster, topic, through=through)
    assert caplog.text.count(f"'{topic}' {WARNING}") == 1


def test_a_whole_topic_gets_no_warning_and_an_added_fold_gets_its_own(cluster, caplog):
    whole, trimmed = movements(cluster, deleted=0), movements(cluster, deleted=1)
    run(cluster, whole)
    assert WARNING not in caplog.text
    run(cluster, whole, trimmed)
    assert caplog.text.count(WARNING) == caplog.text.count(f"'{trimmed}' {WARNING}") == 1
