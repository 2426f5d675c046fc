"""The console's audit log never calls a refusal allowed, however the refusal reaches the page."""

import json
import re
from html import unescape

import pytest

from streamkeep import Acl, blocking, testing
from tests.support.console import Visitor, running_console, shown_in, wait_until

pytestmark = pytest.mark.process

ORIGIN = "https://console.test"


def prepare(cluster, admin):
    for name in ("shop", "secret", "__connect"):
        admin.create_topic(name, partitions=1)
    for name in ("ann", "admin"):
        admin.create_user(name, "password")
    admin.add_acls([Acl("User:ann", "read", "topic", "shop"), Acl("User:ann", "describe", "topic", "seen")])
    admin.create_topic("seen", partitions=1)
    with blocking.Producer(cluster.bootstrap, tls=cluster.tls) as producer:
        for name in ("shop", "seen"):
            producer.send(name, b"order").result()


def test_denied_and_hidden_targets_are_refusals_and_a_missing_one_is_not(tmp_path):
    log = tmp_path / "audit.jsonl"

    def events():
        lines = log.read_text().split("\n")[:-1] if log.exists() else []
        return [(each["rpc"], each["kind"], each["allowed"]) for each in map(json.loads, lines)]

    with testing.Cluster(secure=True) as cluster, blocking.Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        prepare(cluster, admin)
        options = {"login": True, "public_url": ORIGIN, "audit_log": log}
        with running_console(cluster.bootstrap, cluster.tls, **options) as running:
            ann, root = Visitor(ORIGIN, running.console.port), Visitor(ORIGIN, running.console.port)
            ann.enter(ann.post("/login", user="ann", password="password"))
            root.enter(root.post("/login", user="admin", password="password"))
            preview = re.findall(r'name="(plan|shown)" value="([^"]*)"', ann.get("/topics/shop/empty").text)
            refused = {
                "/topics/shop/empty": {"confirm": "shop", **{name: unescape(it) for name, it in preview}},
                "/topics/shop/produce": {"value": "tea"},
                "/topics/shop/delete": {"confirm": "shop", **shown_in(ann.get("/topics/shop/losses"))},
                "/topics/secret/empty": {"confirm": "secret"},
                "/topics/secret/delete": {"confirm": "secret"},
                "/topics/secret/produce": {"value": "tea"},
                "/connector": {"name": "export", "verb": "pause"},
                "/search": {"topic": "seen"},
            }
            answers = {path: ann.post(path, **form) for path, form in refused.items()}
            root.post("/topics/missing/delete", confirm="missing")
            wait_until(lambda: any("missing" in each[0] for each in events()))
    assert events() == [
        *((f"POST {path}", "authorization", False) for path in refused),
        ("POST /topics/missing/delete", "administration", True),
    ]
    assert answers["/topics/secret/delete"].status == 404, "the user must not learn that it exists"
    assert "needs `write` on it" in answers["/topics/shop/produce"].text
