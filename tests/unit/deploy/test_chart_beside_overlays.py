"""The chart's pods are the overlays' pods, except for the differences that `comparable` lists."""

import copy
import difflib
import json
import os
import re

import pytest
import yaml

from tests.unit.deploy.chart import NAME, SWITCHES, pod_of, release
from tests.unit.deploy.manifests import K8S, OVERLAYS, of_kind, rendered

ONLY_FOR_NAMES = re.compile(r"POD_NAMESPACE|POD_NAME|POD_IP|POD_INDEX|NODE_IP|ZONE_LABEL|LINK_CHECKSUM")
VALUES = {
    "dev": {**SWITCHES["dev"], "registry": {"enabled": False}},
    "dev-registry": SWITCHES["dev"],
    "production": SWITCHES["racks"],
}
"""The other overlays are `production` with the switch of the same name."""


def environment(container, resources):
    maps = {each["metadata"]["name"]: each["data"] for each in of_kind(resources, "ConfigMap")}
    found = {}
    for source in container.pop("envFrom", ()):
        found |= maps.get(source["configMapRef"]["name"], {})
    found |= {each["name"]: each.get("value", each.get("valueFrom")) for each in container.pop("env", ())}
    if url := found.pop("CONSOLE_URL", None):
        container["args"] = [each.replace("$(CONSOLE_URL)", url) for each in container["args"]]
    if container["name"] == "backup":
        found.pop("STREAMKEEP_TIER_OPTIONS", None)  # in the overlay, from a ConfigMap that the user creates
    return {
        # The chart advertises host names, which it keeps in files.
        re.sub(r"(ADVERTISED\w*)_FILE", r"\1", name): "" if "ADVERTISED" in name else value
        for name, value in found.items()
        if not ONLY_FOR_NAMES.fullmatch(name)
        # The chart also sets up streamctl in a link's pods.
        and not (container["name"] == "mirror" and name.startswith("STREAMKEEP_"))
    }


def comparable(workload, resources, *, is_spread):
    pod = copy.deepcopy(pod_of(workload))
    spec = pod["spec"]
    for container in spec["containers"] + spec.get("initContainers", []):
        container["env"] = environment(container, resources)
        container.pop("imagePullPolicy", None)
        mounts = container["volumeMounts"]
        container["volumeMounts"] = {each["name"]: each for each in mounts if each["name"] != "addresses"}
        container["ports"] = {each["name"]: each for each in container.get("ports", ())}
    spec["volumes"] = {each["name"]: each for each in spec["volumes"] if each["name"] != "addresses"}
    for volume in spec["volumes"].values():
        volume.get("secret", {}).pop("optional", None)  # a component serves overlays without secrets too
        volume.get("configMap", {}).pop("name", None)  # Kustomize appends a hash
    spec.pop("serviceAccountName", None)
    if not is_spread and workload["kind"] == "StatefulSet":
        spec.pop("affinity", None)
        spec.pop("topologySpreadConstraints", None)
    annotations = pod["metadata"].get("annotations", {})
    spec["scraped"] = {key: text for key, text in annotations.items() if key.startswith("prometheus.io/")}
    claims = workload["spec"].get("volumeClaimTemplates", ())
    spec["claims"] = {each["metadata"]["name"]: each["spec"] for each in claims}
    text = json.dumps(spec).replace(f"{NAME}-", "").replace(NAME, "streamkeep")
    return json.loads(text, object_hook=without_release_labels)


def without_release_labels(fields):
    if role := fields.get("app.kubernetes.io/component"):
        return {"app.kubernetes.io/name": role}
    return fields


def test_the_component_and_the_chart_connect_the_console_to_the_registry_alike(tmp_path):
    base = os.path.relpath(K8S, tmp_path)
    parts = [f"{base}/components/{each}" for each in ("registry", "console-registry")]
    overlay = {"namespace": "streamkeep", "resources": [f"{base}/overlays/console"], "components": parts}
    (tmp_path / "kustomization.yaml").write_text(json.dumps(overlay))
    plain, chart = (
        json.dumps(comparable(each, resources, is_spread=True), sort_keys=True)
        for resources in (rendered(str(tmp_path)), release(SWITCHES["console"] | SWITCHES["registry"]))
        for each in of_kind(resources, "Deployment")
        if each["metadata"]["name"].endswith("console")
    )
    chart = re.sub(r"console-registry-[0-9a-f]{8}", "console-registry", chart)
    assert plain.replace("streamkeep-registry.$(POD_NAMESPACE)", "registry.web") == chart


@pytest.mark.parametrize("overlay", OVERLAYS)
def test_an_overlay_and_the_chart_define_the_same_pods(overlay):
    values = VALUES.get(overlay) or SWITCHES["racks"] | SWITCHES[overlay]
    theirs, ours = (
        {
            each["metadata"]["name"].removeprefix(f"{NAME}-"): comparable(
                each, resources, is_spread=not overlay.startswith("dev")
            )
            for each in of_kind(resources, "StatefulSet", "Deployment", "CronJob")
            if each["metadata"]["name"] != f"{NAME}-renew"
        }
        for resources in (rendered(overlay), release(values))
    )
    lines = (yaml.safe_dump(each).splitlines() for each in (theirs, ours))
    assert ours == theirs, "\n".join(difflib.unified_diff(*lines, "overlay", "chart"))
