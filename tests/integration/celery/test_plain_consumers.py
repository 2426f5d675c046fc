"""A program that uses kombu without Celery gets its messages as it does on Redis."""

import subprocess
import sys

import pytest
from kombu import Connection, Exchange, Queue, uuid

from streamkeep.testing import Cluster
from streamkeep_celery.cluster import close_clusters
from tests.integration.celery.test_plain_kombu import receive, send
from tests.support.celery_workers import url_of
from tests.support.documents import TIMEOUT_S

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


@pytest.fixture
def url(cluster):
    yield url_of(cluster, uuid()[:8])
    close_clusters()


@pytest.fixture
def connection(url):
    with Connection(url) as connection:
        yield connection


def test_acknowledgements_are_stored_when_a_program_ends_without_closing(url, connection):
    for number in range(5):
        send(connection, number)
    program = (
        f"import kombu, streamkeep_celery; jobs = kombu.Connection({url!r}).SimpleQueue('jobs')\n"
        "for _ in range(2): jobs.get().ack()"
    )
    subprocess.run([sys.executable, "-c", program], check=True, timeout=TIMEOUT_S)
    assert sorted(receive(connection, Queue("jobs"), 3)) == [2, 3, 4]


def test_a_busy_consumer_without_a_prefetch_count_leaves_the_backlog_to_others(url, connection):
    for number in range(20):
        send(connection, number)
    with Connection(url) as other, other.SimpleQueue("jobs") as busy:
        busy.get(timeout=TIMEOUT_S)
        assert len(set(receive(connection, Queue("jobs"), 18))) == 18


def test_a_request_is_not_taken_for_a_task(connection):
    request, body = (
        {"reply_to": "answers", "correlation_id": "1"},
        {"parcel": 1, "eta": "2999-01-01T00:00:00"},
    )
    send(connection, body, "unbound", exchange=Exchange("parcels"), **request)
    send(connection, body, **request)
    assert receive(connection, Queue("jobs")) == [body]
