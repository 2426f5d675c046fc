"""A release of the Helm chart, handled by somebody who administers only its namespace."""

import base64
import itertools
import json
from contextlib import contextmanager

from tests.trials.kubernetes.client import DETOUR, Client
from tests.trials.kubernetes.cluster import KubectlError, keep_logs, say
from tests.trials.kubernetes.orderly import KAFKA_CLIENT, ROOT

CHART = str(ROOT / "deploy" / "helm" / "streamkeep")
TENANT = "tenant"
APPLICATION = {
    "topics": [{"name": "events", "partitions": 6}],
    "users": [{"name": "app"}],
    "acls": [
        {"principal": "User:app", "operations": ["read", "write"], "topics": ["events"]},
        {"principal": "User:app", "operations": ["all"], "topics": ["k-"], "groups": ["k-"], "prefix": True},
    ],
}
"""The values that the trials' clients need."""

_topic_numbers = itertools.count()


@contextmanager
def tenant_namespace(cluster, name):
    """A new namespace that admits only restricted pods."""

    def kubectl(*arguments):
        return cluster.kubectl(*arguments, namespace=name)

    kubectl("create", "namespace", name)
    try:
        kubectl("label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted")
        kubectl("create", "rolebinding", TENANT, "--clusterrole=admin", f"--user={TENANT}")
        yield name
    except Exception:
        keep_logs(cluster, name)
        say(kubectl("get", "pods", "-o", "wide"))
        say(kubectl("logs", "--selector=batch.kubernetes.io/job-name", "--prefix", "--ignore-errors"))
        raise
    finally:
        kubectl("delete", "namespace", name, "--wait=false")


class Release:
    """`values` are those of its next installation or upgrade."""

    def __init__(self, cluster, namespace, release, **values):
        self.cluster = cluster
        self.namespace = namespace
        self.release = release
        self.name = f"{release}-streamkeep"
        self.values = {**APPLICATION, **values}
        self.client = Client(cluster, namespace, f"{release}-load")

    def helm(self, command, *arguments, stdin=None):
        scope = ("--namespace", self.namespace, "--kube-as-user", TENANT)
        return self.cluster.run("helm", command, self.release, *arguments, *scope, stdin=stdin)

    def kubectl(self, *arguments, stdin=None):
        return self.cluster.kubectl(*arguments, stdin=stdin, namespace=self.namespace)

    def streamctl(self, *arguments, stdin=""):
        pod = f"{self.name}-coordinator-1"
        return self.kubectl("exec", "-i", pod, "--", "streamctl", *arguments, stdin=stdin)

    def apply(self, **changes):
        """Install or upgrade it, and wait. The changes to the values stay if that succeeds."""
        values = {**self.values, **changes}
        options = ("--install", "--wait", "--wait-for-jobs", "--timeout=6m", "--values=-")
        self.helm("upgrade", CHART, *options, stdin=json.dumps(values))
        self.values = values

    def check_refused(self, reason, **changes):
        before = self.pods()
        try:
            self.apply(**changes)
        except KubectlError as error:
            said = error.stderr
        else:
            said = "the upgrade was accepted"
        assert reason in said, said
        assert self.pods() == before

    def pods(self):
        """The uid of each server's pod."""
        servers = f"app.kubernetes.io/instance={self.release},statefulset.kubernetes.io/pod-name"
        found = self.cluster.get("pods", "--selector", servers, namespace=self.namespace)["items"]
        return {each["metadata"]["name"]: each["metadata"]["uid"] for each in found}

    def secret(self, suffix, key):
        found = self.cluster.get("secret", f"{self.name}-{suffix}", namespace=self.namespace)
        return base64.b64decode(found["data"][key]).decode()

    def credentials(self):
        return self.secret("ca", "tls.crt"), self.secret("user-app", "password")

    def start_client(self, topic="events"):
        """It is given no `server_name`, so it verifies the name of each server that it connects to."""
        self.client.start(
            [{"configMap": {"name": f"{self.name}-ca"}}, {"secret": {"name": f"{self.name}-user-app"}}],
            topic,
            bootstrap=f"{self.name}.{self.namespace}.svc:7101",
            ca_file="/tls/ca.crt",
            user="app",
            password_file="/tls/password",
        )

    def kafka_leaders(self, bootstrap=None):
        """Write and read with librdkafka, which verifies host names. Returns the addresses that it used."""
        login = {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": "app",
            "sasl.password": self.secret("user-app", "password"),
            "ssl.ca.location": "/tls/ca.crt",
            "ssl.endpoint.identification.algorithm": "https",
        }
        bootstrap = bootstrap or f"{self.name}-kafka.{self.namespace}.svc:9092"
        arguments = (bootstrap, f"k-{next(_topic_numbers)}", json.dumps(login))
        return self.client.run("python", "-", *arguments, stdin=KAFKA_CLIENT.read_text()).split()

    def check_sdk(self, bootstrap):
        """Read from every leader of `events`, over the port for records."""
        consume = f"streamctl consume events --exit-at-end --timeout 60 -b {bootstrap} 2>&1 >/dev/null"
        said = self.client.run("sh", "-c", consume)
        assert DETOUR not in said, said
