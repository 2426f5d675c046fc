"""Looking at what one may see leaves no denial in the cluster's audit log."""

import json

import pytest

from streamctl.commands.acl.roles import role_acls
from streamkeep import Acl, blocking, testing
from tests.support.console import Visitor, running_console, wait_until
from tests.support.kafka.secured import secured_cluster

pytestmark = pytest.mark.process

ORIGIN = "https://console.test"
PAGES = "/ /status /topics /topics/shop /groups /group?name=shop /queues /cluster"


def test_a_team_member_is_denied_only_what_they_ask_for(tmp_path):
    with secured_cluster(tmp_path) as secured:
        admin, cluster = secured.admin, secured.cluster
        for name in ("shop", "secret"):
            admin.create_topic(name, partitions=1)
            admin.create_queue(f"{name}-jobs", topic=name)
            admin.alter_group_offsets(name, {(name, 0): 0})
        admin.create_user("ann", "password")
        admin.add_acls(
            role_acls("reader", "User:ann", {"topic": ["shop"], "group": ["shop"]}, prefix=True, host="*")
        )
        admin.add_acls([Acl("Group:oidc:operators", "describe", "cluster")])

        def denied():
            lines = secured.coordinator_audit_log.read_text().split("\n")[:-1]
            events = [*map(json.loads, lines), *secured.audited()]
            return [(each["rpc"], each["name"]) for each in events if each["kind"] == "authorization"]

        with running_console(cluster.bootstrap, cluster.tls, login=True, public_url=ORIGIN) as running:
            visitor = Visitor(ORIGIN, running.console.port)
            visitor.enter(visitor.post("/login", user="ann", password="password"))
            assert {visitor.get(each).status for each in PAGES.split()} == {200}
            assert visitor.get("/access").status == 403
        wait_until(lambda: ("ListAcls", "") in denied())
        assert denied() == [("ListAcls", "")]


def test_removing_a_rule_that_denies_says_if_that_widens_access():
    with testing.Cluster(secure=True) as cluster, blocking.Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        admin.create_user("admin", "password")
        admin.add_acls([Acl("User:*", "read", "topic", "*"), Acl("User:a", "read", "topic", "t", deny=True)])
        with running_console(cluster.bootstrap, cluster.tls, login=True, public_url=ORIGIN) as running:
            visitor = Visitor(ORIGIN, running.console.port)
            visitor.enter(visitor.post("/login", user="admin", password="password"))
            visitor.post("/access/remove?principal=User:a&operation=read&resource_type=topic&name=t&deny=1")
            assert "widens access" in visitor.get("/access").text
