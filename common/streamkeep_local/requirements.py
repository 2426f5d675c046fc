"""Checks that the libraries of the `server` extra are installed before any server is started."""

from __future__ import annotations

import os
from importlib.util import find_spec

from streamkeep_local.extras import install_command

_SERVER_MODULES = (
    "grpc_health",
    "grpc_reflection",
    "prometheus_client",
    "psutil",
    "re2",
    "structlog",
    "uvloop",
)


def missing_server_extra() -> str | None:
    """Return why servers cannot run here, usually with what to install, or None if they can."""
    if not hasattr(os, "fork"):
        return "brokers and coordinators need Linux or macOS; on Windows, use WSL 2 or a container"
    missing = [module for module in _SERVER_MODULES if find_spec(module) is None]
    if not missing:
        return None
    return (
        f"running brokers and coordinators needs the extra 'server' ({', '.join(missing)} not found): "
        f"{install_command('server')}"
    )
