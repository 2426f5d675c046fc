"""The Helm chart as a cluster gets it, and a namespace for its jobs to work on."""

import copy
import json
import os
import shutil
import subprocess

import pytest
import yaml

from streamkeep_chart.plan import Plan
from tests.unit.deploy.manifests import ROOT, TEST_CLUSTER, of_kind

CHART = ROOT / "deploy" / "helm" / "streamkeep"
NAME = "shop-streamkeep"
SOURCE = {"bootstrap": "a.example.com:30101", "user": "mirror", "password_file": "/source/password"}
TIER = {"enabled": True, "url": "s3://a/b", "options": {"region": "us-east-1"}, "keysSecret": "tier-keys"}
SWITCHES = {
    "default": {},
    "dev": yaml.safe_load((CHART / "values-dev.yaml").read_text()) | {"registry": {"enabled": True}},
    "load-balancers": {
        "outside": {
            "enabled": True,
            "host": "{role}-{id}.example.com",
            "annotations": {"external-dns.alpha.kubernetes.io/hostname": "{host}"},
            "loadBalancer": {"loadBalancerSourceRanges": ["192.0.2.0/24"]},
        }
    },
    "node-ports": {"outside": {"enabled": True, "type": "NodePort", "host": "192.0.2.1"}},
    "only-kafka-outside": {
        "outside": {"enabled": True, "host": "k{id}.example.com", "streamkeep": False, "tlsSecret": "public"}
    },
    "racks": {"brokers": {"racks": {"enabled": True}}},
    "large": {
        "coordinators": {"count": 5, "antiAffinity": "hard"},
        "brokers": {"count": 12, "storage": {"volumes": 3, "className": "fast"}},
        "outside": {"enabled": True, "type": "NodePort", "host": "{pod}.example.com"},
        "networkPolicy": {"clients": [{"namespaceSelector": {"matchLabels": {"team": "shop"}}}]},
    },
    "cert-manager": {"certificates": {"source": "certManager", "extraNames": ["192.0.2.1"]}},
    "own-issuer": {"certificates": {"source": "certManager", "issuerRef": {"name": "corporate"}}},
    "existing": {"certificates": {"source": "existing", "secrets": {"broker": "mine"}}},
    "service-accounts": {
        "security": {
            "oidc": {"issuer": "https://kubernetes.default.svc.cluster.local", "serviceAccounts": True}
        }
    },
    "pod-options": {
        "pods": {
            "envFrom": [{"secretRef": {"name": "proxy"}}],
            "topologySpreadConstraints": [
                {
                    "maxSkew": 1,
                    "topologyKey": "topology.kubernetes.io/zone",
                    "whenUnsatisfiable": "DoNotSchedule",
                }
            ],
        }
    },
    "openshift": {"openShift": True},
    "registry": {"registry": {"enabled": True}},
    "gateway": {"gateway": {"enabled": True, "args": ["--allow-origin=https://shop.example.com"]}},
    "console": {
        "console": {"enabled": True, "url": "https://console.example.com", "ingress": {"enabled": True}}
    },
    "connect": {"connect": {"enabled": True, "secret": "connect-secrets"}},
    "mirror": {
        "mirror": {
            "enabled": True,
            "sourceSecret": "mirror-source",
            "link": {"name": "dr", "topics": ["*"], "source": SOURCE},
        }
    },
    "tier": {"tier": TIER},
    "backup": {"tier": TIER, "backup": {"enabled": True}},
    "monitoring": {"monitoring": {"enabled": True, "dashboard": {"enabled": True}}},
    "declared": {
        "topics": [{"name": "orders"}],
        "users": [{"name": "shop"}, {"name": "Ana@example.com", "passwordSecret": "ana"}],
        "acls": [{"principal": "User:shop", "role": "writer", "topics": ["orders"]}],
        "quotas": [{"principal": "User:shop", "produce": "1MiB"}],
    },
}

_rendered = {}


def helm(*arguments, values=None):
    """Skips the test where Helm is not installed."""
    program = shutil.which("helm", path=f"{os.environ.get('PATH', '')}:{TEST_CLUSTER}")
    if program is None:
        pytest.skip("needs helm on the PATH")
    command = [program, *arguments, "--kube-version=1.34.0", "--values=-"]
    return subprocess.run(
        command, input=json.dumps(values or {}), capture_output=True, text=True, check=False
    )


def release(values, name="shop", namespace="web", chart=CHART):
    key = (json.dumps(values), name, namespace, chart)
    if key not in _rendered:
        done = helm("template", name, chart, "--namespace", namespace, values=values)
        assert done.returncode == 0, done.stderr
        _rendered[key] = tuple(filter(None, yaml.load_all(done.stdout, yaml.CSafeLoader)))
    return _rendered[key]


def named(resources, kind, name):
    (found,) = [each for each in of_kind(resources, kind) if each["metadata"]["name"] == name]
    return found


def plan_of(values):
    return Plan.parse(named(release(values), "ConfigMap", f"{NAME}-prepare")["data"]["plan.json"])


def pod_of(resource):
    """The `metadata` and `spec` of the pods that a resource runs, if any."""
    if resource["kind"] == "Pod":
        return resource
    spec = resource.get("spec", {})
    return spec.get("jobTemplate", {}).get("spec", spec).get("template")


class MemoryNamespace:
    """Stands in for the API server. It starts with what `helm uninstall` leaves of a release's objects."""

    def __init__(self, installed=()):
        self.objects = {
            ("configmaps", each["metadata"]["name"]): each
            for each in of_kind(installed, "ConfigMap")
            if each["metadata"].get("annotations", {}).get("helm.sh/resource-policy") == "keep"
        }
        for each in of_kind(installed, "StatefulSet"):
            claim = {
                "name": f"data-{each['metadata']['name']}-1",
                "labels": each["spec"]["selector"]["matchLabels"],
            }
            self.objects["persistentvolumeclaims", claim["name"]] = {"metadata": claim}
        self.calls = set()

    def get(self, kind, name):
        self.calls.add(("get", kind, name))
        return copy.deepcopy(self.objects.get((kind, name)))

    def find(self, kind, labels):
        found = [each for key, each in self.objects.items() if key[0] == kind]
        return [each for each in found if labels.items() <= each["metadata"]["labels"].items()]

    def save(self, kind, resource):
        key = (kind, resource["metadata"]["name"])
        is_update = "resourceVersion" in resource["metadata"]
        assert is_update == (key in self.objects)
        self.calls.add(("update" if is_update else "create", *key))
        self.objects[key] = {**resource, "metadata": {**resource["metadata"], "resourceVersion": "1"}}
