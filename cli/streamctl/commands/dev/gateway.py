"""Starts the gateway of a development cluster."""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass

from streamctl.commands.dev.addresses import is_loopback, local_host
from streamctl.commands.dev.waiting import show_waiting
from streamctl.contexts.dev_cluster import bootstrap_of, registry_of
from streamkeep_local.cluster_file import ProcessRecord
from streamkeep_local.ending import STOP_GRACE_S
from streamkeep_local.extras import install_command
from streamkeep_local.failures import LocalClusterError
from streamkeep_local.plan import GATEWAY, Hosts, first_port
from streamkeep_local.ports import draw, is_port_taken
from streamkeep_local.security import is_secured, tls_files
from streamkeep_local.store import ClusterStore
from streamkeep_local.supervisor import Supervisor

_PORT_NAMES = (f"{GATEWAY} 1", f"{GATEWAY} 1 grpc")
_STOP_TIMEOUT_MS = round(STOP_GRACE_S * 1_000 / 2)
"""Leaves the gateway time to commit before `dev` kills it."""


@dataclass(frozen=True, slots=True)
class GatewayChoice:
    """What the options of `dev` say about the gateway."""

    port: int | None
    origins: Sequence[str]


def chosen_gateway(port: int | None, origins: Sequence[str], *, is_on: bool) -> GatewayChoice | None:
    """Return None unless an option asks for a gateway. Raises LocalClusterError if its extra is missing."""
    if not is_on and port is None and not origins:
        return None
    from streamkeep_services.gateway import is_installed

    if not is_installed():
        raise LocalClusterError(f"the gateway needs optional dependencies: {install_command('gateway')}")
    return GatewayChoice(port, origins)


async def start_gateway(
    supervisor: Supervisor, store: ClusterStore, choice: GatewayChoice | None, hosts: Hosts
) -> str:
    """Start the gateway, and return a sentence for the user, or "" if it is off. Raises LocalClusterError."""
    if choice is None:
        return ""
    is_secure = is_secured(store.data_dir)
    if is_secure:  # It takes passwords without TLS, so it stays on loopback.
        hosts = Hosts()
    http, grpc = ports = _free_ports(store, choice, hosts)
    flags = ["--listen", f"{hosts.listen}:{http}", "--grpc-listen", f"{hosts.listen}:{grpc}"]
    flags += ["--bootstrap", bootstrap_of(store), "--stop-timeout-ms", str(_STOP_TIMEOUT_MS)]
    flags += [f"--allow-origin={origin}" for origin in choice.origins]
    flags += [f"--schema-registry={url}" for url in registry_of(store).values()]
    if is_secure:
        flags += ["--login", "--ca-file", tls_files(store.data_dir)["ca_file"]]
    elif not (is_loopback(hosts.listen) and is_loopback(hosts.advertised)):
        flags.append("--insecure")
    address = f"{local_host(hosts.listen)}:{http}"
    with show_waiting() as on_waiting:
        await supervisor.add(ProcessRecord.of_service(GATEWAY, address, store.data_dir, flags), on_waiting)
    store.write_ports(dict(zip(_PORT_NAMES, ports, strict=True)))
    host, logins = hosts.advertised, " Callers log in with a password, without TLS." if is_secure else ""
    return f"The gateway is at http://{host}:{http}, and for gRPC at {host}:{grpc}.{logins}"


def gateway_fields(record: ProcessRecord) -> dict[str, str]:
    """Return the addresses of a gateway's process as JSON fields."""
    host, _, port = (record.flag("grpc-listen") or "").rpartition(":")
    return {"gateway_url": f"http://{record.address}", "gateway_grpc": f"{local_host(host)}:{port}"}


def _free_ports(store: ClusterStore, choice: GatewayChoice, hosts: Hosts) -> list[int]:
    """Return the ports for HTTP and gRPC."""
    from streamkeep_services.gateway.options import DEFAULT_GRPC_PORT, DEFAULT_PORT

    known = store.read_ports()
    if choice.port is None:
        defaults = (DEFAULT_PORT, DEFAULT_GRPC_PORT) if first_port(known) else (0, 0)
        ports = [known.get(name, default) for name, default in zip(_PORT_NAMES, defaults, strict=True)]
    else:
        ports = [choice.port, choice.port and choice.port + 1]
    for port in ports:
        if port and is_port_taken(port, hosts.listen):
            raise LocalClusterError(
                f"port {port}, for the gateway, is in use: choose another with --gateway-port"
            )
    taken = set(known.values())
    return [port or draw(taken, random.SystemRandom()) for port in ports]
