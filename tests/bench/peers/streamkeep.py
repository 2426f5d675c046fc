"""Streamkeep's side of the comparison: a coordinator and a broker, or three and three; durability fsync."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.support.ports import reserve_address


class Streamkeep:
    """Processes on free ports; flushed to disk, on all replicas, before every acknowledgement.

    With `kafka`, brokers also serve Kafka's protocol. `environment` adds to the processes' variables.
    Each node runs so many `shards`.
    """

    python = Path(sys.executable)

    def __init__(
        self,
        work: Path,
        nodes: int = 1,
        *,
        kafka: bool = False,
        shards: int = 1,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        self._run = work / "streamkeep-run"
        self._nodes = list(range(1, nodes + 1))
        self._shards = shards
        self._processes: dict[str, subprocess.Popen[str]] = {}
        self._environment = {**os.environ, **(environment or {})}
        self._kafka_addresses = {node: reserve_address() for node in self._nodes if kafka}
        self.kafka_bootstrap = ",".join(self._kafka_addresses.values())
        self.bootstrap = ""
        self.metrics_addresses: dict[int, str] = {}
        """Where each broker serves its metrics. Set it before `start`."""

    def start(self) -> float:
        """Start with fresh data folders; return the seconds until all said that they were ready."""
        shutil.rmtree(self._run, ignore_errors=True)
        self._run.mkdir(parents=True)
        began = time.perf_counter()
        addresses = [reserve_address() for _ in self._nodes]
        members = ",".join(f"{node}@{address}" for node, address in zip(self._nodes, addresses, strict=True))
        self.bootstrap = ",".join(addresses)
        for node, address in zip(self._nodes, addresses, strict=True):
            self._spawn("coordinator", node, "--listen", address, "--initial-members", members)
        for node in self._nodes:
            options = ["--listen", "127.0.0.1:0", "--coordinators", self.bootstrap]
            if self._shards > 1:
                options += ["--shards", str(self._shards)]
            if address := self._kafka_addresses.get(node):
                options += ["--listeners.kafka.protocol", "kafka", "--listeners.kafka.listen", address]
            if address := self.metrics_addresses.get(node):
                options += ["--metrics-listen", address]
            self._spawn("broker", node, *options)
        for name in self._processes:
            self._wait_until_ready(name)
        return time.perf_counter() - began

    def pids(self, role: str = "") -> list[int]:
        """Of all processes, or of the coordinators or the brokers; coordinators first."""
        return [process.pid for name, process in self._processes.items() if name.startswith(role)]

    def stop(self) -> None:
        for process in reversed(self._processes.values()):
            process.terminate()
        for process in self._processes.values():
            process.wait(timeout=120)  # A broker flushes each of thousands of partitions.
        self._processes.clear()
        shutil.rmtree(self._run, ignore_errors=True)

    def kill(self, broker: int) -> None:
        """SIGKILL."""
        process = self._processes[f"broker-{broker}"]
        process.kill()
        process.wait()

    def restart_broker(self, broker: int, environment: Mapping[str, str]) -> float:
        """Stop it cleanly, and start it with these variables; return the seconds that the start took."""
        name = f"broker-{broker}"
        process = self._processes[name]
        process.terminate()
        process.wait(timeout=120)
        began = time.perf_counter()
        self._run_as(name, process.args, {**os.environ, **environment})
        self._wait_until_ready(name)
        return time.perf_counter() - began

    def _spawn(self, role: str, node: int, *options: str) -> None:
        name = f"{role}-{node}"
        data = ("--data-dir" if role == "coordinator" else "--data-dirs", str(self._run / name))
        command = [sys.executable, "-m", f"streamkeep_{role}", "--id", str(node), *data, *options]
        self._run_as(name, command, self._environment)

    def _run_as(self, name: str, command: Sequence[str], environment: Mapping[str, str]) -> None:
        with self._log(name).open("w") as log:
            self._processes[name] = subprocess.Popen(
                command, stdout=subprocess.PIPE, stderr=log, text=True, env=environment
            )

    def _wait_until_ready(self, name: str) -> None:
        ready = self._processes[name].stdout
        assert ready is not None
        if "ready" not in json.loads(ready.readline() or "{}"):
            raise SystemExit(f"{name} did not start: {self._log(name).read_text()}")

    def _log(self, name: str) -> Path:
        return self._run / f"{name}.log"
