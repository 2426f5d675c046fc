"""Selects the development cluster to which a command applies."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import DEFAULT_BOOTSTRAP, Invocation
from streamctl.ui.output import note
from streamkeep_local.cluster_file import EXITED_STATES
from streamkeep_local.failures import LocalClusterError
from streamkeep_local.plan import COORDINATOR, REGISTRY, ROLES
from streamkeep_local.processes import state_of
from streamkeep_local.store import ClusterStore, default_data_dir, known_data_dirs

_THIS_MACHINE = ("127.0.0.1", "[::1]", "0.0.0.0")  # noqa: S104 - nothing listens here


def chosen_stores(data_dir: Path | None) -> list[ClusterStore]:
    """Return the state files of the development clusters that a `dev` command applies to.

    That is the cluster in `data_dir` if it is given. Otherwise it is all known development clusters or, if
    there are none, the one in the default directory.
    """
    if data_dir is not None:
        return [ClusterStore(data_dir.absolute())]
    return [ClusterStore(path) for path in known_data_dirs() or [default_data_dir()]]


def known_bootstrap() -> str | None:
    """Return the running development cluster's coordinator addresses, or None unless exactly one runs."""
    store = only_running_store()
    return None if store is None else bootstrap_of(store)


def only_running_store() -> ClusterStore | None:
    running = [store for store in map(ClusterStore, known_data_dirs()) if is_running(store)]
    return running[0] if len(running) == 1 else None


def bootstrap_of(store: ClusterStore) -> str:
    return ",".join(record.address for record in store.read() if record.role == COORDINATOR)


def registry_of(store: ClusterStore) -> dict[str, str]:
    """Return a context's options for the cluster's schema registry, or none if it has none."""
    addresses = [record.address for record in store.read() if record.role == REGISTRY]
    return {"schema_registry": f"http://{addresses[0]}"} if addresses else {}


def registry_at(bootstrap: str) -> dict[str, str]:
    """Like `registry_of`, for the running development cluster that has one of these addresses."""
    asked = {_same_spelling(each) for each in bootstrap.split(",")}
    for store in map(ClusterStore, known_data_dirs()):
        try:
            servers = [record for record in store.read() if record.role in ROLES]
        except LocalClusterError as error:  # It may be another cluster's, so the command goes on.
            note(f"Warning: the schema registry of a development cluster cannot be found: {error}")
            continue
        # A server's arguments have the address that it advertises.
        named = {_same_spelling(each) for record in servers for each in (record.address, *record.arguments)}
        if asked & named and is_running(store):
            return registry_of(store)
    return {}


def _same_spelling(address: str) -> str:
    host, _, port = address.strip().lower().rpartition(":")
    return f"localhost:{port}" if host in _THIS_MACHINE else f"{host}:{port}"


def running_store(invocation: Invocation, stores: Sequence[ClusterStore]) -> ClusterStore | None:
    """Return the state files of the running development cluster, or None if none is running.

    If several are running, the one at the bootstrap address is chosen. Raises CommandError if none matches.
    """
    return _select(invocation, [store for store in stores if is_running(store)])


def remembered_store(invocation: Invocation, stores: Sequence[ClusterStore]) -> ClusterStore | None:
    """Return the state files of a development cluster that was started and never stopped, or None.

    Unlike `running_store`, this includes clusters whose processes have died.
    """
    return _select(invocation, [store for store in stores if store.read()])


def _select(invocation: Invocation, stores: Sequence[ClusterStore]) -> ClusterStore | None:
    if len(stores) < 2:
        return stores[0] if stores else None
    asked = set((invocation.bootstrap or DEFAULT_BOOTSTRAP).split(","))
    for store in stores:
        if asked & {record.address for record in store.read()}:
            return store
    directories = " and ".join(str(store.data_dir) for store in stores)
    raise CommandError(f"found clusters in {directories}; choose one with --data-dir", ExitCode.USAGE)


def is_running(store: ClusterStore) -> bool:
    """Return whether any of the cluster's processes is alive."""
    return any(state_of(record) not in EXITED_STATES for record in store.read())
