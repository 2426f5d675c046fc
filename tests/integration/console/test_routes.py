"""Every route of the console, for every role, on a secured cluster; and the requests that it must refuse."""

from __future__ import annotations

import json
import re
import shlex
from typing import NamedTuple

import pytest

from streamctl.commands.acl.roles import role_acls
from streamctl.console.guard import MAX_FORM_BYTES, READ_ONLY_POSTS, SECURITY_HEADERS
from streamctl.console.pages import SECTIONS
from streamctl.errors import CommandError
from streamkeep import Password, Tls, blocking, testing
from streamkeep_services.web.logins import MAX_ATTEMPTS_PER_USER
from tests.support.cli.command_tree import parse
from tests.support.cli.program import Streamctl
from tests.support.console import Visitor, running_console, shown_in, wait_until
from tests.support.documents import blocks

pytestmark = pytest.mark.process

ORIGIN = "https://console.test"
PASSWORD = "correct horse battery"
ROLES = ("nobody", "reader", "writer", "operator", "admin")
EVERYONE = " ".join(ROLES)
DESCRIBERS, READERS, WRITERS = "reader writer operator admin", "reader admin", "writer admin"
OPERATORS = "operator admin"
RECORD = "partition=0&offset=0"
RULE = "principal=User:x&operation=read&resource_type=topic&name=ROLE"


class Case(NamedTuple):
    """The roles for which a route succeeds. ROLE in the query or the topic stands for the role's name."""

    allowed: str
    query: str = ""
    form: dict = {}  # noqa: RUF012
    topic: str = "shop"


CASES = {
    "GET /": Case(EVERYONE),
    "GET /status": Case(EVERYONE),
    "GET /find": Case(EVERYONE, "q=s"),
    "GET /topics": Case(EVERYONE, "internal=1&sort=-SIZE&path=unknown&self=unknown"),
    "POST /topics": Case(OPERATORS, "name=shop-new-ROLE&partitions=1"),
    "GET /topics/{topic}": Case(READERS),
    "GET /topics/{topic}/partitions": Case(DESCRIBERS),
    "GET /topics/{topic}/groups": Case(DESCRIBERS),
    "GET /topics/{topic}/settings": Case(DESCRIBERS),
    "GET /topics/{topic}/histogram": Case(DESCRIBERS),
    "GET /topics/{topic}/record": Case(READERS, RECORD),
    "GET /topics/{topic}/download": Case(READERS, RECORD),
    "GET /topics/{topic}/tail": Case(DESCRIBERS),  # It opens, and a test below follows it to its refusal.
    "GET /topics/{topic}/export": Case(READERS, "as=csv&value=first"),
    "GET /exported": Case("", "id=unknown"),
    "POST /search": Case(READERS, "topic=shop&value=first"),
    "POST /topics/{topic}/produce": Case(WRITERS, form={"value": "{}"}),
    "POST /topics/{topic}/resend": Case("admin", f"{RECORD}&destination=shop"),
    "GET /topics/{topic}/edit": Case(READERS, RECORD),
    "POST /topics/{topic}/edit": Case(
        "admin", f"{RECORD}&destination=shop", {"value": "{}", "edited_value_format": "text"}
    ),
    "POST /topics/{topic}/tombstone": Case("", RECORD),  # It has no key; see test_browser_records.py.
    "GET /topics/{topic}/empty": Case(DESCRIBERS),
    "POST /topics/{topic}/empty": Case("", form={"confirm": "shop", "plan": "[]"}),
    "POST /topics/{topic}/settings/plan": Case(OPERATORS, "setting=retention_ms&value=1d"),
    "POST /topics/{topic}/settings": Case(OPERATORS, "setting=retention_ms&value=1d", topic="shop-ROLE"),
    "POST /topics/{topic}/partitions/plan": Case(OPERATORS, "partitions=64"),
    "POST /topics/{topic}/partitions": Case(OPERATORS, "partitions=2", topic="shop-ROLE"),
    "POST /topics/{topic}/delete": Case(OPERATORS, form={"confirm": "shop-ROLE"}, topic="shop-ROLE"),
    "GET /topics/{topic}/losses": Case(DESCRIBERS),
    "GET /schemas": Case(EVERYONE),
    "GET /schema": Case("", "subject=shop-value"),  # This console has no registry; see test_schemas.py.
    "POST /schemas/check": Case("", "subject=shop-value"),
    "POST /schemas/register": Case("", "subject=shop-value"),
    "POST /schemas/level": Case("", "level=FULL"),
    "POST /schema/delete": Case("", "subject=shop-value"),
    "GET /groups": Case(EVERYONE),
    "GET /group": Case("reader operator admin", "name=shop-ROLE"),
    "POST /group/plan": Case(READERS, "name=shop-ROLE&position=end"),
    "POST /group/reset": Case(
        READERS,
        "name=shop-ROLE&position=end",
        {"plan": json.dumps([{"topic_partition": ["shop", 0], "before": 0, "after": 1, "end": 1}])},
    ),
    "POST /group/delete": Case(OPERATORS, "name=shop-ROLE", {"confirm": "shop-ROLE"}),
    "GET /group/losses": Case(EVERYONE, "name=shop-jobs"),  # It counts only in the queues that one may see.
    "GET /queues": Case(EVERYONE),
    "GET /queue/losses": Case("reader operator admin", "name=shop-jobs&until=1"),
    "GET /queue": Case("reader operator admin", "name=shop-jobs"),
    "POST /queue/pause": Case("operator admin", "name=shop-jobs"),
    "POST /queue/resume": Case("operator admin", "name=shop-jobs"),
    "POST /queue/redrive": Case("operator admin", "name=shop-jobs"),
    "POST /queue/discard": Case("operator admin", "name=shop-jobs&until=0"),
    "GET /transactions": Case(EVERYONE),
    "POST /transactions/abort": Case("", "id=shop-none&transaction=1-0-1"),
    "POST /transactions/abort-hanging": Case("", f"topic=shop&{RECORD}"),
    "GET /connectors": Case("nobody reader writer admin"),  # Operators see the topic but cannot read it.
    "GET /connector": Case("admin", "name=idle"),
    "POST /connector": Case("admin", "name=idle&verb=pause"),
    "GET /streams": Case(EVERYONE),
    "GET /application": Case("", "name=shop"),
    "GET /mirrors": Case(EVERYONE),
    "GET /mirror": Case("admin", "name=dr"),
    "GET /sql": Case(EVERYONE),
    "POST /sql": Case(READERS, form={"q": "select * from shop"}),
    "GET /sql/columns": Case(READERS, "topic=shop"),
    "GET /sql/result": Case("", "id=unknown"),
    "GET /sql/result.csv": Case("", "id=unknown"),
    "GET /cluster": Case(EVERYONE),
    "GET /access": Case(OPERATORS),
    "GET /access/check": Case(OPERATORS, RULE),
    "POST /access/add": Case(OPERATORS, RULE),
    "POST /access/remove": Case(OPERATORS, RULE),
    "POST /logout": Case(EVERYONE),
}
PREVIEWS = {
    "POST /topics/{topic}/resend": "GET /topics/{topic}/record",
    "POST /topics/{topic}/edit": "GET /topics/{topic}/edit",
    "POST /topics/{topic}/settings": "POST /topics/{topic}/settings/plan",
    "POST /topics/{topic}/partitions": "POST /topics/{topic}/partitions/plan",
    "POST /topics/{topic}/delete": "GET /topics/{topic}/losses",
    "POST /group/reset": "POST /group/plan",
    "POST /group/delete": "GET /group/losses",
    "POST /queue/redrive": "GET /queue",
    "POST /queue/discard": "GET /queue",
}
POSTS = [route for route in CASES if route.startswith("POST")]


def send(visitor, route, role="admin", *, form=None, headers=None, case=None):
    case, (method, path) = case or CASES[route], route.split()
    url = f"{path.format(topic=case.topic)}?{case.query}".replace("ROLE", role)
    fields = {name: value.replace("ROLE", role) for name, value in case.form.items()}
    return visitor.request(method, url, fields | (form or {}), headers)


def preview_and_send(visitor, route, role):
    shown = shown_in(send(visitor, PREVIEWS[route], role, case=CASES[route])) if route in PREVIEWS else {}
    return send(visitor, route, role, form=shown)


def has_succeeded(reply):
    assert reply.status < 500, reply.text
    return reply.status < 400 and "notice bad failure" not in reply.text


def tls_flags(cluster):
    names = ("ca_file", "certificate_file", "key_file")
    return [f"--{each.replace('_', '-')}={getattr(cluster.tls, each)}" for each in names]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with testing.Cluster(secure=True) as cluster, blocking.Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        for name in ("shop", "secret", "__mirror.dr", *(f"shop-{role}" for role in ROLES)):
            admin.create_topic(name, partitions=1)
        with blocking.Producer(cluster.bootstrap, tls=cluster.tls) as producer:
            for topic in ("shop", "secret"):
                producer.send(topic, b'{"name": "first"}')
            producer.send("__mirror.dr", b"", key=b"status")
        admin.alter_group_offsets("secret-group", {("secret", 0): 0})
        with blocking.QueueConsumer(cluster.bootstrap, "shop", queue="shop-jobs", tls=cluster.tls) as queue:
            queue.take(1).reject("a dead letter to show")
        names = {
            "reader": {"topic": ["shop"], "group": ["shop"]},
            "writer": {"topic": ["shop"], "transactional-id": ["shop"]},
            "operator": {},
        }
        for role in ROLES:
            admin.create_user(role, PASSWORD)
            admin.alter_group_offsets(f"shop-{role}", {("shop", 0): 0})
            if role in names:
                given = {"topic": [], "group": [], "transactional-id": [], "cluster": []} | names[role]
                admin.add_acls(role_acls(role, f"User:{role}", given, prefix=role != "operator", host="*"))
        streamctl = Streamctl(tmp_path_factory.mktemp("home"), cluster.bootstrap)
        streamctl("connect", "apply", "tests/integration/connect/idle.toml", *tls_flags(cluster))
        yield cluster


@pytest.fixture(scope="module")
def running(cluster):
    with running_console(cluster.bootstrap, cluster.tls, login=True, public_url=ORIGIN) as running:
        yield running


def log_in(running, user):
    visitor = Visitor(ORIGIN, running.console.port)
    return visitor.enter(visitor.post("/login", user=user, password=PASSWORD))


def test_every_route_has_a_case():
    routes = {f"{each.method} {each.path}" for section in SECTIONS for each in section.endpoints}
    assert routes == CASES.keys() | {"GET /login", "POST /login"}


@pytest.mark.parametrize("role", ROLES)
def test_a_role_can_use_exactly_the_routes_that_the_cluster_allows_it(running, role):
    visitor = log_in(running, role)
    replies = {route: preview_and_send(visitor, route, role) for route in CASES}
    wrong = {
        route: (reply.status, reply.text[-700:])
        for route, reply in replies.items()
        if has_succeeded(reply) != (role in CASES[route].allowed.split())
    }
    assert wrong == {}
    for route, reply in replies.items():
        assert {name: reply.headers[name] for name in SECURITY_HEADERS} == SECURITY_HEADERS, route
        assert role in OPERATORS or "secret" not in reply.text, route
    assert visitor.get("/").status == 303, "the last route ended the session"


def test_a_live_view_ends_for_a_user_who_may_not_read(running):
    reply = log_in(running, "writer").request("GET", "/topics/shop/tail", to_the_end=True)
    assert "no read access" in reply.text.splitlines()[-1]


def test_a_user_sees_no_totals_or_disks_beyond_their_access(running):
    nobody, admin = log_in(running, "nobody"), log_in(running, "admin")
    assert "an unknown number of topics, an unknown number of groups" in nobody.get("/").text
    assert "broker-1" in admin.get("/cluster").text
    assert "broker-1" not in nobody.get("/cluster").text


def test_every_route_needs_a_session(running):
    for cookie in ("", "__Host-streamkeep-https=guess"):
        stranger = Visitor(ORIGIN, running.console.port)
        stranger.cookie = cookie
        for route in CASES:
            reply = send(stranger, route)
            assert reply.status == (401 if route in POSTS else 303), route
            assert route in POSTS or reply.headers["location"].startswith("/login?next=%2F")


@pytest.mark.parametrize("host", ["other.test", "console.test:8443", "console.test.other.test", "127.0.0.1"])
def test_every_route_refuses_a_foreign_host(running, host):
    admin = log_in(running, "admin")
    assert {send(admin, route, headers={"Host": host}).status for route in CASES} == {421}
    for url in ("/login", "/static/console.css"):
        assert admin.request("GET", url, headers={"Host": host}).status == 421


@pytest.mark.parametrize(
    "origin", [None, "null", "http://console.test", f"{ORIGIN}:8443", f"{ORIGIN}.other.test"]
)
def test_every_post_needs_the_exact_origin(running, origin):
    admin = log_in(running, "admin")
    assert {send(admin, route, headers={"Origin": origin}).status for route in POSTS} == {403}
    assert (
        admin.request("POST", "/login", {"user": "admin", "password": PASSWORD}, {"Origin": origin}).status
        == 403
    )


def test_every_post_needs_the_csrf_token_of_its_own_session(running):
    admin, other = log_in(running, "admin"), log_in(running, "admin")
    for token in ("", "é", other.csrf):
        assert {send(admin, route, form={"csrf": token}).status for route in POSTS} == {403}


def test_a_read_only_console_refuses_every_change_and_offers_none(cluster):
    with running_console(
        cluster.bootstrap, cluster.tls, login=True, public_url=ORIGIN, read_only=True, sql=False
    ) as running:
        admin = log_in(running, "admin")
        for route in CASES:
            reply = send(admin, route, "reader")
            is_change = route in POSTS and route.split()[1] not in READ_ONLY_POSTS
            assert (reply.text == "This console is read-only.") == is_change, route
            assert "hx-post" not in reply.text, route
            assert "/sql" not in route or not has_succeeded(reply), route


def test_the_session_cookie_is_hidden_from_scripts_forms_of_other_sites_and_plain_http(running):
    reply = Visitor(ORIGIN, running.console.port).post("/login", user="reader", password=PASSWORD)
    assert {"HttpOnly", "SameSite=lax", "Secure"} <= set(reply.headers["set-cookie"].split("; "))


@pytest.mark.parametrize(
    ("wanted", "location"),
    [
        ("/groups?q=a", "/groups?q=a"),
        ("//other.test", "/"),
        ("/\\other.test", "/"),
        ("https://other.test", "/"),
    ],
)
def test_a_login_continues_only_to_a_page_of_the_console(running, wanted, location):
    reply = Visitor(ORIGIN, running.console.port).post(
        "/login", user="nobody", password=PASSWORD, next=wanted
    )
    assert reply.headers["location"] == location


def test_a_wrong_login_never_falls_back_to_the_certificate_of_the_console(running):
    visitor = Visitor(ORIGIN, running.console.port)
    link = running.console.link.url.removeprefix(ORIGIN)
    replies = [visitor.post("/login"), visitor.post("/login", token="guess"), visitor.get(link)]
    assert [each.status for each in replies] == [400, 403, 200]
    assert not any(each.headers["set-cookie"] for each in replies)
    statuses = []
    while 429 not in statuses:  # The limit starts afresh every minute.
        statuses.append(visitor.post("/login", user="ghost", password="wrong").status)
    assert statuses[:-1] == [403] * (len(statuses) - 1) and len(statuses) > MAX_ATTEMPTS_PER_USER


def test_a_query_result_belongs_to_its_session_and_cannot_start_a_formula(running):
    admin = log_in(running, "admin")
    link = re.search(
        r"/sql/result.csv\?id=[\w-]+",
        admin.post("/sql", q="select '=1+1' as \"@a\", 73314510714175488 as b").text,
    )[0]
    reply = admin.get(link)
    assert reply.text == "\ufeff'@a,b\n'=1+1,73314510714175488\n"
    assert reply.headers["content-disposition"].startswith("attachment")
    assert log_in(running, "reader").get(link).status == 404


def test_only_an_allowed_user_aborts_a_transaction_and_only_the_one_shown(cluster, running):
    reader, operator = log_in(running, "reader"), log_in(running, "operator")
    with blocking.Producer(cluster.bootstrap, tls=cluster.tls, transactional_id="shop-1") as producer:
        with pytest.raises(Exception, match="abort"), producer.transaction() as transaction:
            transaction.send("shop", b"{}")
            wait_until(lambda: "/transactions/abort?" in operator.get("/transactions").text)
            action = re.search(r'/transactions/abort\?[^"]+', operator.get("/transactions").text)[0].replace(
                "&amp;", "&"
            )
            statuses = [
                reader.post(action).status,
                operator.post(action + "0").status,
                operator.post(action).status,
            ]
        assert statuses[0] in (403, 404) and statuses[1:] == [404, 303]


@pytest.mark.parametrize(
    ("url", "form", "message"),
    [
        ("/topics", {"name": "a b"}, "a b"),
        ("/topics", {"name": "t", "partitions": "1.5"}, "whole number"),
        ("/topics", {"name": "t", "partitions": "0"}, "at least one"),
        ("/topics", {"name": "t", "partitions": "9" * 18}, ""),
        ("/topics", {"name": "t", "settings": "retention_ms"}, "NAME=VALUE"),
        ("/topics/shop/delete", {"confirm": "shoe"}, "Nothing was deleted"),
        ("/topics/shop/delete", {"confirm": "shop", "shown": "é"}, "has not been previewed"),
        ("/topics/shop/produce", {"tombstone": "on"}, "needs a key"),
        ("/topics/shop/produce", {"partition": "7"}, "partition"),
        ("/topics/shop/resend?partition=0&offset=999", {"destination": "shop"}, "no record at offset 999"),
        ("/group/plan?name=shop-reader", {"position": "1:2"}, "is a range"),
        ("/group/plan?name=shop-reader", {"position": "@20260101000000"}, "the year 2612"),
        ("/group/reset?name=shop-reader", {"plan": "[1]"}, "malformed"),
        ("/search?topic=shop&offsets=noon", {}, "not an offset"),
        ("/access/add", {"principal": "ana", "operation": "read", "resource_type": "cluster"}, "User:"),
    ],
)
def test_bad_input_gets_a_message(running, url, form, message):
    admin = log_in(running, "admin")
    reply = admin.request(
        "POST", url, shown_in(admin.get("/topics/shop/losses")) | form, {"HX-Request": "true"}
    )
    assert not has_succeeded(reply)
    assert message in reply.text


def test_a_form_that_is_too_large_is_refused(running):
    assert log_in(running, "admin").post("/topics/shop/produce", value="x" * MAX_FORM_BYTES).status == 413


def test_without_login_a_link_lets_in_one_browser(cluster):
    with running_console(cluster.bootstrap, cluster.tls) as running:
        link = running.console.link.url
        assert "User:admin" in Visitor.by_link(link).get("/").text
        stranger = Visitor(running.console.link.origin)
        assert stranger.get(link.removeprefix(stranger.origin)).status == 403
        assert stranger.post("/login", user="admin", password=PASSWORD).status == 403
        assert {send(stranger, route).status for route in CASES} == {303, 401}
        assert Visitor.by_link(running.console.link.url).get("/").status == 200


def test_the_guides_account_can_sample_everything_and_its_commands_are_valid(cluster, tmp_path):
    lines = [line for block in blocks("docs/guides/console.md") for line in block.commands()]
    calls = [shlex.split(line, comments=True)[1:] for line in lines if line.startswith("streamctl ")]
    for arguments in calls:
        parse(arguments)
    Streamctl(tmp_path, cluster.bootstrap)(
        *next(each for each in calls if each[0] == "acl"), *tls_flags(cluster)
    )
    with blocking.Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        admin.create_user("console", PASSWORD)
    with running_console(
        cluster.bootstrap, Tls(ca_file=cluster.tls.ca_file), Password("console", PASSWORD)
    ) as running:
        sampler = running.console.sampler
        wait_until(lambda: sampler.snapshot and "secret-group" in sampler.snapshot.groups)
        assert (sampler.snapshot.groups["secret-group"].lag, sampler.snapshot.problems) == (1, [])


def test_a_key_that_does_not_match_the_https_certificate_is_reported(cluster):
    with pytest.raises(CommandError, match="cannot be loaded"):
        options = {"https_certificate_file": cluster.tls.ca_file, "https_key_file": cluster.tls.key_file}
        with running_console(cluster.bootstrap, cluster.tls, **options):
            pass
