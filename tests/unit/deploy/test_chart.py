"""What can be known of the Helm chart without a cluster."""

import asyncio
import json
import re
import shutil
import subprocess

import kubernetes_validate
import pytest
import yaml

from streamkeep_chart.guards import check_settings
from streamkeep_chart.plan import JobError
from streamkeep_chart.provision import until_replaced
from streamkeep_common.settings import (
    BROKER_SETTINGS,
    COORDINATOR_SETTINGS,
    BrokerSettings,
    CoordinatorSettings,
)
from streamkeep_common.settings.load import load
from tests.support.documents import blocks
from tests.unit.deploy.chart import CHART, NAME, SWITCHES, helm, named, plan_of, pod_of, release
from tests.unit.deploy.manifests import image_environment, of_kind

CUSTOM_KINDS = ("Issuer", "Certificate", "PodMonitor", "PrometheusRule")
SERVERS = {
    "broker": (BROKER_SETTINGS, BrokerSettings),
    "coordinator": (COORDINATOR_SETTINGS, CoordinatorSettings),
}
EVERYTHING = {
    key: value
    for name in (
        "racks",
        "load-balancers",
        "registry",
        "gateway",
        "console",
        "connect",
        "mirror",
        "backup",
        "monitoring",
    )
    for key, value in SWITCHES[name].items()
}


@pytest.fixture(params=SWITCHES)
def values(request):
    return SWITCHES[request.param]


def settings_of(resources, role, number, folder):
    """As the server in that pod loads them."""
    for key, text in named(resources, "ConfigMap", f"{NAME}-addresses")["data"].items():
        (folder / key).write_text(text)
    (folder / "zone").write_text("a")
    (container,) = pod_of(named(resources, "StatefulSet", f"{NAME}-{role}"))["spec"]["containers"]
    environment = image_environment() | {
        each["name"]: each.get("value", str(number))
        .replace("/addresses/$(POD_NAME)", f"{folder}/{NAME}-{role}-{number}")
        .replace("/zone/name", f"{folder}/zone")
        for each in container["env"]
    }
    table, kind = SERVERS[role]
    return kind.of(load(table, environment=environment, flags={}).texts)


def test_each_switch_passes_lint_and_gives_resources_that_kubernetes_takes(values):
    done = helm("lint", "--strict", CHART, values=values)
    assert done.returncode == 0, done.stdout
    for resource in release(values):
        if resource["kind"] not in CUSTOM_KINDS and json.dumps(resource) not in VALIDATED:
            kubernetes_validate.validate(resource, "1.34", strict=True)
            VALIDATED.add(json.dumps(resource))


VALIDATED = set()
"""Most resources are the same for every switch, and validating one is slow."""


def test_every_advertised_address_has_a_service_an_open_port_and_a_certificate(values, tmp_path):
    resources, plan = release(values), plan_of(values)
    names = {
        each.role: each.required + plan.outside_names * bool(plan.outside_secret)
        for each in plan.certificates
    }
    policies = {
        each["metadata"]["name"]: each["spec"]["ingress"] for each in of_kind(resources, "NetworkPolicy")
    }
    for role, count in (("coordinator", plan.coordinators), ("broker", plan.brokers)):
        for number in range(1, count + 1):
            pod = f"{NAME}-{role}-{number}"
            for listener in settings_of(resources, role, number, tmp_path).all_listeners:
                host, _, port = listener.advertised.rpartition(":")
                is_outside = listener.name.endswith("outside")
                assert is_outside or host == f"{pod}.web.svc"
                assert not names or host in names[role]
                service = named(resources, "Service", pod + "-outside" * is_outside)["spec"]
                assert service["selector"] == {"statefulset.kubernetes.io/pod-name": pod}
                assert "clusterIP" not in service
                routes = {int(port): int(listener.listen.rpartition(":")[2])}
                if listener.record_port:
                    routes[listener.advertised_record_port or listener.record_port] = listener.record_port
                assert routes.items() <= {
                    (it.get("nodePort", it["port"]), it["port"]) for it in service["ports"]
                }
                allowed = {it["port"] for rule in policies.get(f"{NAME}-{role}", ()) for it in rule["ports"]}
                assert not policies or set(routes.values()) <= allowed


def test_a_broker_without_a_service_does_not_start(tmp_path):
    with pytest.raises(Exception, match=r"ADVERTISED_FILE.*cannot be read"):
        settings_of(release({}), "broker", 4, tmp_path)


def test_pods_mount_only_what_the_release_or_its_values_provide(values):
    resources, plan = release(values), plan_of(values)
    made = {(each["kind"], each["metadata"]["name"]) for each in resources}
    secrets = {each.secret for each in plan.certificates}
    if plan.trust.startswith("certManager"):
        assert secrets <= {each["spec"]["secretName"] for each in of_kind(resources, "Certificate")}
    for pod in filter(None, map(pod_of, resources)):
        spec = pod["spec"]
        assert "serviceAccountName" not in spec or ("ServiceAccount", spec["serviceAccountName"]) in made
        for volume in spec["volumes"]:
            assert "configMap" not in volume or ("ConfigMap", volume["configMap"]["name"]) in made
            if secret := volume.get("secret", {}).get("secretName"):
                assert secret in secrets or f'"{secret}"' in json.dumps(values)


def test_releases_share_no_name_and_select_only_their_own_pods():
    long = "a" * 52
    places = [
        ("shop", "web"),
        ("depot", "web"),
        ("shop", "staging"),
        (f"{long}1", "web"),
        (f"{long}2", "web"),
    ]
    releases = [release(EVERYTHING, *each) for each in places]
    names = [
        (it["kind"], it["metadata"].get("namespace"), it["metadata"]["name"])
        for each in releases
        for it in each
    ]
    assert len(set(names)) == len(names)
    limits = {"Service": 63, "Job": 63, "StatefulSet": 52, "CronJob": 52}
    assert all(len(name) <= limits.get(kind, 253) for kind, _, name in names)
    for (name, namespace), resources in zip(places, releases, strict=True):
        (binding,) = of_kind(resources, "ClusterRoleBinding")
        assert [each["namespace"] for each in binding["subjects"]] == [namespace]
        for resource in resources:
            spec = resource.get("spec", {})
            if selector := spec.get("selector") or spec.get("podSelector"):
                labels = selector.get("matchLabels", selector)
                assert labels.get("app.kubernetes.io/instance") == name or "pod-name" in next(iter(labels))


def test_only_racks_need_a_cluster_administrator(values):
    assert all("namespace" in each["metadata"] for each in release(values)) == (
        values is not SWITCHES["racks"]
    )


def test_rendering_again_changes_nothing_and_makes_no_secret():
    values = EVERYTHING | SWITCHES["declared"]
    first, second = (helm("template", "shop", CHART, values=values).stdout for _ in range(2))
    assert first == second
    assert not of_kind(release(values), "Secret")


def test_another_number_of_brokers_restarts_no_server_but_runs_a_new_job():
    three, four = (release(SWITCHES["load-balancers"] | {"brokers": {"count": count}}) for count in (3, 4))
    assert [pod_of(each) for each in of_kind(three, "StatefulSet")] == [
        pod_of(each) for each in of_kind(four, "StatefulSet")
    ]
    jobs = [{each["metadata"]["name"] for each in of_kind(resources, "Job")} for resources in (three, four)]
    assert jobs[0] & jobs[1] == {f"{NAME}-check", f"{NAME}-prepare"}


def test_settings_keep_their_values_through_yaml_and_replace_the_defaults(tmp_path):
    given = {"max_in_flight_bytes": 2**33, "kafka_auto_create_topics": True, "stop_catch_up_ms": 0}
    settings = settings_of(release({"brokers": {"settings": given}}), "broker", 1, tmp_path)
    assert (settings.max_in_flight_bytes, settings.stop_catch_up_ms) == (2**33, 0)
    assert settings.kafka_auto_create_topics == "on"


def test_pod_options_reach_every_pod_and_a_workload_can_override_them():
    shared = {"nodeSelector": {"pool": "a", "disk": "ssd"}, "env": [{"name": "TZ", "value": "UTC"}]}
    image = {"repository": "example.com/s", "digest": f"sha256:{'0' * 64}", "pullSecrets": ["pull"]}
    values = EVERYTHING | {
        "pods": shared,
        "image": image,
        "coordinators": {"pod": {"nodeSelector": {"pool": "b"}}},
    }
    for pod in filter(None, map(pod_of, release(values))):
        is_coordinator = pod["metadata"]["labels"]["app.kubernetes.io/component"] == "coordinator"
        assert pod["spec"]["nodeSelector"] == {"pool": "b" if is_coordinator else "a", "disk": "ssd"}
        assert pod["spec"]["imagePullSecrets"] == [{"name": "pull"}]
        assert pod["spec"]["containers"][0]["env"][-1] == {"name": "TZ", "value": "UTC"}
        for container in pod["spec"]["containers"] + pod["spec"].get("initContainers", []):
            assert container["image"] == f"example.com/s@{image['digest']}"


def test_every_pod_gets_the_variables_of_a_secret_and_is_spread_among_its_own_kind():
    values = EVERYTHING | SWITCHES["pod-options"]
    for pod in filter(None, map(pod_of, release(values))):
        assert pod["spec"]["containers"][0]["envFrom"] == values["pods"]["envFrom"]
        spread = pod["spec"]["topologySpreadConstraints"]
        (zones,) = [each for each in spread if each["topologyKey"] == "topology.kubernetes.io/zone"]
        selector = zones["labelSelector"]["matchLabels"]
        assert zones["whenUnsatisfiable"] == "DoNotSchedule"
        assert (
            "app.kubernetes.io/component" in selector
            and selector.items() <= pod["metadata"]["labels"].items()
        )


def test_a_spread_over_another_key_keeps_its_selector_and_the_charts_spread():
    given = {"maxSkew": 2, "topologyKey": "row", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}}
    before, after = (
        pod_of(named(release(values), "StatefulSet", f"{NAME}-broker"))["spec"]["topologySpreadConstraints"]
        for values in ({}, {"brokers": {"pod": {"topologySpreadConstraints": [given]}}})
    )
    assert after == [given, *before]


def test_claims_get_only_their_own_labels_because_kubernetes_refuses_changes():
    storage = {"volumes": 2, "labels": {"backup": "true"}}
    sets = of_kind(release({"commonLabels": {"team": "a"}, "brokers": {"storage": storage}}), "StatefulSet")
    claims = [claim for each in sets for claim in each["spec"]["volumeClaimTemplates"]]
    assert {(each["apiVersion"], each["kind"]) for each in claims} == {("v1", "PersistentVolumeClaim")}
    assert [each["metadata"].get("labels") for each in claims] == [storage["labels"], storage["labels"], None]


def test_the_dashboard_takes_annotations():
    dashboard = {"enabled": True, "annotations": {"grafana_folder": "Shop"}}
    found = named(release({"monitoring": {"dashboard": dashboard}}), "ConfigMap", f"{NAME}-dashboard")
    assert found["metadata"]["annotations"] == dashboard["annotations"]


@pytest.mark.parametrize(
    ("tag", "is_flag"), [(20261231120000, False), ("1.10", False), (1234567, True), (0, True), ("1.10", True)]
)
def test_a_tag_of_digits_is_used_as_written(tag, is_flag):
    flags, values = ([f"--set=image.tag={tag}"], {}) if is_flag else ([], {"image": {"tag": tag}})
    done = helm("template", "shop", CHART, *flags, values=values)
    assert set(re.findall(r" image: (.+)", done.stdout)) == {f"streamkeep:{tag}"}, done.stderr


def test_the_values_of_a_release_without_claim_labels_or_dashboard_annotations_can_be_reused():
    role, dashboard = {"storage": {"labels": None}}, {"enabled": True, "annotations": None}
    reused = release({"brokers": role, "coordinators": role, "monitoring": {"dashboard": dashboard}})
    assert reused == release({"monitoring": {"dashboard": {"enabled": True}}})


def test_an_empty_list_of_scrapers_or_proxies_admits_nobody():
    resources = release(EVERYTHING | {"networkPolicy": {"monitoring": [], "ingress": []}})
    rules = [rule for each in of_kind(resources, "NetworkPolicy") for rule in each["spec"]["ingress"]]
    ports = {each["port"] for rule in rules for each in rule["ports"]}
    assert ports == {7101, 7111, 7201, 7202, 7211, 7212, 8081, 8082, 8083, 9092, 9094}


def test_further_anti_affinity_does_not_replace_the_charts():
    kind, term = "requiredDuringSchedulingIgnoredDuringExecution", {"topologyKey": "room"}
    values = {"brokers": {"antiAffinity": "hard"}, "pods": {"affinity": {"podAntiAffinity": {kind: [term]}}}}
    spec = pod_of(named(release(values), "StatefulSet", f"{NAME}-broker"))["spec"]
    keys = [each["topologyKey"] for each in spec["affinity"]["podAntiAffinity"][kind]]
    assert keys == ["kubernetes.io/hostname", "room"]


def test_options_of_the_bucket_keep_their_values():
    tier = {"enabled": True, "url": "s3://a/b", "options": {"a": 2**23, "b": True, "c": "d"}}
    (container,) = pod_of(named(release({"tier": tier}), "StatefulSet", f"{NAME}-broker"))["spec"][
        "containers"
    ]
    assert {"name": "STREAMKEEP_BROKER_TIER_OPTIONS", "value": "a=8388608,b=true,c=d"} in container["env"]


def test_kubernetes_expands_nothing_in_a_users_text():
    text = "a$$b$(POD_NAME)"
    values = {
        "brokers": {"settings": {"audit_log": text}},
        "security": {"superUsers": [f"User:{text}"]},
        "tier": {"enabled": True, "url": "s3://a/b", "options": {"region": text}},
        "backup": {"enabled": True, "args": [text]},
        "connect": {"enabled": True, "args": [text]},
        "console": {"enabled": True, "url": f"https://a/{text}"},
    }
    pods = json.dumps([pod_of(each) for each in release(values)])
    assert text not in pods and pods.count(text.replace("$", "$$")) == 8


def console_of(values):
    return pod_of(named(release(values), "Deployment", f"{NAME}-console"))["spec"]


def test_the_console_gets_the_registrys_certified_address_and_a_password_that_the_job_creates():
    values = SWITCHES["console"] | SWITCHES["registry"]
    pod, plan = console_of(values), plan_of(values)
    flags = dict(each.split("=") for each in pod["containers"][0]["args"] if "=" in each)
    (user,), (names,) = plan.users, [each.required for each in plan.certificates if each.role == "registry"]
    assert flags["--schema-registry"] in [f"https://{each}:8081" for each in names]
    assert (flags["--schema-registry-user"], user.is_generated) == (user.name, True)
    (volume,) = [it["name"] for it in pod["volumes"] if it.get("secret", {}).get("secretName") == user.secret]
    (folder,) = [it["mountPath"] for it in pod["containers"][0]["volumeMounts"] if it["name"] == volume]
    assert flags["--schema-registry-password-file"] == f"{folder}/password"
    assert [each["subjects"] for each in plan.acls if each["principal"] == f"User:{user.name}"] == [["*"]]


@pytest.mark.parametrize("args", [["--schema-registry=https://a"], ["--schema-registry", "https://a"]])
def test_the_consoles_password_goes_to_no_other_registry(args):
    pod = console_of({"console": SWITCHES["console"]["console"] | {"args": args}} | SWITCHES["registry"])
    assert pod["containers"][0]["args"][-len(args) :] == args and "password" not in json.dumps(pod)


def notes_of(values, tmp_path):
    chart = shutil.copytree(CHART, tmp_path / "chart")
    # `helm template` prints no notes.
    shown = 'notes: {{ include "streamkeep/templates/NOTES.txt" . | toJson }}'
    (chart / "templates" / "shown.yaml").write_text(shown)
    (notes,) = [each["notes"] for each in release(values, chart=chart) if "notes" in each]
    return notes


@pytest.mark.parametrize(
    ("name", "value"), [("storageClass", "a"), ("imageRegistry", "b"), ("imagePullSecrets", ["c"])]
)
def test_a_global_value_changes_no_volume_or_image_and_gets_a_warning(name, value, tmp_path):
    values = {"global": {name: value}}
    assert release(values) == release({})
    assert re.findall(r"ignores global\.(\w+)", notes_of(values, tmp_path)) == [name]


def test_nodes_become_racks_only_on_request():
    assert "STREAMKEEP_BROKER_RACK" not in json.dumps(release({}))
    rendered = json.dumps(
        release({"brokers": {"racks": {"enabled": True, "label": "kubernetes.io/hostname"}}})
    )
    assert '{"name": "ZONE_LABEL", "value": "kubernetes.io/hostname"}' in rendered


@pytest.mark.parametrize("name", ["secret_access_key", "AWS_ACCESS_KEY_ID", "sas_key", "sse_kms_key_id"])
def test_a_buckets_key_among_its_options_gets_a_warning(name, tmp_path):
    values = {"tier": {"enabled": True, "url": "s3://a/b", "options": {name: "hunter2"}}}
    notes = notes_of(values, tmp_path)
    assert ("keysSecret" in notes) == (name != "sse_kms_key_id") and "hunter2" not in notes


def test_the_values_can_name_a_further_issuer_and_its_groups(tmp_path):
    people = {
        "issuer": "https://b.test",
        "audience": "a",
        "principal_prefix": "sso:",
        "groups_claim": "groups",
    }
    servers = {"settings": {f"issuers.people.{name}": value for name, value in people.items()}}
    acls = [{"principal": "Group:sso:bi", "operations": ["describe-configs"], "topics": ["*"]}]
    values = {
        "security": {"oidc": {"issuer": "https://a.test"}},
        "brokers": servers,
        "coordinators": servers,
        "acls": acls,
    }
    check_settings(plan_of(values))
    for role in SERVERS:
        issuers = settings_of(release(values), role, 1, tmp_path).all_issuers
        assert [each.groups_claim for each in issuers] == ["", "groups"]


def test_a_users_alert_expression_is_used_as_written():
    expr = 'up{job="node", pod=~"back-up|a{2,}"}'
    values = {"monitoring": {"enabled": True, "alerts": {"StreamkeepDiskFull": {"expr": expr}}}}
    (rules,) = of_kind(release(values), "PrometheusRule")
    assert expr in [rule["expr"] for group in rules["spec"]["groups"] for rule in group["rules"]]


def test_argo_cd_provisions_at_every_sync_although_a_new_password_changes_no_manifest():
    (job,) = [each for each in of_kind(release({}), "Job") if "provision" in each["metadata"]["name"]]
    assert job["metadata"]["annotations"] == {"argocd.argoproj.io/sync-options": "Force=true,Replace=true"}


def test_components_without_security_wait_for_the_brokers():
    values = SWITCHES["dev"] | SWITCHES["connect"] | SWITCHES["mirror"] | {"brokers": {"count": 2}}
    pods = [pod_of(each)["spec"] for each in of_kind(release(values), "Deployment")]
    assert [spec["initContainers"][0]["command"][-1] for spec in pods] == ["wait"] * 3
    assert all(
        {"name": "program", "configMap": {"name": f"{NAME}-provision"}} in it["volumes"] for it in pods
    )


async def test_the_job_of_a_failed_upgrade_gives_up_when_the_values_change():
    with pytest.raises(JobError, match="replaced"):
        await until_replaced(asyncio.Event().wait(), lambda: True)


def test_a_job_that_is_retried_with_later_values_cannot_mix_up_passwords():
    users = [{"name": "a"}, {"name": "b", "passwordSecret": "ours"}, {"name": "c", "passwordSecret": "ours"}]
    (job,) = [it for it in of_kind(release({"users": users}), "Job") if "provision" in it["metadata"]["name"]]
    (sources,) = [it["projected"]["sources"] for it in pod_of(job)["spec"]["volumes"] if "projected" in it]
    files = [(each["secret"]["name"], each["secret"]["items"][0]["path"]) for each in sources]
    assert files == [(name, name) for name in (f"{NAME}-user-a", "ours")]


def test_the_first_step_of_securing_a_running_cluster_gives_valid_settings(tmp_path):
    held_back = {"broker_principals": "", "coordinator_principals": "", "authorizer": "off"}
    step = {"settings": {"tls_mode": "allow", "authentication": "certificate,anonymous", **held_back}}
    for role in SERVERS:
        settings = settings_of(release({"brokers": step, "coordinators": step}), role, 1, tmp_path)
        assert (
            settings.all_listeners and not plan_of({"brokers": step}).settings["broker"]["broker_principals"]
        )


def test_a_password_for_the_admin_takes_an_explicit_super_user():
    values = {"users": [{"name": "admin"}], "security": {"superUsers": ["User:admin"]}}
    assert [each.name for each in plan_of(values).users] == ["admin"]


def test_the_chart_can_be_a_dependency_twice(tmp_path):
    shutil.copytree(CHART, tmp_path / "charts" / "streamkeep")
    needs = [
        {"name": "streamkeep", "version": ">=0.0.0-0", "condition": "streamkeep.enabled"},
        {"name": "streamkeep", "version": ">=0.0.0-0", "alias": "audit"},
    ]
    chart = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": needs}
    (tmp_path / "Chart.yaml").write_text(json.dumps(chart))
    values = {"global": {"team": "a"}, "streamkeep": {"enabled": True}, "audit": SWITCHES["dev"]}
    servers = of_kind(release(values, chart=tmp_path), "StatefulSet")
    assert {each["metadata"]["name"]: each["spec"]["replicas"] for each in servers} == {
        "shop-streamkeep-broker": 3,
        "shop-streamkeep-coordinator": 3,
        "shop-audit-broker": 1,
        "shop-audit-coordinator": 1,
    }
    assert len({json.dumps(each["spec"]["selector"]) for each in servers}) == 4


@pytest.mark.parametrize(
    ("values", "named_in_error"),
    [
        ({"broker": {"count": 4}}, "broker"),
        *(({"image": {"tag": tag}}, "quote it") for tag in (1.10, 2.0, 2**53 + 1)),
        ({"pods": {"envFrom": [{"prefix": "A"}]}}, "envFrom"),
        ({"brokers": {"storage": {"labels": {"app.kubernetes.io/name": "a"}}}}, "storage.labels"),
        ({"brokers": {"replicas": 4}}, "replicas"),
        ({"brokers": {"count": 0}}, "count"),
        ({"brokers": {"count": None}}, "count"),
        ({"coordinators": {"count": 2}}, "count"),
        ({"brokers": {"storage": {"size": "10GB"}}}, "size"),
        ({"brokers": {"settings": {"max_inflight_bytes": 1}}}, "max_inflight_bytes"),
        ({"brokers": {"settings": {"advertised": "a:1"}}}, "advertised"),
        ({"brokers": {"resources": {"limits": {"memroy": "1Gi"}}}}, "memroy"),
        ({"security": {"enabled": "false"}}, "enabled"),
        ({"pods": {"nodeselector": {}}}, "nodeselector"),
        ({"topics": [{"name": "a", "settings": {"retention.ms": 1}}]}, "retention.ms"),
        ({"topics": [{"name": "a"}, {"name": "a"}]}, "twice"),
        ({"topics": [{"name": "a", "replicationFactor": 4}]}, "brokers.count"),
        ({"users": [{"name": "a", "password": "b"}]}, "password"),
        ({"users": [{"name": "A_b"}]}, "passwordSecret"),
        ({"acls": [{"principal": "shop", "role": "reader"}]}, "principal"),
        ({"acls": [{"principal": "User:shop", "role": "raeder"}]}, "role"),
        ({"security": {"enabled": False}, "users": [{"name": "a"}]}, "security.enabled"),
        ({"certificates": {"secrets": {"broker": "mine"}}}, "existing"),
        ({"outside": {"enabled": True}}, "outside.host"),
        ({"outside": {"enabled": True, "host": "b-{index}.example.com"}}, "host"),
        ({"outside": {"enabled": True, "host": "b-{id}.example.com"}}, "own load balancer"),
        ({"backup": {"enabled": True}}, "tier.enabled"),
        ({"mirror": {"enabled": True}}, "mirror.link"),
        ({"monitoring": {"enabled": True, "alerts": {"StreamkeepNope": {"for": "1m"}}}}, "StreamkeepNope"),
        ({"commonLabels": {"app.kubernetes.io/part-of": "shop"}}, "part-of"),
        ({"pods": {"labels": {"app.kubernetes.io/name": "shop"}}}, "app.kubernetes.io/name"),
        ({"pods": {"volumes": [{"name": "data", "emptyDir": {}}]}}, "data in its volumes"),
        ({"pods": {"env": [{"name": "STREAMKEEP_BOOTSTRAP", "value": "a:1"}]}}, "in its env"),
        ({"pods": {"env": [{"name": "STREAMKEEP_BROKER_DATA_DIRS", "value": "/a"}]}}, "brokers.settings"),
        ({"monitoring": {"enabled": True, "alerts": {"StreamkeepDiskFull": {"expr": "up"}}}}, "job="),
        ({"quotas": [{"clientId": "a", "fetch": 1}, {"clientId": "a", "fetch": 2}]}, "twice"),
        ({"security": {"enabled": False}, "certificates": {"source": "certManager"}}, "security.enabled"),
        ({"certificates": {"source": "existing", "extraNames": ["a"]}}, "extraNames"),
        ({"networkPolicy": {"clients": [{"namespaceSelector": {"team": "a"}}]}}, "team"),
        ({"tier": {"options": {"a=b,c": "d"}}}, "a=b,c"),
        ({"enabled": False}, "condition"),
        ({"fullnameOverride": "1shop"}, "fullnameOverride"),
        ({"users": [{"name": "admin"}]}, "User:admin"),
        (SWITCHES["backup"] | {"users": [{"name": "backup"}]}, "User:backup"),
        ({"brokers": {"pod": {"serviceAccountName": "mine"}}}, "serviceAccountAnnotations"),
        ({"security": {"enabled": False}, "quotas": [{"principal": "User:a", "fetch": 1}]}, "ANONYMOUS"),
        ({"tier": {"options": {"region": "a,b=c"}}}, "region"),
        ({"certificates": {"source": "certManager", "issuerRef": {"group": "a"}}}, "name"),
    ],
)
def test_a_mistake_in_the_values_is_refused(values, named_in_error):
    done = helm("template", "shop", CHART, values=values)
    assert done.returncode and named_in_error in done.stderr, done.stderr


def test_alerts_and_the_dashboard_see_only_their_own_release():
    changes = {"StreamkeepClusterUneven": {"enabled": False}, "StreamkeepDiskFull": {"for": "7m"}}
    resources = release({"monitoring": {**SWITCHES["monitoring"]["monitoring"], "alerts": changes}})
    (rules,) = of_kind(resources, "PrometheusRule")
    alerts = {rule["alert"]: rule for group in rules["spec"]["groups"] for rule in group["rules"]}
    assert "StreamkeepClusterUneven" not in alerts and alerts["StreamkeepDiskFull"]["for"] == "7m"
    (text,) = named(resources, "ConfigMap", f"{NAME}-dashboard")["data"].values()
    panels = [target for panel in json.loads(text)["panels"] for target in panel.get("targets", ())]
    assert "$namespace" not in text
    for each in (*alerts.values(), *panels):
        selectors = re.findall(r"\b(?:streamkeep_\w+|process_\w+|up)\b(\{[^}]*\})?", each["expr"])
        assert selectors and all(f'job="web/{NAME}"' in it for it in selectors), each["expr"]


@pytest.mark.skipif(not shutil.which("promtool"), reason="needs promtool")
def test_a_release_that_is_down_is_reported_although_its_neighbor_runs(tmp_path):
    (rules,) = of_kind(release(SWITCHES["monitoring"]), "PrometheusRule")
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump(rules["spec"]))
    firing = 'count(ALERTS{alertname="StreamkeepClusterDown", alertstate="firing"})'
    tests = [
        {
            "interval": "1m",
            "input_series": [
                {"series": f'streamkeep_active{{namespace="web", job="web/{job}"}}', "values": "1x5"}
            ],
            "promql_expr_test": [{"expr": firing, "eval_time": "4m", "exp_samples": expected}],
        }
        for job, expected in ((NAME, []), ("depot-streamkeep", [{"labels": "{}", "value": 1}]))
    ]
    (tmp_path / "test.yaml").write_text(yaml.safe_dump({"rule_files": ["rules.yaml"], "tests": tests}))
    command = ["promtool", "test", "rules", "test.yaml"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_guides_examples_are_valid_values():
    examples = [block.text for block in blocks("deploy/README.md") if block.kind == "yaml"]
    assert examples
    for text in examples:
        release(yaml.safe_load(text))


@pytest.mark.parametrize("is_enabled", [False, True])
def test_only_a_release_with_backups_is_alerted_that_it_has_none(is_enabled):
    values = {
        "monitoring": {"enabled": True, "alerts": {"StreamkeepBackupMissing": {"for": "3h"}}},
        "tier": {"enabled": True, "url": "s3://archive/prod"},
        "backup": {"enabled": is_enabled},
    }
    (rules,) = of_kind(release(values), "PrometheusRule")
    waits = {rule["alert"]: rule.get("for") for group in rules["spec"]["groups"] for rule in group["rules"]}
    assert waits.get("StreamkeepBackupMissing") == ("3h" if is_enabled else None)


def test_a_topic_names_the_readers_that_its_retention_waits_for():
    values = {"topics": [{"name": "orders", "settings": {"retain_for": "billing,connect.lake"}}]}
    assert "billing,connect.lake" in str(plan_of(values))
