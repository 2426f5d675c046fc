"""No page and no listing claims an absence, a zero or health that is untrue, whatever cannot be read.

The pages come from the console's routes and the listings from the tree of commands, so new ones join in.
"""

import asyncio
import html
import json
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from click.testing import CliRunner

from streamctl.commands.acl.roles import role_acls
from streamctl.console.guard import LOGIN_PATH
from streamctl.console.pages import SECTIONS
from streamctl.errors import ExitCode
from streamctl.main import cli
from streamctl.reports.queues import summary_fields
from streamkeep import Admin, Password, Tls, blocking, testing
from streamkeep.mirror import Endpoint, LinkConfig, run_link
from streamkeep.security import ClientSecurity
from streamkeep.streams import App
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from streamkeep_proto.v1.queues_pb2 import QueueInfo
from tests.support.cli.command_tree import commands
from tests.support.cli.program import Streamctl
from tests.support.console import Visitor, running_console, wait_until
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.process

ORIGIN = "https://console.test"
PASSWORD = "correct horse battery"
QUERIES = {
    "/group": "name=billing",
    "/queue": "name=invoicing",
    "/application": "name=numbers",
    "/mirror": "name=dr",
    "/connector": "name=idle",
}
"""What the pages about one thing need. Others are visited without parameters."""
UNTRUE = re.compile(
    r"There are no (topics|consumer groups|work queues|connectors)|Nothing is flowing|Create the first topic"
    r"|No [a-z ]+ (has run|has read|copies into|reads this topic|uses transactions)|Start a consumer group"
    r"|\b0 (topics|groups|consumer groups|work queues|connectors|records left)|0 B of records"
    r"|(Consumer lag|Lag|Disk used) 0\b|· lag 0\b|caught up|has read all|is healthy|\bcopying\b"
)
"""The cluster has one of everything, each reader has records left, and its link is stopped."""


class World:
    def __init__(self, cluster, home):
        self.cluster, self.streamctl = cluster, Streamctl(home, cluster.bootstrap)
        self.trust = Tls(ca_file=cluster.tls.ca_file)
        (home / "password").write_text(PASSWORD)
        self.listings = {}

    def admin(self):
        return blocking.Admin(self.cluster.bootstrap, tls=self.cluster.tls)

    def run(self, user, *words, timeout="1"):
        login = ["--user", user, "--password-file", str(self.streamctl.home / "password")]
        options = [*login, f"--ca-file={self.trust.ca_file}", "--timeout", timeout]
        return CliRunner().invoke(cli, [*words, *options], env=self.streamctl.variables)

    @contextmanager
    def console(self, account="admin"):
        options = {"login": True, "public_url": ORIGIN, "request_timeout_ms": 2_000}
        with running_console(
            self.cluster.bootstrap, self.trust, Password(account, PASSWORD), **options
        ) as it:
            yield it


def listing_commands():
    """Those of the cluster. The schema registry and the local contexts are other things to ask."""
    for path, command in commands():
        options = {each for parameter in command.params for each in parameter.opts}
        if path.endswith(" list") and "--bootstrap" in options and "--schema-registry" not in options:
            yield path


def words(reply):
    content = reply.text.partition('<main id="main">')[2] or reply.text
    return " ".join(html.unescape(re.sub(r'<("[^"]*"|[^">])*>', " ", content)).split())


def log_in(running, user):
    visitor = Visitor(ORIGIN, running.console.port)
    return visitor.enter(visitor.post("/login", user=user, password=PASSWORD))


def visit_all(visitor):
    paths = [each.path for section in SECTIONS for each in section.endpoints if each.method == "GET"]
    paths = [each for each in paths if each != LOGIN_PATH and not each.endswith("/tail")]
    urls = [f"{each.format(topic='shop')}?{QUERIES.get(each, '')}" for each in paths]
    with ThreadPoolExecutor(len(urls)) as threads:  # In an outage, many wait for their timeouts.
        replies = dict(zip(paths, threads.map(visitor.get, urls), strict=True))
    assert {path: each.text for path, each in replies.items() if each.status == 500} == {}
    pages = {path: words(each) for path, each in replies.items()}
    assert {path: (found[0], text) for path, text in pages.items() if (found := UNTRUE.search(text))} == {}
    return pages


def list_all(world, user):
    """A listing that has fewer items than the whole one must fail, or say why."""
    results = {path: world.run(user, *path.split(), "-o", "json") for path in world.listings}
    for path, result in results.items():
        assert "unexpected" not in result.stderr, path
        if not result.exit_code and len(json.loads(result.stdout)) < world.listings[path]:
            assert "left out" in result.stderr, path
    return results


async def copy_and_stop(source, cluster):
    ends = Endpoint(source.bootstrap), Endpoint(cluster.bootstrap, ClientSecurity(cluster.tls))
    link = asyncio.create_task(
        run_link(LinkConfig(name="dr", source=ends[0], destination=ends[1], topics=("far",)))
    )
    async with Admin(cluster.bootstrap, tls=cluster.tls) as admin, asyncio.timeout(60):
        while [it.lag_records for each in await admin.list_mirrors() for it in each.topics] != [0]:
            await asyncio.sleep(0.1)
        link.cancel()
        await asyncio.wait([link])
        while (await admin.describe_mirror("dr")).processes:
            await asyncio.sleep(0.1)


def crash_on_the_first_record(cluster):
    app = App("numbers")
    app.stream("shop", value=str).map(lambda text: str(int(text))).to("ints")
    with pytest.raises(Exception, match="seven"):
        app.run(cluster.bootstrap, tls=cluster.tls)


def fill(world):
    cluster = world.cluster
    with world.admin() as admin:
        admin.create_topic("shop", partitions=1)
        for user in ("admin", "nobody", "operator", "blind"):
            admin.create_user(user, PASSWORD)
        admin.add_acls(role_acls("operator", "User:operator", {}, prefix=False, host="*"))
        with (
            blocking.Producer(cluster.bootstrap, tls=cluster.tls, transactional_id="till") as producer,
            producer.transaction() as transaction,
        ):
            transaction.send_many("shop", [b"seven"] * 13)
        for group in ("billing", "audit"):
            admin.alter_group_offsets(group, {("shop", 0): 1}).values_or_raise()
        admin.create_queue("invoicing", "shop")
    assert not world.run(
        "admin", "connect", "apply", "tests/integration/connect/idle.toml", timeout="30"
    ).exit_code
    crash_on_the_first_record(cluster)
    with testing.Cluster() as source:
        source.create_topic("far", partitions=1)
        asyncio.run(copy_and_stop(source, cluster))


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with testing.Cluster(secure=True, brokers=2) as cluster:
        fill(world := World(cluster, tmp_path_factory.mktemp("home")))
        for path in listing_commands():
            result = world.run("admin", *path.split(), "-o", "json", timeout="30")
            assert result.exit_code in (ExitCode.DONE, ExitCode.USAGE), (path, result.stderr)
            if not result.exit_code:  # The others need an argument, such as a bucket.
                world.listings[path] = len(json.loads(result.stdout))
        assert all(
            world.listings[f"{each} list"] for each in ("group", "queue", "mirror", "streams", "connect")
        )
        yield world


def with_a_stopped_link(world, running):
    pages = visit_all(log_in(running, "admin"))
    assert re.search(r"far stopped 1 \S+ s unknown", pages["/mirror"])
    assert "numbers stopped 0 shop unknown unknown" in pages["/streams"]
    assert "shop topic · lag unknown" in pages["/application"]
    assert not any(each.exit_code for each in list_all(world, "admin").values())
    assert json.loads(world.run("admin", "group", "describe", "numbers", "-o", "json").stdout)["lag"] is None
    (topic,) = json.loads(world.run("admin", "mirror", "status", "dr", "-o", "json").stdout)["topics"]
    assert (topic["state"], topic["lag_records"]) == ("stopped", None)


def without_rights(world, running):
    assert "No groups are visible" in visit_all(log_in(running, "nobody"))["/groups"]
    list_all(world, "nobody")
    with world.console("blind") as blind:
        pages = visit_all(log_in(blind, "admin"))
    assert "own account, User:blind, lacks describe on the cluster" in pages["/"]


def with_a_partition_of_the_offsets_offline(world, running):
    lost = (OFFSETS_TOPIC, partition_of_group("billing"))
    with world.admin() as admin:
        admin.reassign_partitions({lost: [2]})
        admin.wait_until_moved(lost)
    world.cluster.stop_broker(2)
    running.sample()
    pages = visit_all(log_in(running, "admin"))
    assert "may be missing" in pages["/groups"] and "audit empty" in pages["/groups"]
    assert "may be missing" in pages["/queues"] and "invoicing" in pages["/queues"]
    assert "at least 1 work queue" in pages["/queues"]
    listed = list_all(world, "admin")["group list"]
    assert listed.exit_code == ExitCode.UNAVAILABLE and f"partition {lost[1]} of" in listed.stderr
    assert "audit" in listed.stdout


def without_brokers(world, running):
    for each in world.cluster.brokers:
        world.cluster.stop_broker(each)
    running.sample()
    assert "Consumer lag unknown" in visit_all(log_in(running, "admin"))["/"]
    assert list_all(world, "admin")["queue list"].exit_code == ExitCode.UNAVAILABLE
    assert world.run("nobody", "group", "list").exit_code == ExitCode.UNAVAILABLE


@pytest.mark.parametrize(
    "state", [with_a_stopped_link, without_rights, with_a_partition_of_the_offsets_offline, without_brokers]
)
def test_no_page_or_listing_claims_what_is_untrue(world, state):
    with world.console() as running:
        try:
            state(world, running)
        finally:
            world.cluster.restore(timeout_s=DEADLINE_S)


def test_a_lag_or_backlog_without_a_leader_is_unknown(world):
    with world.admin() as admin:
        admin.create_topic("lone", partitions=1, replication_factor=1)
        admin.reassign_partitions({("lone", 0): [2]})
        admin.wait_until_moved(("lone", 0))
        admin.alter_group_offsets("audit", {("lone", 0): 0}).values_or_raise()
        world.cluster.stop_broker(2)
        try:
            described = world.run("admin", "group", "describe", "audit", "-o", "json", timeout="5")
        finally:
            world.cluster.restore(timeout_s=DEADLINE_S)
            admin.delete_topic("lone")
    assert json.loads(described.stdout)["lag"] is None
    fields = summary_fields(QueueInfo(is_incomplete=True))
    assert (fields["backlog"], fields["dead"], fields["leased"]) == (None, None, 0)


def test_a_link_that_cannot_be_read_is_named_beside_the_others(world):
    with world.admin() as admin:
        admin.create_topic("__mirror.other", partitions=1)
        with blocking.Producer(world.cluster.bootstrap, tls=world.cluster.tls) as producer:
            producer.send("__mirror.other", b"", key=b"status")
        rule = ["User:operator", "--operation", "read", "--topic", "__mirror.dr"]
        assert not world.run("admin", "acl", "add", *rule, timeout="30").exit_code
        try:
            wait_until(lambda: "dr" in world.run("operator", "mirror", "list", "-o", "name").stdout)
            listed = world.run("operator", "mirror", "list", timeout="30")
            with world.console() as running:
                page = words(log_in(running, "operator").get("/mirrors"))
        finally:
            admin.delete_topic("__mirror.other")
    assert listed.exit_code == ExitCode.FAILED and "link 'other' is unknown" in listed.stderr
    assert "at least 1 mirror link" in page and "link 'other' is unknown" in page


def test_pages_stay_current_or_say_unknown_when_the_console_loses_its_account(world):
    with world.admin() as admin:
        admin.create_user("console", PASSWORD)
        admin.add_acls(role_acls("monitor", "User:console", {}, prefix=False, host="*"))
        with world.console("console") as running:
            visitor = log_in(running, "admin")
            assert "lacks describe" not in visit_all(visitor)["/"]
            admin.delete_user("console")
            sampler = running.console.sampler  # Beside a poll of our own, an earlier one could end later.
            wait_until(lambda: running.call(sampler.refresh()) or (sampler.error and sampler.is_refused))
            admin.create_user("newcomer", PASSWORD)
            pages = visit_all(visitor)
    assert "newcomer" in pages["/access"] and "refuses the console's own account" in pages["/access"]
    assert "health is unknown" in pages["/"] and "online" not in pages["/cluster"]
    assert "shop unknown" in pages["/topics"] and "billing unknown unknown" in pages["/groups"]
