"""The console shows and changes a registry's subjects, for the users who have the right."""

import html
import json
import re

import pytest

from streamkeep import Acl, blocking, testing
from streamkeep.serializers.registry.admin import RegistryAdmin
from streamkeep.serializers.registry.client import Reference, Schema
from tests.support.console import Visitor, running_console, shown_in
from tests.support.schema_registry import MockRegistry

pytestmark = pytest.mark.process

ORIGIN = "https://console.test"
PASSWORD = "correct horse battery"
ODD = "<b>a/b?&"


def record(name, *fields, references=()):
    listed = [{"name": field, "type": kind, "default": {} if references else 0} for field, kind in fields]
    return Schema("AVRO", json.dumps({"type": "record", "name": name, "fields": listed}), references)


@pytest.fixture(scope="module")
def cluster():
    with testing.Cluster(secure=True, registry=True) as cluster:
        registry = RegistryAdmin(cluster.registry_url, timeout_ms=30_000)
        registry.add("shop-value", record("Hidden", ("first", "int")))
        registry.add("shop-value", record("Hidden", ("first", "int"), ("second", "int")))
        registry.add(
            ODD, record("Outer", ("inner", "Hidden"), references=(Reference("Hidden", "shop-value", 2),))
        )
        with blocking.Admin(cluster.bootstrap, tls=cluster.tls) as admin:
            admin.create_topic("shop", partitions=1)
            for user, operation in (("reader", "read"), ("describer", "describe"), ("stranger", None)):
                admin.create_user(user, PASSWORD)
                admin.add_acls([Acl(f"User:{user}", "all", "topic", "shop")])
                if operation:
                    admin.add_acls([Acl(f"User:{user}", operation, "subject", "shop", prefix=True)])
        yield cluster


@pytest.fixture(scope="module")
def log_in(cluster):
    options = {"login": True, "public_url": ORIGIN, "registry": {"schema_registry": cluster.registry_url}}
    with running_console(cluster.bootstrap, cluster.tls, **options) as running:

        def log_in(user):
            visitor = Visitor(ORIGIN, running.console.port)
            return visitor.enter(visitor.post("/login", user=user, password=PASSWORD))

        assert log_in("reader").post("/topics/shop/produce", value='{"second": 2}').status == 303
        yield log_in


def follow(visitor, page, text):
    return visitor.get(html.unescape(re.search(rf'href="([^"]+)"[^>]*>{re.escape(text)}', page)[1])).text


def test_a_record_leads_to_its_schema_its_changes_and_the_schemas_that_refer_to_it(cluster, log_in):
    admin = log_in("reader")
    with blocking.Admin(cluster.bootstrap, tls=cluster.tls) as own:
        own.add_acls(rules := [Acl("User:reader", "read", "subject", ODD)])
        page = follow(admin, admin.get("/topics/shop/record?partition=0&offset=0").text, "Avro Hidden")
        assert re.search(r'class="good">\+ +&#34;name&#34;: &#34;second', page)
        outer = follow(admin, page, html.escape(ODD))
        own.remove_acls(rules)
    assert "Outer" in outer and "shop-value, version 2" in outer and ODD not in outer


@pytest.mark.parametrize(
    ("user", "is_listed", "may_read"), [("reader", 1, 1), ("describer", 1, 0), ("stranger", 0, 0)]
)
def test_a_user_sees_only_the_schemas_that_the_acls_allow(log_in, user, is_listed, may_read):
    visitor = log_in(user)
    listed = visitor.get("/schemas?deleted=1").text
    assert ("shop-value" in listed, ">AVRO<" in listed) == (is_listed, may_read)
    pages = [visitor.get(f"/schema?{each}") for each in ("subject=shop-value", "id=2", "id=2&subject=other")]
    assert {each.status for each in pages} == {200 if may_read else 403}
    pages += [
        visitor.get("/topics/shop/record?partition=0&offset=0"),
        visitor.post("/topics/shop/produce", value='{"third": 3}'),
        visitor.post("/topics/shop/produce", value='{"third": 3}', value_subject="shop-value"),
    ]
    assert {"Hidden" in each.text for each in pages} == {may_read}
    assert html.escape(ODD) not in listed + "".join(each.text for each in pages)
    assert visitor.get("/schema?id=3").status == 403


def test_a_user_changes_only_the_subjects_that_the_acls_allow(cluster, log_in):
    visitor, registry = log_in("describer"), RegistryAdmin(cluster.registry_url, timeout_ms=30_000)
    form = {"subject": "own", "schema": '"int"', "level": "FULL", "confirm": "own", "permanent": "1"}
    changes = ("/schemas/register", "/schemas/level", "/schema/delete")
    assert {visitor.post(each, **form).status for each in ("/schemas/check", *changes)} == {403}
    with blocking.Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        admin.add_acls([Acl("User:describer", "all", "subject", "own")])
    assert visitor.post("/schemas/register", **form, references="Hidden=shop-value:1").status == 403
    assert visitor.post("/schemas/level", level="NONE").status == 403
    assert [visitor.post(each, **form).status for each in changes[:2]] == [303, 303]
    assert (registry.version_numbers("own"), registry.config("own")) == ([1], {"compatibility": "FULL"})
    assert "would accept" in visitor.post("/schemas/check", **form).text
    for path in ("/schemas/check", "/schemas/register"):
        assert "cannot read the data" in visitor.post(path, **form | {"schema": '"string"'}).text
    form |= shown_in(visitor.get("/schema?subject=own"))
    assert visitor.post("/schema/delete", **form | {"confirm": ""}).status == 400
    assert visitor.post("/schema/delete", **form).status == 303
    assert "own" not in registry.subjects(deleted=True)


def test_a_failing_registry_is_not_blamed_on_the_cluster(cluster):
    with MockRegistry() as registry:
        registry.status = 401
        with running_console(
            cluster.bootstrap, cluster.tls, registry={"schema_registry": registry.url}
        ) as running:
            visitor = Visitor.by_link(running.console.link.url)
            for page in (visitor.get("/schemas").text, visitor.get("/schema?id=1").text):
                assert f"schema registry at {registry.url}" in page and "cluster cannot" not in page
