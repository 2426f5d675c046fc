"""What operators do every week, and what happens to them by night: clients must hardly notice."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.trials.kubernetes import certificates
from tests.trials.kubernetes.client import DETOUR, Client
from tests.trials.kubernetes.cluster import CLOCK, NAMESPACE, Cluster, say
from tests.trials.kubernetes.image import TAG

ROOT = Path(__file__).parents[3]
OVERLAYS = "deploy/k8s/overlays"
"""Of the image that the overlays name."""
KAFKA_CLIENT = Path(__file__).with_name("kafka_client.py")
ORDERLY_S = 2.0
FORCED_S = 5.0
ALL_AT_ONCE_S = 25.0
COLD_START_S = 60.0
ZONE = "topology.kubernetes.io/zone"
OURS = "app.kubernetes.io/part-of=streamkeep"


def apply(cluster: Cluster, overlay: str) -> None:
    """As a user does it, and wait until all is ready."""
    cluster.kubectl("apply", "-k", str(ROOT / OVERLAYS / overlay))
    cluster.roll_out()


def customized(cluster: Cluster, overlay: str, *components: str, **fields: object) -> str:
    """The manifests of a user's overlay, which builds on one of ours and has these further fields."""
    with tempfile.TemporaryDirectory() as folder:
        k8s = Path(os.path.relpath(ROOT / "deploy" / "k8s", folder))
        kustomization = {
            "namespace": NAMESPACE,
            "resources": [str(k8s / "overlays" / overlay)],
            "components": [str(k8s / "components" / each) for each in components],
            **fields,
        }
        Path(folder, "kustomization.yaml").write_text(json.dumps(kustomization))
        return cluster.kubectl("kustomize", folder)


def cold_start(cluster: Cluster, tag: str = TAG, root: Path = ROOT) -> float:
    """From nothing to ready, with the manifests of the checkout `root`; returns the seconds."""
    certificates.issue(cluster)
    began_s = CLOCK.monotonic()
    manifests = cluster.kubectl("kustomize", str(root / OVERLAYS / "production"))
    cluster.kubectl("apply", "-f", "-", stdin=manifests.replace(f"streamkeep:{TAG}", f"streamkeep:{tag}"))
    cluster.roll_out()
    took_s = CLOCK.monotonic() - began_s
    say(f"  all ready after {took_s:.0f} s (at most {COLD_START_S:g})")
    listed, zone_of = cluster.streamctl("broker", "list"), zones(cluster)
    for pod in cluster.get("pods", "-l", "app.kubernetes.io/name=broker")["items"]:
        if rack := zone_of.get(pod["spec"]["nodeName"]):
            assert re.search(rf"\bup +{rack}\b", listed), listed
    cluster.streamctl("topic", "create", "events", "--partitions", "6")
    return took_s


def zones(cluster: Cluster) -> dict[str, str]:
    """Of the nodes that are in one."""
    nodes = [each["metadata"] for each in cluster.get("nodes")["items"]]
    return {each["name"]: each["labels"][ZONE] for each in nodes if ZONE in each["labels"]}


def names_in_use(cluster: Cluster) -> str:
    """What is there already of the things that `clean` deletes."""
    names = (f"namespace/{NAMESPACE}", "pod/load", "configmap/load", "secret/load")
    found = cluster.kubectl("get", *names, "--ignore-not-found", "-o", "name", namespace="default")
    return ", ".join(found.split())


def clean(cluster: Cluster) -> None:
    """Leave nothing in a cluster that is not ours."""
    cluster.kubectl("delete", "-k", str(ROOT / OVERLAYS / "node-ports"), "--ignore-not-found")
    cluster.kubectl(
        "delete",
        "pod/load",
        "configmap/load",
        "secret/load",
        "--ignore-not-found",
        "--now",
        namespace="default",
    )


def restart_everything(cluster: Cluster, client: Client) -> None:
    with client.step("rolling restart of everything", ORDERLY_S):
        cluster.kubectl("rollout", "restart", "statefulset/coordinator", "statefulset/broker")
        cluster.roll_out()


def open_outside(cluster: Cluster, client: Client) -> None:
    """Another overlay: new settings, which restart everything; then a client on the nodes' network."""
    with client.step("new settings for everything (node ports)", ORDERLY_S):
        apply(cluster, "node-ports")
    nodes = cluster.get("nodes")["items"]
    addresses = [each["address"] for each in nodes[0]["status"]["addresses"] if each["type"] == "InternalIP"]
    bootstrap = f"{addresses[0]}:30101"
    records = "".join(f"{number}\n" for number in range(100))
    _outside(cluster, bootstrap, "topic", "create", "outside", "--partitions", "3")
    written = _outside(cluster, bootstrap, "produce", "outside", stdin=records)
    read = _outside(cluster, bootstrap, "consume", "outside", "--from-beginning", "-c", "100")
    assert sorted(read.stdout.split(), key=int) == records.split(), read.stdout
    for said in (written.stderr, read.stderr):
        assert DETOUR not in said, said
    listed = _outside(cluster, bootstrap, "broker", "list").stdout
    assert re.findall(r":(302\d\d)\b", listed) == ["30201", "30202", "30203"], listed
    say("  a client outside wrote and read through the ports of the nodes")
    _check_kafka_client(cluster, f"{addresses[0]}:30401")


def _check_kafka_client(cluster: Cluster, bootstrap: str) -> None:
    folder = certificates.folder()
    login = {
        "security.protocol": "SSL",
        "ssl.ca.location": f"{folder}/ca.crt",
        "ssl.certificate.location": f"{folder}/admin.crt",
        "ssl.key.location": f"{folder}/admin.key",
        "ssl.endpoint.identification.algorithm": "none",  # the overlays advertise addresses
    }
    done = subprocess.run(
        cluster.kubernetes.command(sys.executable, str(KAFKA_CLIENT), bootstrap, "kafka", json.dumps(login)),
        capture_output=True,
        text=True,
        timeout=180,
        check=False,
    )
    assert done.returncode == 0, f"the Kafka client failed: {done.stderr}"
    say("  so did a Kafka client")


def _outside(
    cluster: Cluster, bootstrap: str, *arguments: str, stdin: str | None = None
) -> subprocess.CompletedProcess[str]:
    command = [str(Path(sys.executable).parent / "streamctl"), *arguments, "--bootstrap", bootstrap]
    done = subprocess.run(
        cluster.kubernetes.command(*command, *certificates.as_admin()),
        input=stdin,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, f"streamctl {' '.join(arguments)}: {done.stderr}"
    return done


def drain(cluster: Cluster, client: Client, *, nodes: int | None = None) -> None:
    """One node after the other, of which each has some of our pods."""
    for node in [each["metadata"]["name"] for each in cluster.get("nodes")["items"]][:nodes]:
        with client.step(f"drain of node {node}", ORDERLY_S):
            cluster.kubectl(
                *("drain", node, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=120s"),
                *("--pod-selector", OURS),
            )
            cluster.roll_out()
        cluster.kubectl("uncordon", node)


def kill_leader(cluster: Cluster, client: Client) -> None:
    leaders = re.findall(r"^ +(\d+) .* (\d+)$", cluster.streamctl("broker", "list"), re.MULTILINE)
    broker = max(leaders, key=lambda each: int(each[1]))[0]
    with client.step(f"broker {broker}, which leads most, deleted by force", FORCED_S):
        cluster.kubectl("delete", "pod", f"broker-{broker}", "--force", "--grace-period=0")
        cluster.roll_out("broker")


def delete_all(cluster: Cluster, client: Client) -> None:
    with client.step("all pods deleted at once", ALL_AT_ONCE_S):
        cluster.kubectl("delete", "pods", "-l", OURS, "--wait=false")
        cluster.until(lambda: _restarted(cluster), "all pods are new and ready", timeout_s=120)


def _restarted(cluster: Cluster) -> bool:
    pods = cluster.get("pods", "-l", OURS)["items"]
    ready = [
        each
        for each in pods
        if "deletionTimestamp" not in each["metadata"]
        and any(
            it["type"] == "Ready" and it["status"] == "True" for it in each["status"].get("conditions", ())
        )
    ]
    return len(ready) == len(pods) == 6
