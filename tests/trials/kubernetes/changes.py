"""A cluster that grows and shrinks, changes its version, and loses a disk or a machine."""

from __future__ import annotations

import re
from pathlib import Path

from tests.support.release import LAST_RELEASE, LAST_VERSION, unpack
from tests.trials.kubernetes import certificates, replicas
from tests.trials.kubernetes.client import Client
from tests.trials.kubernetes.cluster import NAMESPACE, Cluster, KubectlError, OwnKubernetes, log_of, say
from tests.trials.kubernetes.orderly import FORCED_S, ORDERLY_S, OVERLAYS, ROOT, TAG, apply, clean

LOWER_TAG = "lower"
"""Of the image whose highest feature level is one less."""


def unpack_release(folder: Path) -> Path:
    return unpack(LAST_RELEASE, folder)


def leave_release(cluster: Cluster, client: Client) -> None:
    """A cluster from the last release's overlay and image takes today's overlay in place."""

    def identities() -> dict[str, str]:
        found = cluster.get("statefulsets,services,persistentvolumeclaims")["items"]
        return {each["metadata"]["uid"]: each["metadata"]["name"] for each in found}

    def images() -> set[str]:
        return {each["spec"]["containers"][0]["image"] for each in cluster.get("pods")["items"]}

    before = identities()
    assert images() == {f"streamkeep:{LAST_VERSION}"}
    with client.step(f"from the production overlay of {LAST_VERSION} to this one", ORDERLY_S):
        apply(cluster, "production")
    assert images() == {f"streamkeep:{TAG}"}
    assert identities() == before
    cluster.streamctl("cluster", "health", "--wait")


def grow_and_shrink(cluster: Cluster, client: Client) -> None:
    _add_node_ports(cluster, 5)
    for number in (5, 3):
        with client.step(f"{number} brokers", ORDERLY_S):
            _scale_brokers(cluster, number)
            if number == 5:
                replicas.check_rejected(cluster, "production", {"broker": 5})
                cluster.streamctl(
                    "partition", "reassign", "-p", "events:0=5,4,1", "-p", "events:1=4,5,2", "--wait"
                )
    listed = cluster.streamctl("broker", "list", "-o", "json")
    assert '"broker_id": 4' not in listed and '"id": 4' not in listed, listed
    cluster.kubectl("delete", "pvc", "data-broker-4", "data-broker-5")


def grow_the_quorum(cluster: Cluster) -> None:
    """From the overlay `dev` to `production` as the runbook says, in place of the cluster that there is."""
    clean(cluster)
    cluster.kubectl("create", "namespace", NAMESPACE)
    apply(cluster, "dev")
    cluster.streamctl("topic", "create", "kept")
    cluster.kubectl("exec", "-i", "coordinator-1", "--", "streamctl", "produce", "kept", stdin="hello\n")
    certificates.issue(cluster)
    cluster.kubectl("apply", "-k", str(ROOT / OVERLAYS / "production"))
    cluster.kubectl("delete", "pod", "coordinator-1", "broker-1")
    for number in (2, 3):
        add = ("quorum", "add", str(number), f"coordinator-{number}.{NAMESPACE}.svc:7101")
        cluster.until(lambda add=add: cluster.streamctl(*add) is not None, "the coordinator is added", 120)
    cluster.roll_out()
    state = cluster.streamctl("quorum", "status")
    assert state.count("voter") == 3, state
    assert cluster.streamctl("consume", "kept", "--exit-at-end") == "hello\n"
    say("  one coordinator became three, and the records stayed")


def _scale_brokers(cluster: Cluster, number: int) -> None:
    cluster.run(str(ROOT / "deploy" / "k8s" / "scale-brokers.sh"), str(number), NAMESPACE)


def _add_node_ports(cluster: Cluster, brokers: int) -> None:
    """With node ports, the script refuses to add brokers until they have Services."""
    if not cluster.kubectl("get", "service", "broker-1-outside", "--ignore-not-found"):
        return
    try:
        _scale_brokers(cluster, brokers)
    except KubectlError as error:
        said = error.stderr
    else:
        said = "the script added brokers that have no Service"
    assert "broker 4 would lack a Service" in said, said
    third = (ROOT / OVERLAYS / "node-ports" / "services.yaml").read_text().split("---")[-1]
    for number in range(4, brokers + 1):
        service = re.sub(r"(broker-|30\d0)3", rf"\g<1>{number}", third)
        cluster.kubectl("apply", "-f", "-", stdin=service)


def change_version(cluster: Cluster, client: Client) -> None:
    """Forward and back before the feature level is raised; once it is, the older build refuses and says
    why."""
    for name, tag in (("a new image", TAG), ("back to the one before", LOWER_TAG), ("forward again", TAG)):
        with client.step(name, ORDERLY_S):
            for kind in ("coordinator", "broker"):
                cluster.kubectl("set", "image", f"statefulset/{kind}", f"{kind}=streamkeep:{tag}")
            cluster.roll_out()
    cluster.streamctl("cluster", "upgrade")
    with client.step("the build before, which does not know the level any more", ORDERLY_S):
        cluster.kubectl("set", "image", "statefulset/broker", f"broker=streamkeep:{LOWER_TAG}")
        cluster.until(lambda: "feature level" in log_of(cluster, "broker-3"), "broker 3 says why it ends", 90)
        cluster.kubectl("set", "image", "statefulset/broker", f"broker=streamkeep:{TAG}")
        cluster.kubectl("delete", "pod", "broker-3")  # a StatefulSet does not replace one that fails
        cluster.roll_out("broker")


def lose_volumes(cluster: Cluster, client: Client) -> None:
    for pod in ("broker-2", "coordinator-2"):
        with client.step(f"the volume of {pod} is lost", FORCED_S):
            cluster.kubectl("delete", "pvc", f"data-{pod}", "--wait=false")
            cluster.kubectl("delete", "pod", pod)
            cluster.roll_out(pod.partition("-")[0])
    state = cluster.streamctl("quorum", "status")
    assert state.count("voter") == 3, state


def lose_node(cluster: Cluster, client: Client) -> None:
    """It loses power; then the operator says that it is gone, and its pods start elsewhere."""
    if not isinstance(cluster.kubernetes, OwnKubernetes):
        return
    spared = cluster.get("pod", "load", namespace="default")["spec"]["nodeName"]
    nodes = [cluster.get("pod", f"broker-{number}")["spec"]["nodeName"] for number in (1, 2, 3)]
    node = next(each for each in nodes if each != spared)
    with client.step(f"node {node} is lost", FORCED_S):
        cluster.kubernetes.power(node, "off")
        cluster.kubectl("wait", "--for", "condition=Ready=Unknown", f"node/{node}", "--timeout=120s")
        cluster.kubectl("taint", "node", node, "node.kubernetes.io/out-of-service=lost:NoExecute")
        cluster.roll_out()
    cluster.kubernetes.power(node, "on")
    cluster.kubectl("taint", "node", node, "node.kubernetes.io/out-of-service-")
    cluster.kubectl("wait", "--for", "condition=Ready", f"node/{node}", "--timeout=120s")
