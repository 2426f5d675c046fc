"""Mistakes that operators make, in a small cluster beside the other: each is named in a log or an event."""

from __future__ import annotations

from tests.trials.kubernetes.cluster import Cluster, log_of, say
from tests.trials.kubernetes.orderly import OVERLAYS, ROOT, ZONE, zones

ELSEWHERE = "misuse"


def misuse(cluster: Cluster) -> None:
    cluster.kubectl("create", "namespace", ELSEWHERE)
    try:
        _kubectl(cluster, "apply", "-k", str(ROOT / OVERLAYS / "dev"))
        for kind in ("coordinator", "broker"):
            _kubectl(cluster, "rollout", "status", f"statefulset/{kind}", "--timeout=120s")
        _another_cluster(cluster)
        _too_little_memory(cluster)
        _two_coordinators(cluster)
    finally:
        cluster.kubectl("delete", "namespace", ELSEWHERE, "--wait=false")
    _no_zone(cluster)


def _another_cluster(cluster: Cluster) -> None:
    """A broker without a certificate, pointed at the production cluster."""
    _set_environment(cluster, "broker", "STREAMKEEP_BROKER_COORDINATORS=streamkeep.streamkeep.svc:7101")
    _until_said(cluster, "broker-1", "broker", "requires TLS")
    _set_environment(cluster, "broker", "STREAMKEEP_BROKER_COORDINATORS=streamkeep:7101")
    _kubectl(cluster, "delete", "pod", "broker-1")


def _too_little_memory(cluster: Cluster) -> None:
    _kubectl(
        cluster, "set", "resources", "statefulset/broker", "--limits=memory=96Mi", "--requests=memory=96Mi"
    )
    _until_said(cluster, "broker-1", "broker", "may be killed under load")


def _two_coordinators(cluster: Cluster) -> None:
    _kubectl(cluster, "scale", "statefulset/coordinator", "--replicas=2")
    _until_said(cluster, "coordinator-2", "coordinator", "waiting for `streamctl quorum add`")


def _no_zone(cluster: Cluster) -> None:
    zone_of = zones(cluster)
    try:
        cluster.kubectl("label", "node", "--all", f"{ZONE}-")
        cluster.kubectl("delete", "pod", "broker-1")
        cluster.until(
            lambda: f"has no label {ZONE}" in log_of(cluster, "broker-1", "read-zone"),
            "the missing zone is named",
        )
    finally:
        for node, zone in zone_of.items():
            cluster.kubectl("label", "--overwrite", "node", node, f"{ZONE}={zone}")
    say("  a node without a zone is named in the log of read-zone")


def _until_said(cluster: Cluster, pod: str, container: str, sentence: str) -> None:
    cluster.until(
        lambda: sentence in log_of(cluster, pod, container, ELSEWHERE), f"{pod} says: {sentence}", 90
    )
    say(f"  {pod} says: {sentence}")


def _set_environment(cluster: Cluster, workload: str, *variables: str) -> None:
    _kubectl(cluster, "set", "env", f"statefulset/{workload}", *variables)


def _kubectl(cluster: Cluster, *arguments: str) -> str:
    return cluster.kubectl(*arguments, namespace=ELSEWHERE)
