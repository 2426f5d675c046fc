"""A real Apache Kafka on loopback, one node or three: its jars from Maven Central, its driver's environment.

Its data and its driver live under one work folder. The heap, the collector and the client
settings are the ones that served Kafka best on two cores.
"""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from tests.support.kafka.java import KAFKA
from tests.support.ports import reserve_port

CONFLUENT_KAFKA = "confluent-kafka==2.15.0"
CLUSTER_ID = "c3RyZWFta2VlcC1iZW5jaA"
START_TIMEOUT_S = 180
TUNED = ("-Xmx1g", "-Xms1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20")

PROPERTIES = """process.roles=broker,controller
node.id={node}
controller.quorum.voters={voters}
listeners=PLAINTEXT://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}
advertised.listeners=PLAINTEXT://127.0.0.1:{broker}
controller.listener.names=CONTROLLER
inter.broker.listener.name=PLAINTEXT
log.dirs={data}
offsets.topic.replication.factor={replicas}
transaction.state.log.replication.factor={replicas}
transaction.state.log.min.isr={min_isr}
share.coordinator.state.topic.replication.factor={replicas}
share.coordinator.state.topic.min.isr={min_isr}
share.coordinator.state.topic.num.partitions=6
group.share.min.record.lock.duration.ms=1000
group.share.min.heartbeat.interval.ms=500
min.insync.replicas={min_isr}
group.initial.rebalance.delay.ms=0
message.max.bytes=8388608
replica.fetch.max.bytes=8388608
"""


class Kafka:
    """Nodes numbered from 1, in KRaft combined mode, page-cache durability (Kafka's default).

    Three nodes have three replicas of everything, two of which have to be in sync.
    """

    def __init__(self, work: Path, nodes: int = 1, *, jvm: Sequence[str] = TUNED) -> None:
        self._jvm = jvm
        self.nodes = list(range(1, nodes + 1))
        self._broker_ports = {node: reserve_port() for node in self.nodes}
        self._controller_ports = {node: reserve_port() for node in self.nodes}
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in self._broker_ports.values())
        self._run = work / "kafka-run"
        self._venv = work / "peer-venv"
        self._work = work
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    @property
    def python(self) -> Path:
        return self._venv / "bin" / "python"

    def get(self) -> None:
        """Fetch what is missing; needs `mvn` and `java` on the PATH."""
        KAFKA.fetch()
        self._work.mkdir(parents=True, exist_ok=True)
        if not self.python.exists():
            subprocess.run([sys.executable, "-m", "venv", str(self._venv)], check=True)
            subprocess.run([str(self.python), "-m", "pip", "install", "-q", CONFLUENT_KAFKA], check=True)

    def start(self) -> float:
        """Start all nodes on fresh data folders; return the seconds until they say that they have started."""
        shutil.rmtree(self._run, ignore_errors=True)
        self._run.mkdir(parents=True)
        for node in self.nodes:
            self._properties(node).write_text(self._settings(node))
            tool = ["kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", str(self._properties(node))]
            subprocess.run(KAFKA.command(*tool), check=True, stdout=subprocess.DEVNULL)
        began = time.perf_counter()
        for node in self.nodes:
            self.spawn(node)
        for node in self.nodes:
            self.wait_until_started(node)
        return time.perf_counter() - began

    def spawn(self, node: int) -> None:
        """Start one node, or start it again."""
        server = KAFKA.command("kafka.Kafka", self._properties(node), jvm=self._jvm, log_level="info")
        with self._log(node).open("wb") as out:
            self._processes[node] = subprocess.Popen(server, stdout=out, stderr=out, stdin=subprocess.DEVNULL)

    def wait_until_started(self, node: int) -> None:
        deadline_s = time.perf_counter() + START_TIMEOUT_S
        while b"Kafka Server started" not in self._log(node).read_bytes():
            if self._processes[node].poll() is not None or time.perf_counter() > deadline_s:
                raise SystemExit(f"Kafka did not start; see {self._log(node)}")
            time.sleep(0.05)

    def signal(self, node: int, number: signal.Signals) -> None:
        self._processes[node].send_signal(number)

    def ended(self, node: int) -> None:
        """Wait until its process is gone."""
        self._processes[node].wait(timeout=START_TIMEOUT_S)

    def pids(self) -> list[int]:
        return [process.pid for process in self._processes.values()]

    def stop(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()
        self._processes.clear()
        shutil.rmtree(self._run, ignore_errors=True)

    def _properties(self, node: int) -> Path:
        return self._run / f"server-{node}.properties"

    def _log(self, node: int) -> Path:
        return self._run / f"server-{node}.log"

    def _settings(self, node: int) -> str:
        return PROPERTIES.format(
            node=node,
            voters=",".join(f"{each}@127.0.0.1:{port}" for each, port in self._controller_ports.items()),
            broker=self._broker_ports[node],
            controller=self._controller_ports[node],
            data=self._run / f"data-{node}",
            replicas=len(self.nodes),
            min_isr=len(self.nodes) // 2 + 1,
        )
