"""The client of the trials, as seen from outside its pod: what stood still while something was done, what
was lost."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from tests.trials.kubernetes import certificates
from tests.trials.kubernetes.cluster import CLOCK, Cluster, say

HERE = Path(__file__).parent
NAMESPACE = "default"
DETOUR = "travel over gRPC"
"""Said by who cannot reach the port for records of a broker: a wrong port, or one that is not let through."""
SETTLE_S = 3.0
"""After a step: what it has done to clients shows by then."""


class Step(NamedTuple):
    """What a step did to those who wrote and read meanwhile."""

    name: str
    limit_s: float
    took_s: float
    write_stall_s: float
    read_stall_s: float

    @property
    def stall_s(self) -> float:
        return max(self.write_stall_s, self.read_stall_s)


class Client:
    """Writes and reads from `start` to `finish`."""

    def __init__(self, cluster: Cluster, namespace: str = NAMESPACE, pod: str = "load") -> None:
        self._cluster = cluster
        self._namespace = namespace
        self.pod = pod
        self.steps: list[Step] = []

    def start_as_admin(self) -> None:
        """Of the production overlay."""
        files = [
            f"--from-file={certificates.folder() / name}" for name in ("ca.crt", "admin.crt", "admin.key")
        ]
        self._kubectl("create", "secret", "generic", "load", *files)
        self.start(
            [{"secret": {"name": "load"}}],
            bootstrap="streamkeep.streamkeep.svc:7101",
            ca_file="/tls/ca.crt",
            certificate_file="/tls/admin.crt",
            key_file="/tls/admin.key",
            server_name="streamkeep",
        )

    def start(self, files: list[dict[str, Any]], topic: str = "events", **options: str) -> None:
        """`files` are projected into /tls, and `options` become streamctl's variables."""
        script = {"load.py": (HERE / "load.py").read_text()}
        settings = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "load"}, "data": script}
        pod = yaml.safe_load((HERE / "load.yaml").read_text())
        pod["metadata"]["name"] = self.pod
        pod["spec"]["volumes"].append({"name": "tls", "projected": {"sources": files}})
        pod["spec"]["containers"][0]["args"] = [options["bootstrap"], topic]
        pod["spec"]["containers"][0]["env"] = [
            {"name": f"STREAMKEEP_{name.upper()}", "value": value} for name, value in options.items()
        ]
        self._kubectl("delete", "pod", self.pod, "--ignore-not-found", "--now")
        for resource in (settings, pod):
            self._kubectl("apply", "-f", "-", stdin=json.dumps(resource))
        self._cluster.until(lambda: any("begun" in each for each in self._told()), "the client writes")

    def run(self, *command: str, stdin: str | None = None) -> str:
        """In the client's pod, and so with its credentials."""
        return self._kubectl("exec", "-i", self.pod, "--", *command, stdin=stdin or "")

    @contextmanager
    def step(self, name: str, limit_s: float) -> Iterator[None]:
        """Whatever is done inside may make nobody wait for longer than `limit_s`."""
        began_at = CLOCK.now_ms() / 1000
        yield
        took_s = CLOCK.now_ms() / 1000 - began_at
        subprocess.run(["sleep", str(SETTLE_S)], check=True)
        stalls = {"write": 0.0, "read": 0.0}
        for each in self._told():
            if "stall" in each and each["at"] >= began_at:
                stalls[each["stall"]] = max(stalls[each["stall"]], each["seconds"])
        step = Step(name, limit_s, took_s, stalls["write"], stalls["read"])
        self.steps.append(step)
        say(f"  {name}: {took_s:.0f} s, longest stall {step.stall_s:.1f} s (at most {limit_s:g})")

    def finish(self) -> dict[str, Any]:
        """Its summary: sent, acked, failed, lost."""
        self.run("touch", "/tmp/end")
        self._cluster.until(lambda: "summary" in self._told()[-1], "the client ends", timeout_s=90)
        summary = self._told()[-1]
        summary["detours"] = [line for line in self._kubectl("logs", self.pod).splitlines() if DETOUR in line]
        return summary

    def _told(self) -> list[dict[str, Any]]:
        lines = self._kubectl("logs", self.pod).splitlines()
        return [json.loads(line) for line in lines if line.startswith("{")] or [{}]

    def _kubectl(self, *arguments: str, stdin: str | None = None) -> str:
        return self._cluster.kubectl(*arguments, stdin=stdin, namespace=self._namespace)
