"""Picks free ports for a cluster whose members need each other's permanent addresses before they start.

Ports are picked below the ephemeral range, so that no outgoing connection takes one by chance. If another
program binds a port between the check and the start, a new one is picked.
"""

from __future__ import annotations

import errno
import random
import socket
from dataclasses import replace

from streamkeep_local.plan import LOOPBACK, ClusterPlan, ServerPlan
from streamkeep_local.system import outgoing_ports

PORT_ATTEMPTS = 3
"""How many times to try starting a cluster if another program binds one of its randomly picked ports first.
"""

_LOWEST = 10_000
"""The lowest port to pick. Well-known programs use the ports below it."""
_MIN_RANGE_SIZE = 2_000
_ANY = range(20_000, 60_000)
_MAX_DRAWS = 1_000


def candidates(outgoing: str) -> range:
    """Return the ports to pick from: those below the range that the kernel uses for outgoing connections. If
    too few lie below it, return a fixed range that may overlap it.

    `outgoing` is the kernel's ephemeral port range, as the text "lowest highest".
    """
    below = range(_LOWEST, int(outgoing.split(maxsplit=1)[0]))
    return below if len(below) >= _MIN_RANGE_SIZE else _ANY


def settled(plan: ClusterPlan, rng: random.Random) -> ClusterPlan:
    """Return a copy of the plan in which each unassigned port (0) is replaced by a free one. Raises OSError
    if none is found.
    """
    taken = set(plan.ports.values())
    plan = plan.with_ports({server.name: draw(taken, rng) for server in plan.servers if not server.port})

    def opened(server: ServerPlan) -> ServerPlan:
        return replace(server, outside_port=draw(taken, rng)) if server.outside_port == 0 else server

    plan = replace(plan, coordinators=[*map(opened, plan.coordinators)], brokers=[*map(opened, plan.brokers)])
    return plan.with_kafka_ports([draw(taken, rng) if port == 0 else port for port in plan.kafka_ports])


def without_taken_kafka_ports(plan: ClusterPlan) -> ClusterPlan:
    """Return a copy of the plan that avoids the Kafka ports that are already in use.

    A busy port becomes 0, meaning any free port. If the first broker's port is busy, all Kafka listeners are
    dropped instead, because clients bootstrap from that port.
    """
    native = {server.port for server in plan.servers}
    host = plan.brokers[0].hosts.listen
    in_use = {port for port in plan.kafka_ports if port and (port in native or is_port_taken(port, host))}
    if plan.kafka_ports[0] in in_use:
        return plan.with_kafka_ports([None] * len(plan.brokers))
    return plan.with_kafka_ports([0 if port in in_use else port for port in plan.kafka_ports])


def draw(taken: set[int], rng: random.Random) -> int:
    """Pick a free port that is not in `taken`, add it to `taken`, and return it. Raises OSError if none is
    found.
    """
    drawn_from = candidates(outgoing_ports())
    for _ in range(_MAX_DRAWS):
        port = rng.choice(drawn_from)
        if port not in taken and not is_port_taken(port):
            taken.add(port)
            return port
    raise OSError(errno.EADDRINUSE, f"no free port found from {drawn_from[0]} to {drawn_from[-1]}")


def is_taken(server: ServerPlan) -> bool:
    """Return whether another program is listening on the server's address."""
    return _is_bound(server.address.rpartition(":")[0], server.port)


def is_port_taken(port: int, host: str = LOOPBACK) -> bool:
    """Return whether another program is listening on this port. Raises OSError if `host` is not here."""
    return _is_bound(host, port)


def _is_bound(host: str, port: int) -> bool:
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host.strip("[]"), port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise OSError(error.errno, error.strerror, f"{host}:{port}") from error
            return True
    return False
