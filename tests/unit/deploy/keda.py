"""The examples in deploy/keda."""

import yaml

from tests.support.source import ROOT

EXAMPLES = ROOT / "deploy" / "keda"
NAMESPACE = "streamkeep"
"""The label by which the queries select the cluster."""


def example(name):
    """Return the Deployment and the ScaledObject of `queue` or `group`."""
    deployment, scaled = yaml.safe_load_all((EXAMPLES / f"{name}.yaml").read_text())
    return deployment, scaled


def query_of(name):
    (trigger,) = example(name)[1]["spec"]["triggers"]
    return trigger["metadata"]["query"]


def container_of(name):
    (container,) = example(name)[0]["spec"]["template"]["spec"]["containers"]
    return container
