"""Decides which processes a development cluster has, and their ports, directories and command-line options.
This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

COORDINATOR = "coordinator"
BROKER = "broker"
ROLES = (COORDINATOR, BROKER)
REGISTRY = "registry"
GATEWAY = "gateway"
SERVICES = (GATEWAY, REGISTRY)
"""The roles of the processes that are clients of the servers, in the order in which they stop."""
LOOPBACK = "127.0.0.1"
COORDINATOR_PORT = 7101
BROKER_PORT = 7201
# The offset of the brokers' ports from the coordinators' ports.
BROKER_PORT_STEP = BROKER_PORT - COORDINATOR_PORT
DEFAULT_COORDINATORS = 3
MAX_COORDINATORS = 7
DEFAULT_BROKERS = 3
MAX_BROKERS = 99
KAFKA_PORT = 9092
KAFKA_LISTEN = "listeners.kafka.listen"
KAFKA_ADVERTISED = "listeners.kafka.advertised"
JOURNAL_BYTES = "4MiB"
"""The size of a local broker's journal, which it has to fill with zeros when it first starts."""
KAFKA_SETTINGS = {"listeners.kafka.protocol": "kafka", "kafka_auto_create_topics": "on"}
"""The settings of a local broker that serves Kafka clients, besides the address in KAFKA_LISTEN."""
OUTSIDE_ADVERTISED = "listeners.outside.advertised"
OUTSIDE_PORT_STEP = 10
MAX_OUTSIDE_BROKERS = OUTSIDE_PORT_STEP
"""More brokers would run into the ports for outside clients."""


@dataclass(frozen=True, slots=True)
class Hosts:
    """The host on which a cluster listens for clients, and the one that it tells them to connect to.

    The servers always reach each other on loopback, so `advertised` need not be reachable from here, and both
    hosts may change between starts. IPv6 addresses are in brackets.
    """

    listen: str = LOOPBACK
    advertised: str = LOOPBACK


@dataclass(frozen=True, slots=True)
class ServerPlan:
    """One broker or coordinator process to start. `address` is host:port, where port 0 means that no port is
    assigned yet.
    """

    role: str
    id: int
    address: str
    data_dir: Path
    log: Path
    settings: tuple[tuple[str, str], ...] = ()
    """Additional settings. If a name occurs twice, the later value applies."""
    kafka_port: int | None = None
    """The port of a broker's Kafka listener: None if it has none, and 0 if no port is assigned yet."""
    hosts: Hosts = Hosts()
    outside_port: int | None = None
    """Like `kafka_port`, for the listener that serves the SDK on `hosts` unless those are loopback."""
    outside_record_port: int = 0

    @property
    def name(self) -> str:
        return f"{self.role} {self.id}"

    @property
    def kafka_name(self) -> str:
        """The key under which `ClusterPlan.ports` lists this broker's Kafka port."""
        return f"{self.name} kafka"

    @property
    def port(self) -> int:
        return int(self.address.rpartition(":")[2])

    def arguments(self, coordinators: Sequence[ServerPlan]) -> list[str]:
        """Return the Python arguments that start this server in a cluster with these coordinators."""
        common = ["--id", str(self.id), "--listen", self.address, "--metrics-listen", "127.0.0.1:0"]
        if self.role == COORDINATOR:
            members = ",".join(f"{member.id}@{member.address}" for member in coordinators)
            own = ["--data-dir", str(self.data_dir), "--initial-members", members]
        else:
            addresses = ",".join(coordinator.address for coordinator in coordinators)
            own = ["--data-dirs", str(self.data_dir), "--coordinators", addresses]
            own += ["--journal-bytes", JOURNAL_BYTES]
        settings = (*self._listeners().items(), *self.settings)
        flags = [word for name, text in settings for word in (f"--{name.replace('_', '-')}", text)]
        return ["-m", f"streamkeep_{self.role}", *common, *own, *flags]

    def _listeners(self) -> dict[str, str]:
        settings = {}
        if self.kafka_port is not None:
            settings = {KAFKA_LISTEN: f"{self.hosts.listen}:{self.kafka_port}", **KAFKA_SETTINGS}
            if self.hosts.advertised != self.hosts.listen:
                settings[KAFKA_ADVERTISED] = f"{self.hosts.advertised}:{self.kafka_port}"
        if self.outside_port is not None:
            # Whoever asks for other hosts without securing the cluster admits anyone. The settings of a
            # secured one come later, and replace this.
            settings["authentication"] = "anonymous"
            settings["listeners.outside.listen"] = f"{self.hosts.listen}:{self.outside_port}"
            settings[OUTSIDE_ADVERTISED] = f"{self.hosts.advertised}:{self.outside_port}"
        if self.outside_record_port:
            settings["listeners.outside.record_port"] = str(self.outside_record_port)
        return settings


@dataclass(frozen=True, slots=True)
class ClusterPlan:
    """The coordinators and brokers to start under one data directory, each in order of id."""

    data_dir: Path
    coordinators: Sequence[ServerPlan]
    brokers: Sequence[ServerPlan]
    needs_certificates: bool = False

    @property
    def servers(self) -> list[ServerPlan]:
        return [*self.coordinators, *self.brokers]

    @property
    def ports(self) -> dict[str, int]:
        """The assigned ports, by the name of the process or of its Kafka listener."""
        native = {server.name: server.port for server in self.servers if server.port}
        return native | {broker.kafka_name: broker.kafka_port for broker in self.brokers if broker.kafka_port}

    @property
    def kafka_ports(self) -> list[int | None]:
        """The `kafka_port` of each broker."""
        return [broker.kafka_port for broker in self.brokers]

    def with_kafka_ports(self, ports: Sequence[int | None]) -> ClusterPlan:
        """Return a copy of the plan in which the brokers, in order, have these Kafka listener ports."""
        pairs = zip(self.brokers, ports, strict=True)
        return replace(self, brokers=[replace(broker, kafka_port=port) for broker, port in pairs])

    def with_kafka(self, first_port: int) -> ClusterPlan:
        """Return a copy whose brokers serve Kafka clients on ports from `first_port`, or on free ports if it
        is 0.
        """
        return self.with_kafka_ports([first_port and first_port + n for n in range(len(self.brokers))])

    def with_hosts(self, hosts: Hosts) -> ClusterPlan:
        """Return a copy that also serves clients on other hosts than loopback.

        If the ports follow a base such as 7101, these clients use 7111, 7112, ... for the coordinators, and
        7211 and 7212, 7221 and 7222, ... for the brokers. Otherwise their ports are not assigned yet.
        """
        if hosts == Hosts():
            return self
        assert len(self.brokers) <= MAX_OUTSIDE_BROKERS
        base = first_port(self.ports) if self.coordinators[0].port else 0

        def coordinator(server: ServerPlan) -> ServerPlan:
            return replace(server, hosts=hosts, outside_port=base and server.port + OUTSIDE_PORT_STEP)

        def broker(server: ServerPlan) -> ServerPlan:
            port = base and base + BROKER_PORT_STEP + server.id * OUTSIDE_PORT_STEP
            return replace(server, hosts=hosts, outside_port=port, outside_record_port=port and port + 1)

        return replace(
            self, coordinators=[*map(coordinator, self.coordinators)], brokers=[*map(broker, self.brokers)]
        )

    def with_settings(self, by_role: Mapping[str, Mapping[str, str]]) -> ClusterPlan:
        """Return a copy of the plan in which each server also has the settings given for its role."""

        def tuned(server: ServerPlan) -> ServerPlan:
            return replace(server, settings=(*server.settings, *by_role[server.role].items()))

        return replace(
            self, coordinators=[*map(tuned, self.coordinators)], brokers=[*map(tuned, self.brokers)]
        )

    def with_ports(self, ports: Mapping[str, int]) -> ClusterPlan:
        """Return a copy in which the named processes use these ports."""

        def moved(server: ServerPlan) -> ServerPlan:
            port = ports.get(server.name, server.port)
            return replace(server, address=f"127.0.0.1:{port}")

        return replace(
            self, coordinators=[*map(moved, self.coordinators)], brokers=[*map(moved, self.brokers)]
        )


def plan_cluster(
    data_dir: Path,
    *,
    coordinators: int = DEFAULT_COORDINATORS,
    brokers: int = DEFAULT_BROKERS,
    port_base: int = COORDINATOR_PORT,
) -> ClusterPlan:
    """Plan a local cluster, with coordinator ports from `port_base` and broker ports from `port_base` + 100.

    If `port_base` is 0, no ports are assigned yet.
    """
    assert 1 <= coordinators <= MAX_COORDINATORS and 1 <= brokers <= MAX_BROKERS

    def server(role: str, number: int, first_port: int) -> ServerPlan:
        port = first_port + number - 1 if port_base else 0
        name = f"{role}-{number}"
        log = data_dir / "logs" / f"{name}.log"
        return ServerPlan(role, number, f"127.0.0.1:{port}", data_dir / name, log)

    return ClusterPlan(
        data_dir,
        [server(COORDINATOR, number, port_base) for number in range(1, coordinators + 1)],
        [server(BROKER, number, port_base + BROKER_PORT_STEP) for number in range(1, brokers + 1)],
    )


def first_port(known_ports: Mapping[str, int]) -> int:
    """Return the `port_base` with which to restart a cluster, given the ports that it used before.

    The result is 0, which means any free ports, if the earlier ports were random. It is the default, 7101, if
    there are no earlier ports.
    """
    if not known_ports:
        return COORDINATOR_PORT
    first = known_ports.get(f"{COORDINATOR} 1", 0)
    return first if known_ports.get(f"{BROKER} 1") == first + BROKER_PORT_STEP else 0


def default_kafka_ports(plan: ClusterPlan, known_ports: Mapping[str, int]) -> list[int | None]:
    """Return the brokers' Kafka ports for a cluster that is started without any port option.

    Ports from an earlier run are reused. Otherwise they count up from 9092 if the cluster uses Streamkeep's
    default ports, and come from `plan` if it does not.
    """
    if plan.brokers[0].kafka_name in known_ports:
        return [known_ports.get(broker.kafka_name, 0) for broker in plan.brokers]
    # Several clusters on one machine must not compete for 9092.
    is_default = first_port(known_ports) == COORDINATOR_PORT
    return (plan.with_kafka(KAFKA_PORT) if is_default else plan).kafka_ports


def coordinator_count(asked: int | None, present: Sequence[int]) -> int:
    """Return how many coordinators to start: `asked`, or by default all that have data in the directory.

    `present` lists the ids of the coordinators that have data, which form the existing quorum. Raises
    ValueError if `asked` coordinators cannot form a majority of that quorum.
    """
    there = max(present, default=0)
    if asked is None:
        return there or DEFAULT_COORDINATORS
    if 2 * asked <= there:
        raise ValueError(
            f"the cluster has {there} coordinators, so {asked} cannot form a quorum: start at least "
            f"{there // 2 + 1}"
        )
    return asked
