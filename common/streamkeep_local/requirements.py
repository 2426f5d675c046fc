"""Checks that the libraries of the `server` extra are installed before any server is started."""

from __future__ import annotations

from importlib.util import find_spec

_SERVER_MODULES = ("grpc_health", "grpc_reflection", "prometheus_client", "re2", "structlog", "uvloop")


def missing_server_extra() -> str | None:
    """Return an error message that says what to install if a library of the `server` extra is missing, and
    otherwise None.
    """
    missing = [module for module in _SERVER_MODULES if find_spec(module) is None]
    if not missing:
        return None
    return (
        f"running brokers and coordinators needs the extra 'server' ({', '.join(missing)} not found): "
        "pip install '/path/to/streamkeep[server]'"
    )
