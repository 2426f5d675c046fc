"""Strangers, a user, a service account, and certificates that are renewed under load."""

import subprocess
import sys
from pathlib import Path

from tests.trials.kubernetes import certificates
from tests.trials.kubernetes.cluster import NAMESPACE, OwnKubernetes, say
from tests.trials.kubernetes.orderly import ORDERLY_S, apply

ACCOUNT = f"User:oidc:system:serviceaccount:{NAMESPACE}:shop"


def security(cluster, client):
    """Its clients run on the pods' network, which only a cluster of our own lets this machine reach."""
    if not isinstance(cluster.kubernetes, OwnKubernetes):
        return
    with client.step("service account tokens turned on", ORDERLY_S):
        apply(cluster, "service-accounts")
    cluster.streamctl("topic", "create", "orders")
    assert "requires TLS" in _produce(cluster, "orders").stderr
    assert "gave no credentials" in _produce(cluster, "orders", *certificates.trusting()).stderr
    _writes_one_topic(cluster, "User:till", _user(cluster))
    cluster.kubectl("create", "serviceaccount", "shop")
    _writes_one_topic(cluster, ACCOUNT, _token(cluster, "streamkeep"))
    assert "another audience" in _produce(cluster, "orders", *_token(cluster, "other")).stderr
    with client.step("certificates renewed", ORDERLY_S):
        _renew(cluster)


def _user(cluster):
    file = certificates.folder() / "password"
    file.write_text("correct horse")
    create = ("streamctl", "user", "create", "till", "--new-password-file", "-")
    cluster.kubectl("exec", "-i", "coordinator-1", "--", *create, stdin=file.read_text())
    return [*certificates.trusting(), "--user", "till", "--password-file", str(file)]


def _token(cluster, audience):
    file = certificates.folder() / "token"
    file.write_text(cluster.kubectl("create", "token", "shop", "--audience", audience))
    return [*certificates.trusting(), "--token-file", str(file)]


def _writes_one_topic(cluster, principal, flags):
    cluster.streamctl("acl", "add", principal, "--role", "writer", "--topic", "orders")
    allowed, hidden = (_produce(cluster, topic, *flags) for topic in ("orders", "events"))
    assert allowed.returncode == 0, allowed.stderr
    assert hidden.returncode == 3, hidden.stderr
    say(f"  {principal} writes its topic, and sees no other")


def _renew(cluster):
    before = cluster.get("pod", "broker-1")["status"]
    certificates.issue(cluster)
    cluster.kubectl("annotate", "pods", "--all", "renewed=yes")  # kubelets then update the files at once
    renewed = (certificates.folder() / "broker.crt").read_text()
    connect = ("openssl", "s_client", "-connect", f"{before['podIP']}:7201")
    cluster.until(lambda: renewed in _run(cluster, *connect).stdout, "the new certificate is served", 120)
    assert cluster.get("pod", "broker-1")["status"]["containerStatuses"] == before["containerStatuses"]


def _produce(cluster, topic, *flags):
    streamctl = str(Path(sys.executable).parent / "streamctl")
    return _run(cluster, streamctl, "produce", topic, "-b", f"streamkeep.{NAMESPACE}.svc:7101", *flags)


def _run(cluster, *command):
    inside = cluster.kubernetes.command(*command)
    return subprocess.run(inside, input="1\n", capture_output=True, errors="replace", timeout=60, check=False)
