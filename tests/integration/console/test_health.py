"""`cluster health` and the console name the same problems, and neither is green by omission."""

import asyncio
import html
import json
import re
import shlex
import time
from datetime import timedelta
from urllib.parse import quote

import pytest
from click.testing import CliRunner

from streamctl.main import cli
from streamctl.reports import group_health, health_kinds, workloads
from streamkeep import blocking, testing
from streamkeep.errors import UnavailableError
from tests.support.console import Visitor, fill_queue, running_console, shown_in, wait_until

pytestmark = pytest.mark.process


@pytest.fixture
def cluster():
    with testing.Cluster() as cluster:
        yield cluster


def streamctl(cluster, *words):
    return CliRunner().invoke(cli, [*words, "-b", cluster.bootstrap])


def health(cluster, *options, part="problems"):
    result = streamctl(cluster, "cluster", "health", "-o", "json", *options)
    found = json.loads(result.stdout)[part]
    return result.exit_code, {(each["kind"], each["name"]): each["problem"] for each in found}


def words(reply):
    return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", reply.text)).split())


def test_failed_workloads_are_listed_but_not_waited_for(cluster, monkeypatch):
    monkeypatch.setattr(workloads, "BLOCKED_MS", 0)
    fill_queue(cluster.bootstrap, "orders", "invoicing", "nothing to pay")
    cluster.create_topic("__mirror.dr", partitions=1)
    assert streamctl(cluster, "connect", "apply", "tests/integration/connect/idle.toml").exit_code == 0
    with (
        blocking.Producer(cluster.bootstrap, transactional_id="slow") as producer,
        producer.transaction() as open_,
    ):
        open_.send("orders", b"{}").result()
        wait_until(lambda: ("queue", "invoicing") in health(cluster, part="notices")[1])
        (exit_code, problems), (_, notices) = health(cluster), health(cluster, part="notices")
        assert (exit_code, health(cluster, "--wait")[0]) == (10, 0)
        assert problems.keys() == {("connector", "idle"), ("mirror", "dr")}
        assert notices.keys() == {("queue", "invoicing"), ("transaction", "orders")}
        with running_console(cluster.bootstrap) as running:
            page = words(Visitor.by_link(running.console.link.url).get("/"))
    assert "2 problems need attention" in page
    for (_, name), problem in (problems | notices).items():
        assert f"{name}: {problem.partition(', open for')[0]}" in page


def test_dead_letters_and_open_transactions_are_listed_and_leave_the_cluster_healthy(cluster, monkeypatch):
    monkeypatch.setattr(workloads, "BLOCKED_MS", 0)
    fill_queue(cluster.bootstrap, "orders", "invoicing", "nothing to pay")
    with (
        blocking.Producer(cluster.bootstrap, transactional_id="slow") as producer,
        producer.transaction() as open_,
    ):
        open_.send("orders", b"{}").result()
        wait_until(lambda: len(health(cluster, part="notices")[1]) == 2)
        result = streamctl(cluster, "cluster", "health")
        with running_console(cluster.bootstrap) as running:
            page = words(Visitor.by_link(running.console.link.url).get("/"))
    assert (result.exit_code, result.stdout) == (0, "healthy\n")
    assert "The cluster is healthy, with 2 notices" in page
    assert all("dead letter" in each and "blocked" in each for each in (result.stderr, page))


def test_a_later_job_does_not_make_its_queue_fall_behind_but_a_backlog_does(cluster):
    def are_behind():
        lags = running.call(group_health._lags(running.console.cluster))
        running.sample()
        return lags["sending"].is_behind, running.console.sampler.snapshot.groups["sending"].is_overdue

    cluster.create_topic("mails", partitions=1)
    with (
        blocking.Admin(cluster.bootstrap) as admin,
        blocking.Producer(cluster.bootstrap) as producer,
        blocking.QueueConsumer(cluster.bootstrap, "mails", queue="sending") as worker,
        running_console(cluster.bootstrap) as running,
    ):
        old_ms = running.console.cluster.client.clock.now_ms() - 2 * group_health.BEHIND_MS
        producer.send_and_wait("mails", b"later", timestamp_ms=old_ms, due=timedelta(days=1))
        producer.send_and_wait("mails", b"now", timestamp_ms=old_ms)
        worker.take(1).ack()
        wait_until(lambda: admin.describe_queue("sending").next_due_ms)
        assert are_behind() == (False, False)
        admin.pause_queue("sending")
        producer.send_and_wait("mails", b"unread", timestamp_ms=old_ms)
        wait_until(lambda: are_behind() == (True, True))


@pytest.mark.parametrize("failure", [UnavailableError("gone"), TimeoutError()])
def test_a_check_that_fails_is_a_problem(cluster, monkeypatch, failure):
    async def fail(_cluster):
        await asyncio.sleep(0)
        raise failure

    monkeypatch.setattr(workloads, "readable_queues", fail)
    exit_code, problems = health(cluster)
    assert exit_code == 10 and problems["queue", "*"].startswith("cannot be checked")


def test_an_uneven_cluster_is_healthy_in_every_form_that_scripts_read(cluster, monkeypatch):
    uneven = health_kinds.UNEVEN_BROKERS.of("replicas", busiest=1, most="9 replicas", idlest=2, fewest=0)
    monkeypatch.setattr("streamctl.reports.health.imbalances", lambda *_: [uneven])
    for options in ((), ("--wait",)):
        result = streamctl(cluster, "cluster", "health", *options)
        assert (result.exit_code, result.stdout) == (0, "healthy\n") and "uneven" in result.stderr
    found = json.loads(streamctl(cluster, "cluster", "health", "-o", "json").stdout)
    assert (found["healthy"], found["problems"], found["notices"][0]["kind"]) == (True, [], "balance")


def test_a_group_that_has_never_committed_is_behind_by_its_oldest_record(cluster):
    cluster.create_topic("old", partitions=1)
    with blocking.Producer(cluster.bootstrap) as producer:
        producer.send_many(
            "old", [b"x"] * 10, timestamps_ms=[(time.time_ns() // 10**6) - 3_600_000] * 10
        ).result()
    with blocking.Consumer(cluster.bootstrap, group="new") as consumer:
        consumer.subscribe("old")
        next(consumer)
        sentence = "10 records behind, and has never committed an offset"
        assert health(cluster, part="notices") == (0, {("group", "new"): sentence})
        with running_console(cluster.bootstrap) as running:
            visitor = Visitor.by_link(running.console.link.url)
            assert "healthy, with 1 notice" in words(visitor.get("/"))
            assert "stuck" in words(visitor.get("/groups"))
            assert sentence in words(visitor.get("/")) and sentence in words(visitor.get("/group?name=new"))


@pytest.mark.parametrize(
    ("form", "left"),
    [
        ({"position": "end"}, 0),
        ({"position": "end", "topic": "t", "partition": "0"}, 20),
        ({"position": "-5", "partition": "1"}, 15),
        ({"shift": "1", "partition": "0"}, 29),
    ],
)
def test_a_reset_leaves_as_many_records_to_read_as_its_preview_says(cluster, form, left):
    cluster.create_topic("t", partitions=2)
    with blocking.Producer(cluster.bootstrap) as producer, blocking.Admin(cluster.bootstrap) as admin:
        for partition in range(2):
            producer.send_many("t", [b"x"] * 20, partition=partition).result()
        admin.alter_group_offsets("g", {("t", 0): 10}).values_or_raise()
    with running_console(cluster.bootstrap) as running:
        visitor = Visitor.by_link(running.console.link.url)
        preview = visitor.post("/group/plan", name="g", **form)
        plan = html.unescape(re.search(r'name="plan" value="(.*?)"', preview.text)[1])
        assert visitor.post("/group/reset", name="g", plan=plan, **shown_in(preview)).status == 303
    assert f"will have {left} records to read" in preview.text
    assert json.loads(streamctl(cluster, "group", "describe", "g", "-o", "json").stdout)["lag"] == left


def test_a_reader_near_a_loss_gets_a_command_that_works_as_printed(cluster, tmp_path):
    file, name = tmp_path / "topics.toml", "<b>it's</b>"
    file.write_text(
        '[topics.orders]\npartitions = 1\nsettings = {retention_ms = "7d", retain_for = ["typo", "other"]}'
    )
    assert streamctl(cluster, "topic", "apply", str(file)).exit_code == 0
    with blocking.Admin(cluster.bootstrap) as admin, blocking.Producer(cluster.bootstrap) as producer:
        producer.send_many("orders", [b""] * 9, timestamps_ms=1_600_000_000_000).result()
        admin.alter_group_offsets(name, {("orders", 0): 2}).values_or_raise()
    exit_code, notices = health(cluster, part="notices")
    summary, command, _ = notices["retention", name].split("`")
    assert exit_code == 10 and health(cluster, "--no-strict")[0] == 0
    with running_console(cluster.bootstrap) as running:
        visitor = Visitor.by_link(running.console.link.url)
        for path in ("/", "/topics/orders/groups", f"/group?name={quote(name)}"):
            assert f"Reader {name} {summary.strip()}: {command}" in words(visitor.get(path))
        assert streamctl(cluster, *shlex.split(command)[1:]).exit_code == 0
        described = " ".join(streamctl(cluster, "topic", "describe", "orders").stdout.split())
        for text in (described, words(visitor.get("/topics/orders/groups"))):
            assert f"{name} group 7 7" in text and text.count("no such group") == 2
