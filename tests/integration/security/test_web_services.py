"""What the registry, the console and the gateway promise alike, on a secured cluster of real processes."""

import re
from contextlib import ExitStack, suppress
from pathlib import Path
from types import SimpleNamespace

import grpc
import pytest

from streamctl.console.pages import SECTIONS
from streamctl.console.sessions import MAX_SESSIONS_PER_USER
from streamkeep import Acl, Password, Token, blocking
from streamkeep.gateway.v1.gateway_pb2 import DESCRIPTOR
from streamkeep.testing import Cluster
from streamkeep_services.gateway.http.routes import ROUTES as GATEWAY_ROUTES
from streamkeep_services.registry.routes import ROUTES
from tests.integration.security.provider import Provider, now_s
from tests.support.console import Visitor, wait_until
from tests.support.ports import reserve_address
from tests.support.secured_services import authorization, https_flags, running_registry, running_service
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.process

ORIGIN = "https://console.test"
SCHEMA = {"schema": '"string"'}
PUBLIC = {
    "registry GET /",
    "registry GET /v1/metadata/id",
    "console GET /login",
    "console POST /login",
    "gateway GET /healthz",
    "gateway GET /readyz",
    "gateway GET /openapi.json",
}
CONSOLE_ROUTES = [(each.method, each.path) for section in SECTIONS for each in section.endpoints]
LIFETIME_S = 10


@pytest.fixture(scope="module")
def web(tmp_path_factory):
    folder, proxy = tmp_path_factory.mktemp("web"), "--trusted-proxy=127.0.0.1"
    provider, address = Provider(folder), reserve_address()
    settings = provider.settings | {
        "authentication": "certificate,scram,oidc",
        "oidc_clock_skew_ms": "0",
        "oidc_groups_claim": "groups",
    }
    with ExitStack() as stack:
        enter = stack.enter_context
        cluster = enter(Cluster(secure=True, coordinator_settings=settings, broker_settings=settings))
        admin = enter(blocking.Admin(cluster.bootstrap, tls=cluster.tls))
        admin.add_acls(
            [
                Acl("User:console", "all", "subject", "*"),
                Acl("Group:sales", "all", "subject", "sales", prefix=True),
                Acl("Group:interns", "all", "subject", "*", deny=True),
                Acl("User:remote", "all", "subject", "*", host="198.51.100.0/24"),
            ]
        )
        registry = enter(running_registry(cluster, folder, proxy))
        (folder / "token").write_text(provider.token("console"))
        flags = [
            *("--login", f"--listen={address}", f"--public-url={ORIGIN}", "--hsts", proxy),
            *(f"--schema-registry={registry.url}", f"--schema-registry-ca-file={registry.ca_file}"),
            f"--schema-registry-token-file={folder / 'token'}",
        ]
        console = enter(running_service(cluster, folder, "console", *flags))
        port, rpc_address = int(address.rpartition(":")[2]), reserve_address()
        flags = ["--login", "--listen=localhost:0", f"--grpc-listen={rpc_address}", *https_flags(cluster)]
        gateway = enter(running_service(cluster, folder, "gateway", *flags))
        trust = grpc.ssl_channel_credentials(Path(gateway.ca_file).read_bytes())
        channel = enter(grpc.secure_channel(rpc_address, trust, [("grpc.enable_http_proxy", 0)]))
        services = {"registry": registry, "console": console, "gateway": gateway}
        yield SimpleNamespace(admin=admin, provider=provider, port=port, channel=channel, **services)


def browser(web, credentials):
    visitor = Visitor(ORIGIN, web.port)
    if credentials is not None:
        names = ("user", "password") if isinstance(credentials, Password) else ("token",)
        visitor.enter(visitor.post("/login", **{each: getattr(credentials, each) for each in names}))
    return visitor


def filled(path):
    return re.sub(r"\{\w+\}", "1", path)


def console_serves(visitor, method, path):
    reply = visitor.request(method, filled(path))
    return reply.status != 401 and not reply.headers.get("location", "").startswith("/login?")


def served_routes(web, credentials, browsers):
    """Return the routes that do not turn the caller away. `browsers` has one for each console route."""
    served = {
        f"console {method} {path}"
        for (method, path), visitor in zip(CONSOLE_ROUTES, browsers, strict=True)
        if console_serves(visitor, method, path)
    }
    routes = [("registry", each.method, "/" + "/".join(each.segments)) for each in ROUTES]
    routes += [("gateway", each.method, each.path) for each in GATEWAY_ROUTES]
    served |= {" ".join(each) for each in routes if serves(web, credentials, *each)}
    rpcs = [
        f"/{it.full_name}/{each.name}" for it in DESCRIPTOR.services_by_name.values() for each in it.methods
    ]
    return served | {each for each in rpcs if serves_rpc(web, credentials, each)}


def serves(web, credentials, service, method, path):
    return getattr(web, service).call(credentials, method, filled(path))[0] not in (401, 429)


def serves_rpc(web, credentials, path):
    metadata = [("authorization", authorization(credentials))] if credentials else []
    call = web.channel.stream_stream(path)(iter([b""]), DEADLINE_S, metadata)
    with suppress(grpc.RpcError):
        list(call)
    return call.code() != grpc.StatusCode.UNAUTHENTICATED and "Too many logins" not in call.details()


def admissions(web, credentials):
    """Ask the routes that remember an earlier check."""
    routes = (("registry", "GET", "/schemas/ids/1"), ("gateway", "GET", "/v1/topics/absent/records"))
    return {serves(web, credentials, *each) for each in routes}


def missing(web):
    return None, [browser(web, None)] * len(CONSOLE_ROUTES)


def expired(web):
    token, ends_s = Token(web.provider.token("brief", lifetime_s=LIFETIME_S)), now_s() + LIFETIME_S
    visitor = browser(web, token)
    assert admissions(web, token) == {True}
    wait_until(lambda: now_s() >= ends_s)
    return token, [visitor] * len(CONSOLE_ROUTES)


def revoked(web):
    """A refusal ends a session, so each route gets its own."""
    users = [Password(f"leaver{it // MAX_SESSIONS_PER_USER}", "secret") for it in range(len(CONSOLE_ROUTES))]
    for each in set(users):
        web.admin.create_user(each.user, each.password)
    browsers = [browser(web, each) for each in users]
    assert admissions(web, users[0]) == {True}
    web.admin.set_password(users[0].user, "another")
    for each in set(users) - {users[0]}:
        web.admin.delete_user(each.user)
    wait_until(lambda: admissions(web, users[0]) == {False})
    return users[0], browsers


@pytest.mark.parametrize("lapse", [missing, expired, revoked])
def test_every_route_refuses_invalid_credentials_or_is_listed_as_public(web, lapse):
    assert served_routes(web, *lapse(web)) == PUBLIC


def test_the_first_request_after_a_users_deletion_changes_no_schema(web):
    web.admin.create_user("owner", "secret")
    web.admin.add_acls([Acl("User:owner", "all", "subject", "kept")])
    visitor = browser(web, Password("owner", "secret"))
    assert visitor.post("/schemas/register", subject="kept", **SCHEMA).status == 303
    assert web.registry.call(Password("owner", "secret"), "GET", "/subjects")[0] == 200
    web.admin.delete_user("owner")
    assert visitor.post("/schema/delete", subject="kept", confirm="kept").status == 401
    assert web.registry.call(Password("owner", "secret"), "DELETE", "/subjects/kept")[0] == 401


def registers(web, token, subject, headers=None):
    """Return the statuses with which the registry and the console answer a registration."""
    form = {"subject": subject, **SCHEMA}
    return (
        web.registry.call(token, "POST", f"/subjects/{subject}/versions", SCHEMA, headers)[0],
        browser(web, token).request("POST", "/schemas/register", form, headers).status,
    )


def test_each_token_of_a_user_has_the_rights_of_its_own_groups_and_deny_wins(web):
    tokens = [Token(web.provider.token("ann", groups=each)) for each in (["sales"], [], ["sales", "interns"])]
    assert [registers(web, each, "sales-value") for each in tokens] == [(200, 303), (403, 403), (403, 403)]
    query = "principal=User:ann&operation=read&resource_type=subject&name=sales&groups=Group:a,+Group:sales"
    assert (
        "Group:sales" in browser(web, Token(web.provider.token("admin"))).get(f"/access/check?{query}").text
    )


def test_rules_and_audit_events_see_the_real_user_and_the_address_behind_a_trusted_proxy(web):
    token = Token(web.provider.token("remote"))
    assert registers(web, token, "far", {"X-Forwarded-For": "198.51.100.7"}) == (200, 303)
    for _ in range(2):
        assert registers(web, token, "far", {"X-Forwarded-For": "198.51.100.7, 192.0.2.1"}) == (403, 403)
    for service in (web.registry, web.console):
        change, *refusals = service.audited(principal="User:remote")
        assert (change["host"], change["request"]["subject"], change["outcome"]) == (
            "198.51.100.7",
            "far",
            "ok",
        )
        assert [(it["kind"], it["host"]) for it in refusals] == [("authorization", "192.0.2.1")] * 2
        assert token.token not in service.log.read_text()


def test_a_refused_token_gets_the_reason(web):
    token = Token(web.provider.token(aud="elsewhere"))
    status, text = web.registry.call(token, "GET", "/subjects")
    assert status == 401 and "audience" in text and token.token not in text


def test_a_failed_login_is_audited_without_its_password(web):
    proxied = {"X-Forwarded-For": "192.0.2.2"}
    web.registry.call(Password("a\nb", "hunter2"), "GET", "/subjects", headers=proxied)
    reply = browser(web, None).request("POST", "/login", {"user": "a\nb", "password": "hunter2"}, proxied)
    assert reply.headers["strict-transport-security"] == "max-age=31536000"
    for service in (web.registry, web.console):
        assert len(service.audited(kind="authentication", user="a\nb")) == 1
        assert "hunter2" not in service.log.read_text()
