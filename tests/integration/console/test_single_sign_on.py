"""Single sign-on: the guide's example in Chromium through oauth2-proxy, and what any proxy may forward."""

import http.client
import os
import re
import shlex
import socket
import subprocess
import tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, chdir, closing, contextmanager, suppress
from http import HTTPStatus
from types import SimpleNamespace

import pytest
from playwright.sync_api import expect

from streamctl.console import sessions
from streamctl.console.pages import SECTIONS
from streamctl.errors import CommandError
from streamkeep import Acl, blocking, testing
from streamkeep_common.security.credentials import MAX_SECRET_CHARACTERS
from streamkeep_local.certificates import LOOPBACK, Authority
from streamkeep_services.web.logins import MAX_ATTEMPTS_PER_ADDRESS
from streamkeep_services.web.refusals import RefusalError
from tests.integration.console.issuer import CLIENT_SECRET, running_issuer
from tests.integration.security.provider import now_s
from tests.support.browser import chromium, find_chromium
from tests.support.cli.program import Streamctl
from tests.support.console import Reply, running_console, wait_until
from tests.support.documents import ROOT, blocks
from tests.support.ports import reserve_address, reserve_port
from tests.support.secured_services import admin_flags, running_service
from tests.support.waiting import DEADLINE_S, growing_timeouts

pytestmark = pytest.mark.process

PROXY = ROOT / ".servers/oauth2-proxy/bin/oauth2-proxy"
needs_programs = pytest.mark.skipif(
    not (find_chromium() and PROXY.exists()) and not os.environ.get("REQUIRE_CHROMIUM"),
    reason="needs Chromium, and oauth2-proxy from tests/integration/console/install.sh",
)
ACCOUNT, SETTINGS, COMMANDS, PROXY_CONFIG, PROXY_COMMANDS = blocks("docs/guides/console.md")[1:]
ORIGIN = "https://console.test"
OPTIONS = {"login": True, "public_url": ORIGIN, "token_header": "Authorization"}
ROUTES = [(it.method, re.sub(r"\{\w+\}", "orders", it.path)) for each in SECTIONS for it in each.endpoints]
LIFETIME_S = 15
expect.set_options(timeout=DEADLINE_S * 1_000)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("sso")
    authority = Authority(folder / "ca")
    with running_issuer(folder, authority) as issuer:
        settings = tomllib.loads(SETTINGS.text.replace("https://login.example.com", issuer.url))
        settings |= {"oidc_jwks_ca_file": str(authority.ca_file), "oidc_clock_skew_ms": "0"}
        with testing.Cluster(secure=True, coordinator_settings=settings, broker_settings=settings) as cluster:
            cluster.create_topic("orders", partitions=1)
            for block in (ACCOUNT, COMMANDS):
                grant = shlex.split(block.commands()[0])[1:]
                Streamctl(folder, cluster.bootstrap)(*grant, *admin_flags(cluster))
            with blocking.Admin(cluster.bootstrap, tls=cluster.tls) as admin:
                admin.create_user("console", "secret")
                admin.add_acls([Acl("User:oidc:ana", "all", "topic", "ana-", prefix=True)])
            yield SimpleNamespace(folder=folder, authority=authority, issuer=issuer, cluster=cluster)


def send_order(site, value):
    with blocking.Producer(site.cluster.bootstrap, tls=site.cluster.tls) as producer:
        producer.send_and_wait("orders", value.encode())


# --- The guide's example ---


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture(scope="module")
def example(site):
    """The guide's console and proxy, with addresses on loopback. The proxy refreshes tokens every second."""
    folder, port, address = site.folder, reserve_port(), reserve_address()
    url = f"https://localhost:{port}"  # Another site than the issuer's 127.0.0.1.

    def local(text):
        text = text.replace("https://console.example.com", url).replace("127.0.0.1:7100", address)
        return text.replace("https://login.example.com", site.issuer.url).replace(
            '":443"', f'"127.0.0.1:{port}"'
        )

    (folder / PROXY_CONFIG.title).write_text(local(PROXY_CONFIG.text))
    (folder / "client.secret").write_text(CLIENT_SECRET)
    (folder / "console.password").write_text("secret")
    for file in site.authority.issue("console", names=LOOPBACK):
        (folder / file.name).symlink_to(file)
    make_secret, start_proxy = PROXY_COMMANDS.commands()
    subprocess.run(["bash", "-o", "pipefail", "-c", make_secret], cwd=folder, check=True)
    variables = {"SSL_CERT_FILE": str(site.authority.ca_file), "OAUTH2_PROXY_COOKIE_REFRESH": "1s"}
    with ExitStack() as stack:
        with chdir(folder):
            arguments, trust = shlex.split(local(COMMANDS.commands()[1]))[1:], admin_flags(site.cluster)[:1]
            console = stack.enter_context(running_service(site.cluster, folder, *arguments, identity=trust))
            proxy = subprocess.Popen(shlex.split(start_proxy), env={"PATH": str(PROXY.parent), **variables})
        stack.enter_context(proxy)
        stack.callback(proxy.terminate)
        wait_until(lambda: proxy.poll() is not None or is_listening(port))
        browser = stack.enter_context(chromium())
        yield SimpleNamespace(url=url, address=address, console=console, browser=browser)


@pytest.fixture
def page(example):
    with example.browser.new_context(base_url=example.url, ignore_https_errors=True) as context:
        context.set_default_timeout(DEADLINE_S * 1_000)
        errors = []
        context.on("weberror", lambda error: errors.append(error.error))
        yield context.new_page()
        assert not errors


def sign_out(page, *, until_shown):
    """Another page's request that is under way can bring a refreshed cookie, and with it the session."""
    for timeout_s in growing_timeouts(8, 128):
        page.goto("/oauth2/sign_out")
        with suppress(AssertionError):
            expect(until_shown).to_be_visible(timeout=timeout_s * 1_000)
            return


def sign_in(page, user):
    page.get_by_role("button", name="Sign in with").click()
    page.get_by_label("Name").fill(user)
    page.get_by_role("button", name="Log in").click()
    expect(page.locator(".user")).to_contain_text(f"User:oidc:{user}")


@needs_programs
def test_a_browser_logs_in_through_the_proxy_works_across_refreshes_and_logs_out(site, example, page):
    page.goto("/topics/orders?live=1")
    sign_in(page, "ana")
    expect(page.locator("#progress")).to_contain_text("Live")
    send_order(site, "the first order")
    expect(page.locator("#rows")).to_contain_text("the first order")

    page.goto("/topics")
    page.get_by_role("button", name="Create topic").first.click()
    page.locator("dialog[open] [name=name]").fill("ana-notes")
    issued = len(site.issuer.issued)
    while len(site.issuer.issued) < issued + 2:
        page.wait_for_event("response")
    page.locator("dialog[open] .submit").click()
    expect(page.get_by_role("status").first).to_contain_text("ana-notes")
    (event,) = example.console.audited(kind="administration")
    assert (event["principal"], event["mechanism"], event["outcome"]) == ("User:oidc:ana", "oidc", "ok")
    written = example.console.log.read_text() + page.content()
    assert not any(each in written for each in site.issuer.issued)

    page.get_by_role("button", name="Log out").click()
    sign_in(page, "bob")
    page.goto("/topics")
    expect(page.locator("main")).not_to_contain_text(re.compile("orders|ana-notes"))


@needs_programs
def test_an_open_page_follows_a_change_of_user_and_the_end_of_the_proxys_session(page):
    page.goto("/topics")
    sign_in(page, "ana")
    page.get_by_role("button", name="Create topic").first.click()
    page.locator("dialog[open] [name=name]").fill("ana-late")
    (other := page.context.new_page()).goto("/oauth2/sign_out")
    page.locator("dialog[open] .submit").click()
    expect(page.locator("dialog[open] .answer")).to_contain_text("Your login has ended")
    # Each request without a session makes the proxy clear its cookie, which must not overtake the login.
    page.route("**/topics", lambda route: route.abort())
    sign_in(other, "bob")
    page.unroute("**/topics")
    page.locator("dialog[open] .submit").click()
    expect(page.locator("dialog[open] .answer")).to_contain_text("Reload the page")
    page.keyboard.press("Escape")
    expect(page.locator(".user")).to_contain_text("User:oidc:bob")
    sign_out(other, until_shown=page.get_by_role("button", name="Sign in with"))


@needs_programs
def test_a_page_explains_errors_of_the_proxy_and_the_cluster_and_logs_out_when_told_to(page):
    def answer(status, content_type, body, **headers):
        page.route(
            "**/topics",
            lambda it: it.fulfill(status=status, content_type=content_type, body=body, headers=headers),
        )

    page.goto("/topics")
    sign_in(page, "ana")
    page.get_by_role("button", name="Create topic").first.click()
    page.locator("dialog[open] [name=name]").fill("ana-never")
    answer(502, "text/html", "<!DOCTYPE html>")
    page.locator("dialog[open] .submit").click()
    expect(page.locator("dialog[open] .answer")).to_have_text("The request failed with status 502.")
    answer(503, "text/plain", "No quorum", **{"Console-Response": "true"})
    expect(page.locator("#disconnected")).to_have_text("The data below is out of date. No quorum")
    answer(403, "text/plain", "", **{"Console-Response": "true", "Console-Logout": "/oauth2/sign_out"})
    expect(page.get_by_role("button", name="Sign in with")).to_be_visible()


@needs_programs
def test_the_example_refuses_a_request_that_bypasses_the_proxy(site, example):
    caller = Browser(int(example.address.rpartition(":")[2]), site.issuer.token(), source="127.0.0.2")
    reply = caller.request("GET", "/topics", headers={"Host": example.url.removeprefix("https://")})
    assert reply.status == 403 and "not the console's proxy" in reply.text
    assert example.console.audited(kind="authentication", host="127.0.0.2")


# --- What a proxy may forward ---


class Browser:
    """A browser's cookie and CSRF token, with the token that the proxy adds to its requests."""

    def __init__(self, port, token, source="127.0.0.1"):
        self.port, self.token, self.source = port, token, source
        self.cookie = self.csrf = ""

    @contextmanager
    def opened(self, method, url, form="", headers=None):
        """A list gives several values of a header."""
        body = f"csrf={self.csrf}&{form}".encode() if method == "POST" else b""
        sent = {"Host": "console.test", "Origin": ORIGIN, "Cookie": self.cookie}
        sent |= {"Authorization": f"Bearer {self.token}", "Content-Length": len(body), **(headers or {})}
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, DEADLINE_S, (self.source, 0))) as to:
            to.putrequest(method, url, skip_host=True)
            for name, values in sent.items():
                for value in values if isinstance(values, list) else [values]:
                    to.putheader(name, value)
            to.endheaders(body)
            with to.getresponse() as response:
                yield response

    def request(self, method, url, form="", headers=None):
        with self.opened(method, url, form, headers) as response:
            reply = Reply(response.status, response.headers, response.read().decode())
        self.cookie = reply.headers.get("set-cookie", self.cookie).partition(";")[0]
        return reply

    def enter(self):
        self.csrf = re.search(r'name="csrf" value="([^"]+)"', self.request("GET", "/topics").text)[1]
        return self

    def create(self, topic, headers=None):
        return self.request("POST", "/topics", f"name={topic}&partitions=1", headers).status


@pytest.fixture(scope="module")
def running(site):
    log = site.folder / "audit.log"
    options = {"trusted_proxies": ("127.0.0.1",), "audit_log": log, "logout_url": "/out", **OPTIONS}
    with running_console(site.cluster.bootstrap, site.cluster.tls, **options) as running:
        yield running


@pytest.fixture
def ana(site, running):
    return Browser(running.console.port, site.issuer.token()).enter()


def sessions_of(running, user):
    return [it for it in running.console.sessions._open.values() if it.principal == f"User:oidc:{user}"]


def test_no_route_serves_a_request_that_bypasses_the_proxy(ana):
    ana.source = "127.0.0.2"
    for headers in ({}, {"Authorization": []}, {"X-Forwarded-For": "127.0.0.1"}):
        for method, path in [*ROUTES, ("GET", "/static/console.css")]:
            reply = ana.request(method, path, headers=headers)
            assert reply.status == 403 and "came from 127.0.0.2" in reply.text, path


def test_no_route_accepts_a_cookie_or_a_user_name_in_place_of_a_token(ana):
    names = ("X-Forwarded-User", "X-Forwarded-Email", "X-Auth-Request-User", "Remote-User")
    for method, path in set(ROUTES) - {("POST", "/logout")}:
        reply = ana.request(method, path, headers={"Authorization": [], **dict.fromkeys(names, "admin")})
        assert reply.status == 403 and "no bearer token" in reply.text, path
    assert "User:admin" not in ana.request("GET", "/topics", headers=dict.fromkeys(names, "admin")).text
    assert ana.request("POST", "/login", "user=console&password=secret").status == 403


def test_a_refused_token_gets_a_page_with_the_reason_and_no_redirect(site, ana):
    token = site.issuer.token
    refused = {
        "more than once": [f"Bearer {ana.token}"] * 2,
        "no bearer token": "Basic Y29uc29sZTpzZWNyZXQ=",
        "the limit is": "Bearer " + "a" * (MAX_SECRET_CHARACTERS + 1),
        "not a JWT": "Bearer é",
        "malformed": "Bearer admin",
        "has expired": f"Bearer {token(lifetime_s=-1)}",
        "another audience": f"Bearer {token(aud='elsewhere')}",
    }
    for reason, value in refused.items():
        reply = ana.request("GET", "/login", headers={"Authorization": value})
        assert (reply.status, reply.headers["location"]) == (403, None)
        assert reason in reply.text and "Log out" in reply.text and "eyJ" not in reply.text
        assert (
            ana.request("POST", "/logout", headers={"Authorization": value}).headers["refresh"]
            == "0; url=/out"
        )
    assert "eyJ" not in (site.folder / "audit.log").read_text()


def test_a_large_token_fits_beside_the_proxys_cookies(site, ana):
    ana.token = site.issuer.token(padding="a" * 8_000)
    assert ana.request("GET", "/topics", headers={"Cookie": "proxy=" + "a" * 100_000}).status == 200


def test_one_users_refused_tokens_lock_out_nobody(site, running):
    def status(token):
        return Browser(running.console.port, token).request("GET", "/status").status

    tokens = [site.issuer.token("bob", aud="elsewhere") for _ in range(MAX_ATTEMPTS_PER_ADDRESS + 1)]
    with ThreadPoolExecutor(8) as threads:
        assert set(threads.map(status, tokens)) == {403}
    assert status(site.issuer.token()) == 200


def test_parallel_first_requests_and_refreshed_tokens_share_one_session(site, running):
    first = site.issuer.token("eve")
    with ThreadPoolExecutor(6) as threads:
        tabs = list(threads.map(lambda _: Browser(running.console.port, first).enter(), range(6)))
    for tab in tabs:
        tab.token = site.issuer.token("eve")
        tab.enter()
    assert len({(each.cookie, each.csrf) for each in tabs}) == len(sessions_of(running, "eve")) == 1
    wait_until(lambda: not running.console.front.visitors.held())


def test_an_open_form_outlasts_a_refresh_a_change_of_groups_and_its_session(site, running, ana):
    assert ana.request("GET", "/topics/orders").status == 200
    ana.token = site.issuer.token(groups=[])
    assert "orders" not in ana.request("GET", "/topics").text
    assert ana.create("ana-regrouped") == 303
    running.call(running.console.sessions.end_all())
    ana.token = site.issuer.token()
    assert ana.create("ana-idle") == 303


def test_an_unattended_page_is_sent_to_the_logout_and_opens_no_new_session(running, ana):
    refresh = {"Console-Refresh": "topics.html", "Console-Session": ana.csrf}
    (session,) = (each for each in sessions_of(running, "ana") if each.csrf_token == ana.csrf)
    session.active_s -= sessions.IDLE_TIMEOUT_S / 2
    assert ana.request("GET", "/topics", headers=refresh).status == 200
    session.active_s -= sessions.IDLE_TIMEOUT_S / 2
    for _ in range(2):
        assert ana.request("GET", "/topics", headers=refresh).headers["console-logout"] == "/out"
    assert ana.enter().request("GET", "/topics", headers=refresh).status == 200


def test_a_full_console_audits_its_refusal_and_drops_a_session_whose_token_has_expired(
    site, running, monkeypatch
):
    running.call(running.console.sessions.end_all())
    monkeypatch.setattr(sessions, "MAX_SESSIONS", 1)
    first, second = (Browser(running.console.port, site.issuer.token(each)) for each in ("ana", "bob"))
    first.enter()
    assert second.request("GET", "/topics").status == 503
    wait_until(lambda: "too many sessions" in (site.folder / "audit.log").read_text())
    (session,) = sessions_of(running, "ana")
    session.forwarded = session.forwarded._replace(expires_ms=0)
    assert second.request("GET", "/topics").status == 200


def test_an_outage_is_not_called_a_failed_login_and_its_page_keeps_trying(running, ana, monkeypatch):
    async def admit(*_arguments, **_options):
        raise RefusalError(HTTPStatus.SERVICE_UNAVAILABLE, "No quorum")

    monkeypatch.setattr(running.console.front, "admit", admit)
    reply = ana.request("GET", "/topics")
    assert (reply.status, reply.headers["refresh"]) == (503, "5")
    assert "No quorum" in reply.text and not re.search("login failed|Log out", reply.text)


def test_nothing_of_a_session_carries_over_to_the_browsers_next_user(site, running, ana):
    send_order(site, "for sales only")
    offer = ana.request("GET", "/topics/orders/export?as=jsonl", headers={"HX-Request": "true"})
    assert offer.status == 200, offer.text
    export = re.search(r'href="([^"]+)"', offer.text)[1]
    assert "for sales only" in ana.request("GET", export).text
    assert ana.create("ana-secret") == 303
    with ana.opened("GET", "/topics/orders/tail") as live:
        live.readline()
        ana.token = site.issuer.token("bob")
        assert not re.search("orders|ana-secret|oidc:ana", ana.request("GET", "/topics").text)
        live.read()
    assert ana.request("GET", export).status == 404
    assert "another session" in ana.request("POST", "/logout").text
    refresh = {"Console-Refresh": "topics.html", "Console-Session": ana.csrf}
    assert ana.request("GET", "/topics", headers=refresh).headers["hx-refresh"] == "true"


def test_a_live_view_outlasts_its_token_only_if_the_proxy_has_sent_a_new_one(site, running):
    tokens = [site.issuer.token(lifetime_s=LIFETIME_S) for _ in range(2)]
    renewed, lapsed = (Browser(running.console.port, each).enter() for each in tokens)
    url, ends_s = "/topics/orders/tail", now_s() + LIFETIME_S
    with ExitStack() as stack:
        going_on, ending = (
            [stack.enter_context(browser.opened("GET", each)) for each in (url, f"{url}?value=expiry")]
            for browser in (renewed, lapsed)
        )
        renewed.token = site.issuer.token()
        renewed.enter()
        assert all(b"Live" in view.readline() for view in (*going_on, *ending))
        wait_until(lambda: now_s() > ends_s + 1)
        send_order(site, "after the expiry")
        for view in going_on:
            assert any(b"after the " in line for line in view)
        for rest in (view.read() for view in ending):
            assert b"expired" in rest and b"after the " not in rest


def test_requests_that_other_sites_forge_are_refused(site, running, ana):
    assert ana.create("ana-forged", {"Origin": "https://other.test"}) == 403
    for dest, status in {"image": 403, "iframe": 403, "empty": 403, "document": 200}.items():
        headers = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": dest}
        assert ana.request("GET", "/topics", headers=headers).status == status
    elsewhere = Browser(running.console.port, site.issuer.token()).enter()
    for ana.csrf in ("", elsewhere.csrf):
        assert ana.create("ana-forged") == 403


def test_the_audit_log_has_the_user_and_the_address_behind_the_proxy(site, ana):
    assert ana.create("ana-audited", {"X-Forwarded-For": "198.51.100.7"}) == 303
    log = site.folder / "audit.log"
    wait_until(lambda: "ana-audited" in log.read_text())
    (event,) = (each for each in log.read_text().splitlines() if "ana-audited" in each)
    assert "User:oidc:ana" in event and "198.51.100.7" in event


def test_a_cluster_that_accepts_tokens_only_on_its_coordinators_causes_no_redirect(site):
    settings = site.issuer.settings | {"authentication": "certificate,oidc", "oidc_issuer": site.issuer.url}
    with (
        testing.Cluster(secure=True, coordinator_settings=settings) as cluster,
        running_console(cluster.bootstrap, cluster.tls, trusted_proxies=("127.0.0.1",), **OPTIONS) as running,
    ):
        cluster.create_topic("orders", partitions=1)
        reply = Browser(running.console.port, site.issuer.token("admin")).request("GET", "/topics/orders")
    assert reply.headers["location"] is None and "tokens are not accepted" in reply.text.lower()


def test_the_console_does_not_start_if_the_cluster_accepts_no_tokens():
    with (
        testing.Cluster(secure=True) as cluster,
        pytest.raises(CommandError, match="accepts tokens"),
        running_console(cluster.bootstrap, cluster.tls, trusted_proxies=("127.0.0.1",), **OPTIONS),
    ):
        pass
