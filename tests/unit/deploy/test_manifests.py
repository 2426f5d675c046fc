"""What can be known of the manifests without a cluster: their form, and that ports and names fit together."""

from __future__ import annotations

import json
import shutil
import tomllib
from collections.abc import Iterable

import kubernetes_validate
import pytest
import yaml

from streamkeep_common.settings import BROKER_SETTINGS, COORDINATOR_SETTINGS
from streamkeep_common.settings.table import environment_prefix
from tests.support.documents import blocks
from tests.unit.deploy.manifests import (
    COMPOSE,
    K8S,
    OVERLAYS,
    Resource,
    environment,
    of_kind,
    opened_ports,
    rendered,
    server_container,
)

KUBERNETES = "1.34"


@pytest.fixture(params=OVERLAYS)
def resources(request: pytest.FixtureRequest) -> tuple[Resource, ...]:
    return rendered(request.param)


def selects(selector: dict[str, str], workload: Resource) -> bool:
    """A Service of a single pod selects it by a label that the StatefulSet gives."""
    labels = dict(workload["spec"]["template"]["metadata"]["labels"])
    pod = selector.get("statefulset.kubernetes.io/pod-name", "")
    if pod.rpartition("-")[0] == workload["metadata"]["name"]:
        labels["statefulset.kubernetes.io/pod-name"] = pod
    return selector.items() <= labels.items()


def pods(resources):
    return [each["spec"]["template"]["spec"] for each in of_kind(resources, "StatefulSet", "Deployment")]


def test_an_overlay_that_sets_a_number_of_servers_has_the_policy_that_rejects_a_lower_one(resources):
    servers = of_kind(resources, "StatefulSet")
    counts = {each["spec"].get("replicas") for each in servers}
    assert counts in ({None}, {3})
    if counts == {3}:
        (policy,) = of_kind(resources, "ValidatingAdmissionPolicy")
        (binding,) = of_kind(resources, "ValidatingAdmissionPolicyBinding")
        assert binding["spec"] == {"policyName": policy["metadata"]["name"], "validationActions": ["Deny"]}
        selector = policy["spec"]["matchConstraints"]["objectSelector"]["matchLabels"]
        assert all(selector.items() <= each["metadata"]["labels"].items() for each in servers)


def test_no_pod_needs_a_fixed_user_and_on_openshift_none_has_a_fixed_group(resources):
    assert "runAsUser" not in json.dumps(resources) and "runAsGroup" not in json.dumps(resources)
    assert all(pod["securityContext"]["runAsNonRoot"] for pod in pods(resources))
    expected = None if resources is rendered("openshift") else 1000
    assert {pod["securityContext"].get("fsGroup") for pod in pods(resources)} == {expected}


def test_connect_workers_get_the_image_and_the_tls_settings_of_the_overlay():
    resources = rendered("connect")
    assert len({each["image"] for pod in pods(resources) for each in pod["containers"]}) == 1
    (workers,) = of_kind(resources, "Deployment")
    (source,) = server_container(workers)["envFrom"]
    assert source["configMapRef"]["name"] in {
        each["metadata"]["name"] for each in of_kind(resources, "ConfigMap")
    }


def test_the_console_asks_for_a_login_on_the_port_of_its_service():
    resources = rendered("console")
    assert len({each["image"] for pod in pods(resources) for each in pod["containers"]}) == 1
    (console,) = of_kind(resources, "Deployment")
    (service,) = [
        each for each in of_kind(resources, "Service") if selects(each["spec"]["selector"], console)
    ]
    container = server_container(console)
    assert {"--login", f"0.0.0.0:{service['spec']['ports'][0]['port']}"} <= set(container["args"])
    settings = {each["metadata"]["name"]: each["data"] for each in of_kind(resources, "ConfigMap")}
    assert settings[container["envFrom"][0]["configMapRef"]["name"]]["CONSOLE_URL"].startswith("https://")


@pytest.mark.parametrize(("overlay", "scheme"), [("registry", "HTTPS"), ("dev-registry", None)])
def test_two_registries_ask_for_a_login_just_where_the_cluster_is_secured(overlay, scheme):
    resources = rendered(overlay)
    assert len({each["image"] for pod in pods(resources) for each in pod["containers"]}) == 1
    (registry,) = of_kind(resources, "Deployment")
    (service,) = [
        each for each in of_kind(resources, "Service") if selects(each["spec"]["selector"], registry)
    ]
    container = server_container(registry)
    assert registry["spec"]["replicas"] == 2
    assert f"0.0.0.0:{service['spec']['ports'][0]['port']}" in container["args"]
    assert {"--login", "--insecure"} & set(container["args"]) == {"--login" if scheme else "--insecure"}
    assert ("/tls" in json.dumps(registry)) == bool(scheme)
    for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
        assert container[probe]["httpGet"].get("scheme") == scheme


def test_a_mirror_link_finds_its_file_and_takes_its_credentials_from_secrets():
    resources = rendered("mirror")
    assert len({each["image"] for pod in pods(resources) for each in pod["containers"]}) == 1
    (link,) = of_kind(resources, "Deployment")
    container, volumes = server_container(link), link["spec"]["template"]["spec"]["volumes"]
    by_name = {each["name"]: each for each in volumes}
    mounts = {each["mountPath"]: by_name[each["name"]] for each in container["volumeMounts"]}
    folder, _, file = container["args"][2].rpartition("/")
    maps = {each["metadata"]["name"]: each["data"] for each in of_kind(resources, "ConfigMap")}
    settings = tomllib.loads(maps[mounts[folder]["configMap"]["name"]][file])
    for cluster in (settings["source"], settings["destination"]):
        assert not cluster.keys() & {"password", "token"}
        paths = [path for key, path in cluster.items() if key.endswith("_file")]
        assert paths and all("secret" in mounts[path.rpartition("/")[0]] for path in paths)


def test_a_mirror_link_is_probed_and_scraped_on_the_only_port_that_it_opens():
    resources = rendered("mirror")
    (link,) = of_kind(resources, "Deployment")
    container = server_container(link)
    (port,) = container["ports"]
    assert container["args"][-2:] == ["--metrics-listen", f"0.0.0.0:{port['containerPort']}"]
    assert {container[each]["httpGet"]["port"] for each in ("startupProbe", "livenessProbe")} == {
        port["name"]
    }
    policies = (each["spec"] for each in of_kind(resources, "NetworkPolicy"))
    (policy,) = [each for each in policies if selects(each["podSelector"]["matchLabels"], link)]
    assert [rule["ports"] for rule in policy["ingress"]] == [[{"port": port["containerPort"]}]]


def test_every_resource_has_the_form_that_kubernetes_takes(resources: tuple[Resource, ...]) -> None:
    for resource in resources:
        kubernetes_validate.validate(resource, KUBERNETES, strict=True)


def test_pods_say_just_the_ports_that_their_server_opens(resources: tuple[Resource, ...]) -> None:
    for workload in of_kind(resources, "StatefulSet"):
        container = server_container(workload)
        assert {port["containerPort"] for port in container["ports"]} == opened_ports(workload)
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            assert container[probe]["grpc"]["port"] in opened_ports(workload)


def test_services_lead_to_ports_that_are_open_and_clients_find_both_of_a_broker(
    resources: tuple[Resource, ...],
) -> None:
    workloads = of_kind(resources, "StatefulSet")
    for service in (
        each
        for each in of_kind(resources, "Service")
        if each["metadata"]["name"] not in ("console", "streamkeep-registry")
    ):
        (workload,) = [each for each in workloads if selects(service["spec"]["selector"], workload=each)]
        targets = {port.get("targetPort", port["port"]) for port in service["spec"]["ports"]}
        assert targets <= opened_ports(workload)
        if workload["metadata"]["name"] == "broker" and service["metadata"]["name"] != "streamkeep-kafka":
            assert any({listener, listener + 1} <= targets for listener in (7201, 7211)), service["metadata"]


def test_kafka_clients_bootstrap_at_a_listener_that_speaks_their_protocol(resources):
    (service,) = [
        each for each in of_kind(resources, "Service") if each["metadata"]["name"] == "streamkeep-kafka"
    ]
    (broker,) = [
        each for each in of_kind(resources, "StatefulSet") if selects(service["spec"]["selector"], each)
    ]
    (port,) = service["spec"]["ports"]

    assert environment(broker)["STREAMKEEP_BROKER_LISTENERS_KAFKA_PROTOCOL"] == "kafka"
    assert environment(broker)["STREAMKEEP_BROKER_LISTENERS_KAFKA_LISTEN"] == f"0.0.0.0:{port['port']}"


def test_network_policies_let_in_what_services_offer(resources: tuple[Resource, ...]) -> None:
    policies = of_kind(resources, "NetworkPolicy")
    for workload in of_kind(resources, "StatefulSet") if policies else ():
        (policy,) = [
            each for each in policies if selects(each["spec"]["podSelector"]["matchLabels"], workload)
        ]
        allowed = {port["port"] for rule in policy["spec"]["ingress"] for port in rule["ports"]}
        assert allowed == opened_ports(workload)


def test_settings_are_ones_that_the_servers_have(resources: tuple[Resource, ...]) -> None:
    names = {name for workload in of_kind(resources, "StatefulSet") for name in environment(workload)}
    names |= {name for settings in of_kind(resources, "ConfigMap") for name in settings["data"]}
    check_names(names)


def check_names(names: Iterable[str]) -> None:
    """Of variables: those for a server are settings that it has."""
    for table in (BROKER_SETTINGS, COORDINATOR_SETTINGS):
        prefix = environment_prefix(table.scope)
        for name in names:
            if name.startswith(prefix):
                setting = table.from_variable(name.removeprefix(prefix))
                assert setting in table or setting.removesuffix("_file") in table, name


def test_each_initial_member_has_a_service_of_its_own(resources: tuple[Resource, ...]) -> None:
    (coordinator,) = [
        each for each in of_kind(resources, "StatefulSet") if each["metadata"]["name"] == "coordinator"
    ]
    members = environment(coordinator)["STREAMKEEP_COORDINATOR_INITIAL_MEMBERS"].split(",")
    services = {each["metadata"]["name"]: each["spec"] for each in of_kind(resources, "Service")}
    assert len(members) == coordinator["spec"].get("replicas", 1)
    for number, member in enumerate(members, start=1):
        assert member == f"{number}@coordinator-{number}:7101"
        assert services[f"coordinator-{number}"]["publishNotReadyAddresses"]


def test_cert_manager_issues_the_secrets_that_production_mounts() -> None:
    certificates = of_kind(tuple(yaml.safe_load_all((K8S / "cert-manager.yaml").read_text())), "Certificate")
    volumes = [
        each
        for pod in pods(rendered("connect") + rendered("console") + rendered("mirror") + rendered("registry"))
        for each in pod["volumes"]
    ]
    (backup,) = of_kind(rendered("backup"), "CronJob")
    volumes += backup["spec"]["jobTemplate"]["spec"]["template"]["spec"]["volumes"]
    mounted = {each["secret"]["secretName"] for each in volumes if "secret" in each} - {
        "connect-secrets",
        "mirror-source",
        "tier-keys",
    }
    assert mounted == {each["spec"]["secretName"] for each in certificates if not each["spec"].get("isCA")}


def test_no_name_of_the_example_namespace_is_left_in_what_moves_with_it() -> None:
    for resource in rendered("dev"):
        assert "namespace" not in resource["metadata"]
        assert "streamkeep.svc" not in json.dumps(resource)


def own_overlay(folder, kustomization):
    shutil.copytree(K8S, folder / "k8s")
    (mine := folder / "k8s" / "overlays" / "mine").mkdir()
    (mine / "kustomization.yaml").write_text(kustomization)
    return rendered(mine)


def test_the_guides_overlay_for_another_namespace_has_a_role_binding_of_its_own(tmp_path):
    (example,) = [
        block.text for block in blocks("deploy/k8s/README.md") if "namespace: staging" in block.text
    ]
    (binding,) = of_kind(own_overlay(tmp_path, example), "ClusterRoleBinding")
    (first,) = of_kind(rendered("production"), "ClusterRoleBinding")
    assert binding["metadata"]["name"] != first["metadata"]["name"]
    assert binding["subjects"] == [{**first["subjects"][0], "namespace": "staging"}]


def test_on_openshift_the_backup_job_has_no_fixed_group_either(tmp_path):
    resources = own_overlay(tmp_path, "resources: [../backup]\ncomponents: [../../components/openshift]")
    assert of_kind(resources, "CronJob") and '"fsGroup"' not in json.dumps(resources)


def test_the_compose_file_publishes_what_servers_open_for_the_machine() -> None:
    services = yaml.safe_load(COMPOSE.read_text())["services"]
    assert all("healthcheck" in each for each in services.values())
    assert services.pop("registry")["ports"] == ["127.0.0.1:8081:8081"]
    services["coordinator-1"]["ports"].remove("127.0.0.1:7101:7111")  # where the README's programs connect
    for name, service in services.items():
        settings = service["environment"]
        check_names(settings)
        opened = {
            int(str(value).rpartition(":")[2])
            for variable, value in settings.items()
            if variable.endswith(("HOST_LISTEN", "HOST_RECORD_PORT"))
        }
        assert {int(port.rpartition(":")[2]) for port in service["ports"]} == opened
        assert all(port.split(":")[1:] == [port.split(":")[1]] * 2 for port in service["ports"])
        assert service["volumes"] == [f"{name}:/data"]
    assert len(services) == 6
