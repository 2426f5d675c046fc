"""`streamctl` and the console show why the jobs of a queue wait, and what a change does to them."""

import re
from html import unescape

import pytest

from streamkeep import blocking, testing
from tests.integration.console.test_health import streamctl, words
from tests.support.console import Visitor, running_console, wait_until

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def cluster():
    with testing.Cluster() as cluster:
        yield cluster


@pytest.fixture(scope="module")
def visitor(cluster):
    with running_console(cluster.bootstrap) as running:
        yield Visitor.by_link(running.console.link.url)


def worker_with_ten_jobs(cluster, name):
    cluster.create_topic(name, partitions=1)
    with blocking.Producer(cluster.bootstrap) as producer:
        producer.send_many(name, [b"job"] * 10)
    return blocking.QueueConsumer(cluster.bootstrap, name, queue=name)


@pytest.mark.parametrize(
    ("name", "state"), [("rate", "limited"), ("handler", "paused"), ("operator", "paused")]
)
def test_the_group_of_a_limited_or_paused_queue_says_so_and_blames_no_worker(cluster, visitor, name, state):
    def is_shown():
        worker.take(1, timeout_ms=100)
        return f"and its queue is {state}" in words(visitor.get(f"/group?name={name}"))

    with worker_with_ten_jobs(cluster, name) as worker, blocking.Admin(cluster.bootstrap) as admin:
        if name == "rate":
            admin.set_queue_rate(name, "1/h")
        elif name == "handler":
            worker.take(1).pause_queue("down", after_ms=600_000)
        else:
            admin.pause_queue(name)
        wait_until(is_shown)
        assert state in words(visitor.get(f"/groups?q={name}"))
        explained = streamctl(cluster, "group", "explain", name).stdout
        assert state in explained and "idle" not in explained


def test_the_dialogs_count_the_jobs_that_they_drop(cluster, visitor):
    def counts_on(page):
        addresses = re.findall(r'hx-get="([^"]*/losses[^"]*)"', visitor.get(page).text)
        (address,) = [each for each in addresses if "redrive" not in each]
        return unescape(visitor.get(unescape(address)).text)

    with worker_with_ten_jobs(cluster, "mail") as worker:
        for _ in range(3):
            worker.take(1).reject("bad")
    wait_until(lambda: "drops up to 7 unfinished jobs and 3 dead letters" in counts_on("/group?name=mail"))
    assert "drops up to 7 unfinished jobs of queue 'mail'" in counts_on("/topics/mail/settings")
    assert "drops 3 dead letters" in counts_on("/topics/mail.dead/settings")
    assert "2 dead letters" in counts_on("/queue?name=mail&letter=1")
