"""The access check of `streamctl` and the console agrees with what the cluster does."""

import json

import pytest

from streamkeep import Acl, blocking, testing
from tests.integration.console.test_health import streamctl, words
from tests.support.console import Visitor, running_console

pytestmark = pytest.mark.process

ORIGIN = "https://console.test"
READING = "principal=User:eve&operation=read&resource_type=topic&name=t"


def test_a_cluster_that_enforces_no_rules_allows_what_they_deny_and_says_so():
    with testing.Cluster() as cluster, running_console(cluster.bootstrap) as running:
        visitor = Visitor.by_link(running.console.link.url)
        assert "ACLs are not enforced" in words(visitor.get("/access"))
        visitor.post(f"/access/add?{READING}&deny=1")
        answer = words(visitor.get(f"/access/check?{READING}"))
        assert answer.startswith("Allowed. ACLs are not enforced") and answer.count("not enforced") == 1
        checked = streamctl(cluster, "acl", "check", "User:eve", "read", "--topic", "t", "-o", "json")
    assert (checked.exit_code, json.loads(checked.stdout)["allowed"]) == (0, True)
    assert "If they were: denied" in checked.stdout


def test_the_page_asks_for_an_address_that_matters_and_shows_the_warnings_of_the_cluster():
    with testing.Cluster(secure=True) as cluster, blocking.Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        admin.create_user("admin", "password")
        admin.create_user("eve", "password")
        admin.add_acls([Acl("User:eve", "read", "topic", "t", host="127.0.0.1")])
        with running_console(cluster.bootstrap, cluster.tls, login=True, public_url=ORIGIN) as running:
            visitor = Visitor(ORIGIN, running.console.port)
            visitor.enter(visitor.post("/login", user="admin", password="password"))
            for host, answer in (("", "It depends."), ("127.0.0.1", "Allowed."), ("127.0.0.2", "Denied.")):
                said = words(visitor.get(f"/access/check?{READING}&host={host}"))
                assert said.startswith(answer) and "`" not in said
            misspelt, warning = READING.replace("eve", "Eve"), "does not match 'User:eve'"
            assert warning in words(visitor.get(f"/access/check?{misspelt}"))
            visitor.post(f"/access/add?{misspelt}&deny=1")
            page = visitor.get("/access")
            assert warning in words(page) and "not enforced" not in page.text
            assert page.text.count("Removing a denial widens access") == 1
