"""The advice that `dev` gives: commands to paste, and what to do if a cluster cannot start."""

from __future__ import annotations

import shlex
import shutil
import sys
from collections.abc import Mapping, Sequence
from enum import Enum
from pathlib import Path

from streamctl.commands.dev.addresses import is_loopback
from streamkeep_local.cluster_file import EXITED_STATES, ProcessRecord, ProcessState
from streamkeep_local.store import default_data_dir

NAME = "streamctl"


def plaintext_warning(host: str) -> str:
    """Say who can use a cluster without security that listens on `host`."""
    if is_loopback(host):
        return "It listens on loopback in plaintext, without authentication; --secure changes that."
    return (
        f"Warning: the cluster is open. It listens on {host} in plaintext, without authentication, so anyone "
        "who can reach it can read, change and delete everything."
    )


def command_hint(words: str) -> str:
    """Return a streamctl command for use in a message, in backticks.

    If streamctl is not on the PATH, the command uses the path by which it was invoked, such as
    `.venv/bin/streamctl`.
    """
    called = sys.argv[0]
    by_path = Path(called).name == NAME and shutil.which(NAME) is None
    return f"`{shlex.quote(called) if by_path else NAME} {words}`"


def data_dir_option(data_dir: Path) -> str:
    """Return " --data-dir PATH" to append to a suggested command, or "" if `data_dir` is the default."""
    return "" if data_dir == default_data_dir() else f" --data-dir {shlex.quote(str(data_dir))}"


def as_flags(options: Mapping[str, str]) -> str:
    return "".join(f" --{name.replace('_', '-')} {shlex.quote(value)}" for name, value in options.items())


def how_to_connect(bootstrap: str, admin_files: Mapping[str, str]) -> str:
    """Return instructions for connecting to a development cluster that uses TLS and authentication."""
    arguments = ", ".join(f"{name}={path!r}" for name, path in admin_files.items())
    return (
        "TLS, authentication and ACLs are on. To connect as the super user `admin`:\n"
        f"  shell:   {command_hint(f'context add dev {bootstrap} --use{as_flags(admin_files)}')}\n"
        f"  Python:  Client({bootstrap!r}, tls=Tls({arguments}))\n"
        f"Other users need that CA file, a password ({command_hint('user create NAME')}) and ACLs."
    )


def how_to_connect_kafka(addresses: Sequence[str], *, is_secured: bool) -> str:
    """Return a sentence that tells the user which settings a Kafka client needs for the cluster."""
    security = ", and security.protocol=SSL or SASL_SSL" if is_secured else ""
    return f"Kafka clients connect with bootstrap.servers={','.join(addresses)}{security}."


class ClusterState(Enum):
    """The state of a development cluster. HALF_DEAD means some processes have exited."""

    STOPPED = "stopped"
    RUNNING = "running"
    HALF_DEAD = "half-dead"


def cluster_state(states: Sequence[ProcessState]) -> ClusterState:
    """Derive the cluster's state from the states of its processes."""
    living = [state for state in states if state not in EXITED_STATES]
    if not living:
        return ClusterState.STOPPED
    return ClusterState.RUNNING if len(living) == len(states) else ClusterState.HALF_DEAD


def why_cannot_start(
    records: Sequence[ProcessRecord], states: Sequence[ProcessState], data_dir: str
) -> str | None:
    """Return why a cluster cannot start in `data_dir` and what to do about it, or None if it can."""
    stop = f"`streamctl dev stop --data-dir {data_dir}`"
    match cluster_state(states):
        case ClusterState.STOPPED:
            return None
        case ClusterState.RUNNING:
            return f"a cluster is already running in {data_dir}: use it, or stop it with {stop}"
        case ClusterState.HALF_DEAD:
            pairs = list(zip(records, states, strict=True))
            ended = [record for record, state in pairs if state in EXITED_STATES]
            alive = ", ".join(
                f"{record.name} (pid {record.pid})" for record, state in pairs if state not in EXITED_STATES
            )
            return (
                f"the cluster in {data_dir} is only partly running (exited: "
                f"{', '.join(r.name for r in ended)}; running: {alive}); run `streamctl dev "
                f"start-process {ended[0].name}`, or stop it with {stop} and start it again (no "
                "data is lost)"
            )
