"""A small cluster moves from the image's user to an arbitrary one, as on OpenShift, and keeps its records."""

import json

from tests.trials.kubernetes.cluster import FOLDER, OwnKubernetes, say
from tests.trials.kubernetes.orderly import customized

NAMESPACE = "random-uid"
UID = 1_000_680_000
SERVERS = ("coordinator", "broker")
ASSIGNED_USER = {
    "target": {"kind": "StatefulSet|Deployment"},
    "patch": json.dumps(
        [
            {"op": "add", "path": f"/spec/template/spec/securityContext/{field}", "value": UID}
            for field in ("runAsUser", "fsGroup")
        ]
    ),
}
"""What OpenShift's admission adds to a pod."""


def random_uid(cluster):
    def kubectl(*arguments, stdin=None):
        return cluster.kubectl(*arguments, stdin=stdin, namespace=NAMESPACE)

    def deploy(*components, **fields):
        kubectl(
            "apply", "-f", "-", stdin=customized(cluster, "dev", *components, namespace=NAMESPACE, **fields)
        )
        for server in SERVERS:
            kubectl("rollout", "status", f"statefulset/{server}", "--timeout=240s")

    def shell(script):
        return kubectl("exec", "broker-1", "--", "sh", "-ec", script)

    kubectl("create", "namespace", NAMESPACE)
    try:
        if isinstance(cluster.kubernetes, OwnKubernetes):
            for server in SERVERS:
                kubectl("apply", "-f", "-", stdin=json.dumps(_local_volume(f"data-{server}-1")))
        deploy()
        shell("streamctl topic create kept --partitions 1; echo before | streamctl produce kept")
        deploy("openshift", patches=[ASSIGNED_USER])
        output = shell(
            "id -u; id -g; echo after | streamctl produce kept; streamctl consume kept --exit-at-end"
        )
        assert output.split() == [str(UID), "0", "before", "after"], output
        say(f"  user {UID} reads and appends to the volumes of user 1000")
    finally:
        kubectl("delete", "namespace", NAMESPACE, "--wait=false")


def _local_volume(claim):
    """Like a cloud disk, it starts out owned by root and honours fsGroup. The default host paths do not."""
    (FOLDER / "volumes" / claim).mkdir(parents=True)
    any_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": f"{NAMESPACE}-{claim}"},
        "spec": {
            "storageClassName": "standard",
            "capacity": {"storage": "10Gi"},
            "accessModes": ["ReadWriteOnce"],
            "claimRef": {"namespace": NAMESPACE, "name": claim},
            "local": {"path": f"/srv/volumes/{claim}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
        },
    }
