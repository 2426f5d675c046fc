"""The options of single sign-on, and the header in which a proxy forwards a token."""

import pytest
import yaml

from streamctl.console.options import ConsoleOptions
from streamctl.console.proxy_login import forwarded_token
from streamkeep import Tls
from streamkeep.security import ClientSecurity
from streamkeep_services.web.addresses import is_among
from streamkeep_services.web.refusals import RefusalError
from tests.support.cli.command_tree import parse
from tests.support.documents import blocks
from tests.unit.deploy.chart import CHART, NAME, helm, named, pod_of, release

VALID = {
    "security": ClientSecurity(Tls()),
    "login": True,
    "public_url": "https://console.test",
    "trusted_proxies": ("10.0.0.0/8",),
    "token_header": "Authorization",
    "logout_url": "/oauth2/sign_out?rd=https%3A%2F%2Flogin.test",
}


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"trusted_proxies": ()}, "needs --trusted-proxy"),
        ({"login": False}, "needs --login"),
        ({"security": ClientSecurity()}, "a cluster with TLS and authentication"),
        ({"token_header": None}, "--logout-url needs --token-header"),
        *(({"token_header": each}, "name of a header") for each in ("", "Authorization: Bearer")),
        *(
            ({"logout_url": each}, "takes a path")
            for each in ("", "out", "//a.test", "javascript:a", "/a\nb")
        ),
    ],
)
def test_incomplete_or_unsafe_options_are_refused(change, message):
    ConsoleOptions("test", "unused.invalid:1", **VALID)
    with pytest.raises(ValueError, match=message):
        ConsoleOptions("test", "unused.invalid:1", **VALID | change)


def test_only_the_authorization_header_needs_the_word_bearer():
    assert forwarded_token("authorization", ["bearer a.b.c"]) == "a.b.c"
    assert {forwarded_token("X-Token", [each]) for each in ("a.b.c", "Bearer a.b.c")} == {"a.b.c"}
    with pytest.raises(RefusalError):
        forwarded_token("authorization", ["a.b.c"])


@pytest.mark.parametrize("values", [[], [""], ["a", "a"], ["", "a"], ["Bearer a, Bearer b"], ["Basic YTpi"]])
def test_a_header_without_exactly_one_token_is_refused(values):
    with pytest.raises(RefusalError):
        forwarded_token("X-Token", values)


def test_a_proxy_is_recognized_on_a_listener_for_both_address_families():
    peers = ("10.0.0.1", "::ffff:10.0.0.1", "11.0.0.1", "::1", "")
    assert [is_among(each, ["10.0.0.0/8"]) for each in peers] == [True, True, False, False, False]


def test_the_references_chart_values_start_a_console_that_only_the_proxy_can_reach():
    (values,) = (yaml.safe_load(each.text) for each in blocks("docs/reference/console.md"))
    resources = release(values)
    (container,) = pod_of(named(resources, "Deployment", f"{NAME}-console"))["spec"]["containers"]
    parse(container["args"])
    assert {"--login", "--token-header=Authorization"} <= set(container["args"])
    assert "tcpSocket" in container["readinessProbe"]
    (rule,) = named(resources, "NetworkPolicy", f"{NAME}-console")["spec"]["ingress"]
    assert rule["from"] == values["networkPolicy"]["ingress"]
    values["console"]["args"] = ["--token-header", "Authorization"]
    assert "needs --trusted-proxy" in helm("template", CHART, values=values).stderr
