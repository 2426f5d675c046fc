"""Configures a local cluster with TLS, authentication by certificate or password, ACLs, and the super user
`admin`.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Final

from streamkeep_local.extras import install_command
from streamkeep_local.failures import LocalClusterError
from streamkeep_local.plan import BROKER, COORDINATOR, ROLES, ClusterPlan

ADMIN: Final = "admin"


def tls_folder(data_dir: Path) -> Path:
    return data_dir / "tls"


def is_secured(data_dir: Path) -> bool:
    """Return whether the cluster in this directory uses TLS and ACLs.

    Once secured, a cluster stays secured.
    """
    return tls_folder(data_dir).is_dir()


def tls_files(data_dir: Path, name: str = ADMIN) -> dict[str, str]:
    """Return the CA, certificate and key paths of `name`, as keyword arguments for `streamkeep.Tls`.

    `name` is the admin user or a server role.
    """
    files = {"ca_file": "ca.crt", "certificate_file": f"{name}.crt", "key_file": f"{name}.key"}
    return {option: str(tls_folder(data_dir) / file) for option, file in files.items()}


def admin_options(data_dir: Path) -> dict[str, str]:
    """Return the admin user's TLS file options, or an empty dict if the cluster is not secured."""
    return tls_files(data_dir) if is_secured(data_dir) else {}


def server_settings(data_dir: Path, role: str) -> dict[str, str]:
    return {
        **{f"tls_{option}": path for option, path in tls_files(data_dir, role).items()},
        "authentication": "certificate,scram",
        "broker_principals": f"User:{BROKER}",
        "coordinator_principals": f"User:{COORDINATOR}",
        "authorizer": "acl",
        "super_users": f"User:{ADMIN}",
    }


def secured(plan: ClusterPlan) -> ClusterPlan:
    """Return a copy of the plan in which the servers use TLS and ACLs, with the cluster's certificates."""
    settings = {role: server_settings(plan.data_dir, role) for role in ROLES}
    return replace(plan.with_settings(settings), needs_certificates=True)


def issue_certificates(data_dir: Path) -> None:
    """Create the cluster's certificate authority and the certificates of its servers and admin user, unless
    they exist. Raises LocalClusterError if the authority is damaged or `cryptography` is not installed.
    """
    folder = tls_folder(data_dir)
    try:
        from streamkeep_local.certificates import LOOPBACK, Authority

        authority = Authority(folder)
    except ImportError:
        raise LocalClusterError(
            f"a secured cluster needs optional dependencies: {install_command('server')}"
        ) from None
    except ValueError:
        raise LocalClusterError(
            f"the CA in {folder} is damaged: empty that directory to create a new one"
        ) from None
    for name in (*ROLES, ADMIN):
        if not (folder / f"{name}.crt").exists():
            authority.issue(name, names=LOOPBACK if name in ROLES else ())
