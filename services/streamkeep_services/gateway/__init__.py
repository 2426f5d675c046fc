"""A stateless server through which gRPC and HTTP clients publish and read records.

`streamkeep_services.gateway.server.serving` runs one. It needs the extra `gateway`.
"""

from __future__ import annotations

from importlib.util import find_spec

__all__ = ["is_installed"]

_LIBRARIES = (
    "fastavro grpc_health grpc_reflection jsonschema msgspec prometheus_client starlette structlog uvicorn"
)


def is_installed() -> bool:
    """Return whether the libraries of the extra `gateway` are present."""
    return all(map(find_spec, _LIBRARIES.split()))
