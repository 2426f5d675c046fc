"""Starts the schema registry of a development cluster, or says why there is none."""

from __future__ import annotations

import random
from dataclasses import dataclass

from streamctl.commands.dev.addresses import is_loopback, local_host
from streamctl.commands.dev.waiting import show_waiting
from streamkeep_local.cluster_file import ProcessRecord
from streamkeep_local.failures import LocalClusterError
from streamkeep_local.plan import COORDINATOR_PORT, REGISTRY, Hosts, first_port
from streamkeep_local.ports import draw, is_port_taken
from streamkeep_local.security import admin_options, is_secured
from streamkeep_local.store import ClusterStore
from streamkeep_local.supervisor import Supervisor

DEFAULT_PORT = 8081
_NAME = f"{REGISTRY} 1"
_NONE = "There is no schema registry"


@dataclass(frozen=True, slots=True)
class RegistryChoice:
    """What the options of `dev` say about the registry."""

    port: int | None = None
    is_off: bool = False
    has_port_base: bool = False


async def start_registry(
    supervisor: Supervisor, store: ClusterStore, choice: RegistryChoice, hosts: Hosts
) -> str:
    """Start the registry if it is wanted and possible. Return a sentence for the user, or "" if it is off."""
    if choice.is_off:
        return ""
    is_secure = is_secured(store.data_dir)
    port = _default_port(store, choice) if choice.port is None else choice.port
    if port is None:
        cluster = "is secured" if is_secure else "is not on the default ports"
        return f"{_NONE}, because the cluster {cluster}; --registry-port starts one."
    from streamkeep_services.registry import is_installed

    if not is_installed():
        return f"{_NONE}, because the extra 'registry-server' is not installed."
    if is_secure:  # It asks nobody to log in, so it stays on loopback.
        hosts = Hosts()
    if port and is_port_taken(port, hosts.listen):
        return f"{_NONE}, because port {port} is in use; choose another with --registry-port."
    port = port or draw(set(), random.SystemRandom())
    try:
        with show_waiting() as on_waiting:
            await supervisor.add(_record(supervisor, store, hosts, port), on_waiting)
    except LocalClusterError as error:
        return f"{_NONE}, because {error}"
    store.write_ports({_NAME: port})
    unsecured = ", without TLS or authentication" if is_secure else ""
    return f"The schema registry is at http://{hosts.advertised}:{port}{unsecured}."


def _default_port(store: ClusterStore, choice: RegistryChoice) -> int | None:
    """Like Kafka's 9092, 8081 is left to the cluster on the default ports. Others keep what they had."""
    if choice.has_port_base or is_secured(store.data_dir):
        return None
    known = store.read_ports()
    return known.get(_NAME, DEFAULT_PORT if first_port(known) == COORDINATOR_PORT else None)


def _record(supervisor: Supervisor, store: ClusterStore, hosts: Hosts, port: int) -> ProcessRecord:
    is_local = is_loopback(hosts.listen) and is_loopback(hosts.advertised)
    options = {
        "listen": f"{hosts.listen}:{port}",
        "bootstrap": ",".join(supervisor.coordinators),
        **admin_options(store.data_dir),
    }
    flags = [word for name, value in options.items() for word in (f"--{name.replace('_', '-')}", value)]
    words = ["run", *flags, *([] if is_local else ["--insecure"])]
    return ProcessRecord.of_service(REGISTRY, f"{local_host(hosts.listen)}:{port}", store.data_dir, words)
