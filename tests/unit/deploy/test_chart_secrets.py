"""The chart's job creates a CA and passwords once, renews certificates, and refuses to lock clients out."""

import copy
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

import pytest
from cryptography import x509
from cryptography.x509.verification import PolicyBuilder, Store

from streamkeep_chart import certificates, guards
from streamkeep_chart.kubernetes import secret_data, secret_files
from streamkeep_chart.plan import JobError
from streamkeep_chart.secrets import create_passwords, issue_certificates
from tests.unit.deploy.chart import NAME, SWITCHES, MemoryNamespace, named, plan_of, pod_of, release

NOW = datetime(2030, 1, 1, tzinfo=UTC)
VALUES = SWITCHES["declared"] | SWITCHES["node-ports"] | SWITCHES["registry"]
CA, BROKER = ("secrets", f"{NAME}-ca"), ("secrets", f"{NAME}-broker-tls")


def prepare(namespace, values=VALUES, days=0):
    """Returns the names of the objects that it has changed."""
    plan, before = plan_of(values), copy.deepcopy(namespace.objects)
    issue_certificates(plan, namespace, NOW + timedelta(days=days), allow_new_ca=plan.allow_new_ca)
    create_passwords(plan, namespace)
    return {key[1].removeprefix(f"{NAME}-") for key, it in namespace.objects.items() if it != before.get(key)}


@pytest.fixture
def namespace():
    installed = MemoryNamespace()
    prepare(installed)
    return installed


def verify(namespace, name, days=0):
    ca = x509.load_pem_x509_certificate(namespace.get("configmaps", f"{NAME}-ca")["data"]["ca.crt"].encode())
    policy = PolicyBuilder().store(Store([ca])).time(NOW + timedelta(days=days))
    leaf = x509.load_pem_x509_certificate(secret_files(namespace.get(*BROKER))["tls.crt"])
    policy.build_server_verifier(name).verify(leaf, [])


def test_a_strict_client_accepts_a_broker_by_each_of_its_names(namespace):
    for name in (
        "streamkeep",
        f"{NAME}-kafka",
        f"{NAME}-broker-3.web.svc",
        f"{NAME}-kafka.web.svc.cluster.local",
    ):
        verify(namespace, x509.DNSName(name))
    verify(namespace, x509.IPAddress(ip_address("192.0.2.1")))


def test_an_upgrade_changes_only_the_certificate_whose_names_change(namespace):
    assert prepare(namespace, days=200) == set()
    assert prepare(namespace, VALUES | {"brokers": {"count": 4}}) == {"broker-tls"}
    verify(namespace, x509.DNSName(f"{NAME}-broker-4.web.svc"))


def test_certificates_are_renewed_by_the_same_ca(namespace):
    assert prepare(namespace, days=250) == {"coordinator-tls", "broker-tls", "admin-tls", "registry-tls"}
    verify(namespace, x509.DNSName("streamkeep"), days=600)


@pytest.mark.parametrize("other", [None, certificates.new_ca("other", NOW)], ids=["lost", "replaced"])
def test_the_ca_of_the_certificates_in_use_is_replaced_only_on_request(namespace, other):
    if other:
        namespace.objects[CA]["data"] = secret_data(other)
    else:
        del namespace.objects[CA]
    before = copy.deepcopy(namespace.objects)
    with pytest.raises(JobError, match="allowNewCa"):
        prepare(namespace)
    assert namespace.objects == before
    assert "user-shop" not in prepare(namespace, VALUES | {"certificates": {"allowNewCa": True}})
    verify(namespace, x509.DNSName("streamkeep"))


@pytest.mark.parametrize("job", ["prepare", "renew"])
def test_the_role_of_a_job_allows_what_it_does(namespace, job):
    prepare(namespace, days=300)
    guards.check_trust(plan_of(VALUES), namespace)
    rules = named(release(VALUES), "Role", f"{NAME}-{job}")["rules"]
    for verb, kind, name in namespace.calls:
        assert any(
            verb in rule["verbs"] and kind in rule["resources"] and name in rule.get("resourceNames", [name])
            for rule in rules
        ), (verb, kind, name)


@pytest.mark.parametrize("before", ["default", "dev", "cert-manager", "own-issuer", "existing"])
@pytest.mark.parametrize("after", ["default", "dev", "cert-manager", "own-issuer", "existing"])
def test_no_upgrade_or_reinstallation_changes_the_source_of_certificates_by_accident(before, after):
    installed = MemoryNamespace(release(SWITCHES[before]))
    if before == after:
        guards.check_trust(plan_of(SWITCHES[after]), installed)
    else:
        with pytest.raises(JobError, match="allowNewCa"):
            guards.check_trust(plan_of(SWITCHES[after]), installed)


def test_an_upgrade_cannot_replace_the_cluster_with_one_of_another_name():
    named_by_user = {"fullnameOverride": "events"}
    guards.check_volumes(plan_of({}), MemoryNamespace(release({}) + release(named_by_user, "depot")))
    with pytest.raises(JobError, match="fullnameOverride=events"):
        guards.check_volumes(plan_of({}), MemoryNamespace(release(named_by_user)))


def test_a_broker_is_not_added_that_an_existing_certificate_does_not_name():
    namespace, ca = MemoryNamespace(), certificates.new_ca("theirs", NOW)
    three, four = (plan_of(SWITCHES["existing"] | {"brokers": {"count": count}}) for count in (3, 4))

    def provide(names):
        namespace.objects["secrets", "mine"] = {
            "data": secret_data(certificates.issue(ca, "broker", names, NOW))
        }

    provide(next(each.required for each in three.certificates if each.role == "broker"))
    guards.check_host_names(three, namespace)
    with pytest.raises(JobError, match=f"add {NAME}-broker-4.web.svc to it"):
        guards.check_host_names(four, namespace)
    provide(["streamkeep", "*.web.svc"])
    guards.check_host_names(four, namespace)


async def test_an_upgrade_that_removes_no_server_does_not_need_the_cluster():
    await guards.check_removals(plan_of({}), MemoryNamespace(release({})), environment={})


async def test_earlier_values_do_not_bind_once_the_volumes_are_deleted():
    left, plan = MemoryNamespace(release(SWITCHES["tier"])), plan_of(SWITCHES["dev"])
    left.objects = {key: each for key, each in left.objects.items() if key[0] == "configmaps"}
    assert [each["metadata"]["labels"]["streamkeep/cluster"] for each in left.objects.values()] == [NAME]
    guards.check_trust(plan, left)
    await guards.check_removals(plan, left, environment={})


def test_an_issuer_of_another_group_is_another_source():
    def trust(**group):
        return plan_of({"certificates": {"source": "certManager", "issuerRef": {"name": "a", **group}}}).trust

    assert trust() == trust(group="cert-manager.io") != trust(group="example.com")


def test_installing_again_cannot_leave_volumes_behind():
    plan, namespace = plan_of({}), MemoryNamespace()

    def claim(name, **more):
        metadata = {"name": name, "labels": plan.labels, **more}
        namespace.objects["persistentvolumeclaims", name] = {"metadata": metadata}

    claim("data-events-broker-1")
    with pytest.raises(JobError, match="fullnameOverride=events"):
        guards.check_volumes(plan, namespace)
    claim(f"data-{NAME}-broker-1")
    claim(f"data2-{NAME}-broker-4")
    claim(f"data2-{NAME}-broker-3", deletionTimestamp="2030-01-01T00:00:00Z")
    guards.check_volumes(plan, namespace)
    claim(f"data2-{NAME}-broker-1")
    with pytest.raises(JobError, match=f"data2-{NAME}-broker-1"):
        guards.check_volumes(plan, namespace)


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ({"brokers": {"settings": {"max_in_flight_bytes": 1}}}, "max_in_flight_bytes"),
        ({"brokers": {"settings": {"stop_timeout_ms": "15s"}}}, "after 60 s"),
        ({"topics": [{"name": "a", "settings": {"retention_ms": "soon"}}]}, "retention_ms"),
    ],
)
def test_a_setting_that_cannot_take_effect_is_refused_before_a_server_restarts(values, reason):
    guards.check_settings(plan_of(SWITCHES["service-accounts"]))
    with pytest.raises(JobError, match=reason):
        guards.check_settings(plan_of(values))


def test_the_guard_knows_how_long_pods_may_take_to_stop():
    for role, seconds in guards.GRACE_S.items():
        pod = pod_of(named(release({}), "StatefulSet", f"{NAME}-{role}"))
        assert pod["spec"]["terminationGracePeriodSeconds"] == seconds
