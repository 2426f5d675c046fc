"""Apache Kafka's own Java programs, with their jars from Maven Central.

    run_tool("topics", "--bootstrap-server", address, "--list")
    subprocess.Popen(tool("verifiable-consumer", "--bootstrap-server", address, ...))

`python -m tests.support.kafka.java` fetches the jars into `.jars/`. Tests never download anything: they
are marked `needs_kafka_tools`, and skipped without the jars.
"""

from __future__ import annotations

import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

VERSION = "4.4.0"
JARS = Path(__file__).parents[3] / ".jars"

QUICK_START = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto", "-XX:-UsePerfData", "-Xmx512m")
"""JVM options that halve the CPU time of a short program. Benchmarks must not use them."""

TOOLS = {
    "acls": "org.apache.kafka.tools.AclCommand",
    "broker-api-versions": "org.apache.kafka.tools.BrokerApiVersionsCommand",
    "cluster": "org.apache.kafka.tools.ClusterTool",
    "configs": "org.apache.kafka.tools.ConfigCommand",
    "console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "console-producer": "org.apache.kafka.tools.ConsoleProducer",
    "console-share-consumer": "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
    "consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "consumer-perf-test": "org.apache.kafka.tools.ConsumerPerformance",
    "delete-records": "org.apache.kafka.tools.DeleteRecordsCommand",
    "e2e-latency": "org.apache.kafka.tools.EndToEndLatency",
    "get-offsets": "org.apache.kafka.tools.GetOffsetShell",
    "leader-election": "org.apache.kafka.tools.LeaderElectionCommand",
    "log-dirs": "org.apache.kafka.tools.LogDirsCommand",
    "metadata-quorum": "org.apache.kafka.tools.MetadataQuorumCommand",
    "producer-perf-test": "org.apache.kafka.tools.ProducerPerformance",
    "reassign-partitions": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "share-groups": "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
    "topics": "org.apache.kafka.tools.TopicCommand",
    "transactional-message-copier": "org.apache.kafka.tools.TransactionalMessageCopier",
    "transactions": "org.apache.kafka.tools.TransactionsCommand",
    "verifiable-consumer": "org.apache.kafka.tools.VerifiableConsumer",
    "verifiable-producer": "org.apache.kafka.tools.VerifiableProducer",
    "verifiable-share-consumer": "org.apache.kafka.tools.VerifiableShareConsumer",
}
"""The main class that each of Kafka's `bin/kafka-NAME.sh` scripts runs."""

_POM = """<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>
<groupId>streamkeep</groupId><artifactId>jars</artifactId><version>1</version><packaging>pom</packaging>
<dependencies>{}</dependencies></project>
"""
_COORDINATES = ("groupId", "artifactId", "version", "classifier")
LOGGING = (
    "org.apache.logging.log4j:log4j-core:2.24.3",
    "org.apache.logging.log4j:log4j-slf4j-impl:2.24.3",
)
_LOG4J = Path(__file__).with_name("log4j2.xml")


@dataclass(frozen=True)
class Jars:
    """Maven artifacts, as `group:artifact:version[:classifier]`, and their dependencies in one directory."""

    name: str
    artifacts: Sequence[str]

    @property
    def directory(self) -> Path:
        return JARS / self.name

    @property
    def are_usable(self) -> bool:
        return self.directory.exists() and shutil.which("java") is not None

    def fetch(self) -> None:
        """Download the jars unless they are there. An interrupted download leaves no directory behind."""
        _require_java()
        if self.directory.exists():
            return
        JARS.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(dir=JARS) as work:
            pom, jars = Path(work, "pom.xml"), Path(work, "jars")
            pom.write_text(_POM.format("".join(map(_dependency, self.artifacts))))
            goal = ["dependency:copy-dependencies", f"-DoutputDirectory={jars}", "-DincludeScope=runtime"]
            subprocess.run(["mvn", "--batch-mode", "--quiet", "-f", str(pom), *goal], check=True)
            jars.rename(self.directory)

    def command(
        self, main: str, *arguments: object, jvm: Sequence[str] = QUICK_START, log_level: str = "warn"
    ) -> list[str]:
        """Return the command that runs a main class or a `.java` file. It logs to stderr."""
        logging = [f"-Dlog4j2.configurationFile={_LOG4J}", f"-Dlog.level={log_level}"]
        options = [*jvm, *logging, "-Djava.awt.headless=true", "-cp", f"{self.directory}/*"]
        return ["java", *options, main, *map(str, arguments)]


def fetch_archive(artifact: str, directory: Path) -> None:
    """Unpack the Maven artifact `group:artifact:version:tar.gz:classifier`, unless the directory exists."""
    _require_java()
    if directory.exists():
        return
    JARS.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=JARS) as work:
        goal = ["dependency:copy", f"-Dartifact={artifact}", f"-DoutputDirectory={work}"]
        subprocess.run(["mvn", "--batch-mode", "--quiet", *goal], cwd=work, check=True)
        with tarfile.open(next(Path(work).glob("*.tar.gz"))) as archive:
            archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Debian 12's Python has none.
            archive.extractall(Path(work, "unpacked"))
        Path(work, "unpacked").rename(directory)


def _require_java() -> None:
    for program in ("java", "mvn"):
        if shutil.which(program) is None:
            raise SystemExit(f"Kafka's Java programs need `{program}` on the PATH")


def _dependency(artifact: str) -> str:
    parts = zip(_COORDINATES, artifact.split(":"), strict=False)
    return "<dependency>" + "".join(f"<{tag}>{text}</{tag}>" for tag, text in parts) + "</dependency>"


KAFKA = Jars(
    f"kafka-{VERSION}",
    (f"org.apache.kafka:kafka_2.13:{VERSION}", f"org.apache.kafka:kafka-tools:{VERSION}", *LOGGING),
)
"""The broker, the command-line tools and Kafka Connect."""

CONNECT_VERSION = "4.3.1"
CONNECT = Jars(
    f"connect-{CONNECT_VERSION}",
    (
        *(f"org.apache.kafka:connect-{part}:{CONNECT_VERSION}" for part in ("mirror", "runtime", "json")),
        *LOGGING,
    ),
)
"""MirrorMaker, and a Kafka Connect for Iceberg's sink, which needs a class that Kafka 4.4 has moved."""

needs_kafka_tools = pytest.mark.skipif(
    not KAFKA.are_usable, reason="needs Java and Kafka's tools: run `python -m tests.support.kafka.java`"
)


def tool(name: str, *arguments: object, jvm: Sequence[str] = QUICK_START) -> list[str]:
    """Return the command that `bin/kafka-NAME.sh` would run."""
    return KAFKA.command(TOOLS[name], *arguments, jvm=jvm)


def run_tool(name: str, *arguments: object, stdin: str = "", expect: int = 0, timeout_s: float = 180) -> str:
    """Run a tool to its end, check its exit status, and return what it printed to stdout."""
    done = subprocess.run(
        tool(name, *arguments), input=stdin, capture_output=True, text=True, timeout=timeout_s, check=False
    )
    assert done.returncode == expect, (
        f"kafka-{name} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    )
    return done.stdout


if __name__ == "__main__":
    KAFKA.fetch()
