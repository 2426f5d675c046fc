"""A count in the console or in `streamctl` means what it says, and is the same wherever it appears."""

import html
import json
import re
from urllib.parse import parse_qsl, urlsplit

import pytest

from streamkeep import blocking, testing
from tests.integration.console.test_health import streamctl, words
from tests.support.console import Reply, Visitor, running_console, wait_until

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def cluster():
    with testing.Cluster(processes=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def running(cluster):
    with running_console(cluster.bootstrap) as running:
        yield running


@pytest.fixture(scope="module")
def visitor(running):
    return Visitor.by_link(running.console.link.url)


def fill(cluster, topic, count):
    cluster.create_topic(topic, partitions=1)
    with blocking.Producer(cluster.bootstrap) as producer:
        producer.send_many(topic, [b"match"] * count).result()


def lags(cluster, running, group):
    """Return a group's lag in the console's list, and in `streamctl`, which its page shares."""
    running.sample()
    described = json.loads(streamctl(cluster, "group", "describe", group, "-o", "json").stdout)
    return running.console.sampler.snapshot.groups[group].lag, described["lag"]


def test_each_page_of_a_search_counts_from_the_start_of_the_search(cluster, visitor):
    fill(cluster, "many", 143)
    form, said = {"value": "match"}, []
    while form:
        last = json.loads(visitor.post("/search", topic="many", **form).text.splitlines()[-1])["html"]
        said.append(words(Reply(200, None, last)))
        link = re.search(r'rel="next" href="(.*?)"', last)
        form = link and dict(parse_qsl(urlsplit(html.unescape(link[1])).query))
    assert "the newest 50 matches" in said[0]
    assert said[1].startswith("Showing matches 51 to 100, newest first; more follow.")
    assert said[2].startswith("Search complete: 143 found. Showing matches 101 to 143, newest first.")


def test_a_reset_and_the_group_agree_on_an_upper_bound_where_offsets_include_markers(
    cluster, running, visitor
):
    cluster.create_topic("paid", partitions=1)
    with blocking.Producer(cluster.bootstrap, transactional_id="payer") as producer:
        for _ in range(3):
            with producer.transaction() as transaction:
                transaction.send("paid", b"x")
    with blocking.Admin(cluster.bootstrap) as admin:
        admin.alter_group_offsets("payments", {("paid", 0): 0}).values_or_raise()
    wait_until(lambda: lags(cluster, running, "payments") == (5, 5))
    assert "have up to 5 records to read" in words(
        visitor.post("/group/plan", name="payments", position="start")
    )
    assert "is up to 5 records behind" in words(visitor.get("/group?name=payments"))
    assert "Up to 5 records" in streamctl(cluster, "group", "explain", "payments").output


def test_the_lag_of_a_queue_is_its_unfinished_jobs(cluster, running, visitor):
    fill(cluster, "jobs", 21)
    with blocking.QueueConsumer(cluster.bootstrap, "jobs", queue="jobs") as worker:
        worker.take(1).retry(after_ms=3_600_000)
        for _ in range(20):
            worker.take(1).ack()
    wait_until(lambda: lags(cluster, running, "jobs") == (1, 1))
    assert "Group jobs is 1 job behind" in words(visitor.get("/group?name=jobs"))
    assert "have 1 job to read" in words(visitor.post("/group/plan", name="jobs", shift="0"))


def test_an_internal_topic_counts_everywhere_once_the_group_has_committed_there(cluster, running):
    fill(cluster, "__meeting", 5)
    with blocking.Consumer(cluster.bootstrap, group="workers", start="earliest") as member:
        member.subscribe(["__meeting"])
        next(iter(member))
        assert lags(cluster, running, "workers") == (0, 0)
        member.commit({("__meeting", 0): 2})
        assert lags(cluster, running, "workers") == (3, 3)


def test_a_discard_and_a_redrive_announce_only_the_letters_that_they_take(cluster, visitor):
    fill(cluster, "mail", 9)
    with blocking.QueueConsumer(cluster.bootstrap, "mail", queue="mail") as worker:
        for _ in range(9):
            worker.take(1).reject("bad")
    with blocking.Admin(cluster.bootstrap) as admin:
        wait_until(lambda: admin.describe_queue("mail").dead == 9)
        assert "redrives 9 dead letters" in visitor.get("/queue/losses?name=mail&redrive=1").text
        assert admin.redrive_queue("mail", until=3) == 3
        assert " 3 dead letters" in visitor.get("/queue/losses?name=mail&until=6").text
        assert admin.redrive_queue("mail", until=6) == 3
