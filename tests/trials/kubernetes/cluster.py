"""A Kubernetes to try the manifests on: one of our own, in namespaces of this machine, or the user's."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol

from streamkeep_common.seams.real.clock import RealClock

SCRIPTS = Path(__file__).parent / "cluster"
FOLDER = Path(os.environ.get("KUBE_DIR", "/tmp/kube"))
CLOCK = RealClock()
NAMESPACE = "streamkeep"
SHOWN_LOG_LINES = 40


class KubectlError(RuntimeError):
    """kubectl or helm has failed. The message has the end of `stderr`."""

    def __init__(self, arguments: tuple[str, ...], stderr: str) -> None:
        super().__init__(f"{' '.join(arguments)}: {stderr.strip()[-2000:]}")
        self.stderr = stderr


class Kubernetes(Protocol):
    """A cluster that takes `kubectl`'s arguments."""

    nodes: int

    def command(self, *arguments: str) -> list[str]:
        """What runs a program that reaches the cluster."""
        ...


class OwnKubernetes:
    """Three nodes, from scripts beside this file."""

    nodes = 3

    @staticmethod
    def lacks() -> str:
        """Why there can be none here; empty = nothing."""
        wants = {
            "root": os.geteuid() == 0,
            "cgroup v1": Path("/sys/fs/cgroup/memory").is_dir(),
            "micromamba": shutil.which("micromamba") is not None,
            "Debian 12": 'VERSION_ID="12"' in Path("/etc/os-release").read_text(),
        }
        return ", ".join(name for name, there in wants.items() if not there)

    @staticmethod
    def install() -> None:
        """The programs that it takes, and the image."""
        subprocess.run([SCRIPTS / "programs.sh"], check=True)

    def up(self) -> None:
        self.down()
        subprocess.run([SCRIPTS / "up.sh", str(self.nodes)], check=True, stdout=subprocess.DEVNULL)

    def down(self) -> None:
        subprocess.run([SCRIPTS / "down.sh"], check=True)

    def power(self, node: str, state: str) -> None:
        """Switch a node "off" or "on"."""
        subprocess.run([SCRIPTS / "power.sh", node, state], check=True)

    def load(self, archive: Path) -> None:
        """Give an image to every node."""
        subprocess.run([SCRIPTS / "load.sh", archive], check=True)

    def command(self, *arguments: str) -> list[str]:
        return [str(SCRIPTS / "in.sh"), *arguments]


class UsersKubernetes:
    """That of KUBECONFIG. Its nodes have the image, or can pull it."""

    def __init__(self) -> None:
        done = subprocess.run(
            ["kubectl", "get", "nodes", "-o", "name"], capture_output=True, text=True, check=True
        )
        self.nodes = len(done.stdout.split())

    def command(self, *arguments: str) -> list[str]:
        return list(arguments)


class Cluster:
    """kubectl, and waits."""

    def __init__(self, kubernetes: Kubernetes) -> None:
        self.kubernetes = kubernetes

    def kubectl(self, *arguments: str, stdin: str | None = None, namespace: str = NAMESPACE) -> str:
        """What it prints. KubectlError with what it says if it fails."""
        return self.run("kubectl", "--namespace", namespace, *arguments, stdin=stdin)

    def run(self, *arguments: str, stdin: str | None = None) -> str:
        """As `kubectl`, for any program that reaches the cluster."""
        command = self.kubernetes.command(*arguments)
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
        if done.returncode:
            raise KubectlError(arguments, done.stderr)
        return done.stdout

    def get(self, *arguments: str, namespace: str = NAMESPACE) -> Any:
        """As `kubectl get -o json`."""
        return json.loads(self.kubectl("get", *arguments, "-o", "json", namespace=namespace))

    def streamctl(self, *arguments: str, pod: str = "coordinator-1") -> str:
        """In a pod, with the bootstrap address that it has."""
        return self.kubectl("exec", pod, "--", "streamctl", *arguments)

    def roll_out(self, *workloads: str, timeout_s: int = 240) -> None:
        """Wait until all pods are as they should be, and ready."""
        for workload in workloads or ("coordinator", "broker"):
            self.kubectl("rollout", "status", f"statefulset/{workload}", f"--timeout={timeout_s}s")

    def until(self, condition: Callable[[], bool], what: str, timeout_s: float = 60.0) -> None:
        """Return when it holds."""
        give_up_at = CLOCK.monotonic() + timeout_s
        while True:
            try:
                if condition():
                    return
            except KubectlError:
                if CLOCK.monotonic() > give_up_at:
                    raise
            if CLOCK.monotonic() > give_up_at:
                raise AssertionError(f"not within {timeout_s} s: {what}")
            subprocess.run(["sleep", "0.5"], check=True)


def log_of(cluster: Cluster, pod: str, container: str = "broker", namespace: str = NAMESPACE) -> str:
    """Of the container that runs, and of the one before."""
    text = ""
    for which in ("--previous=true", "--previous=false"):
        with suppress(KubectlError):  # there may be no earlier one
            text += cluster.kubectl("logs", pod, "--container", container, which, namespace=namespace)
    return text


def keep_logs(cluster: Cluster, namespace: str = NAMESPACE) -> None:
    """Save the log of every container in a folder that outlives the cluster. Print the end of each server's
    log too, because CI keeps only the output.
    """
    try:
        pods = cluster.get("pods", namespace=namespace)["items"]
    except KubectlError as error:
        say(f"the logs of {namespace} could not be saved: {error}")
        return
    folder = Path(tempfile.mkdtemp(prefix=f"kubernetes-logs-{namespace}-"))
    for pod in pods:
        name, spec = pod["metadata"]["name"], pod["spec"]
        for container in (each["name"] for each in (*spec.get("initContainers", ()), *spec["containers"])):
            text = log_of(cluster, name, container, namespace)
            (folder / f"{name}.{container}.log").write_text(text)
            if container in {"broker", "coordinator"}:
                say("\n".join([f"--- {name}", *text.splitlines()[-SHOWN_LOG_LINES:]]))
    say(f"the logs of {namespace} are in {folder}")


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)
