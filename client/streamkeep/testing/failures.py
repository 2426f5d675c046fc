"""The errors of a test cluster, in addition to those of the SDK."""

from __future__ import annotations

from streamkeep_local.requirements import missing_server_extra
from streamkeep_services import gateway
from streamkeep_services.registry import is_installed


class ClusterError(RuntimeError):
    """Raised when a test cluster fails to start, or cannot perform an operation in its current state."""


class MissingExtraError(ImportError):
    """Raised when the `server` extra, which a test cluster needs, is not installed. The message says what to
    install.
    """


def require_registry() -> None:
    """Raise MissingExtraError unless the `registry-server` extra is installed."""
    if not is_installed():
        raise MissingExtraError("a test cluster with a schema registry needs the extra 'registry-server'")


def require_gateway() -> None:
    """Raise MissingExtraError unless the `gateway` extra is installed."""
    if not gateway.is_installed():
        raise MissingExtraError("a test cluster with a gateway needs the extra 'gateway'")


def require_servers() -> None:
    """Raise MissingExtraError unless the `server` extra is installed."""
    if (problem := missing_server_extra()) is not None:
        raise MissingExtraError(problem)
