"""A schema registry with Confluent's REST API, which keeps its state in a compacted topic.

`streamkeep_services.registry.server.serving` runs one. It needs the extra `registry-server`.
"""

from __future__ import annotations

from importlib.util import find_spec

__all__ = ["is_installed"]


def is_installed() -> bool:
    """Return whether the libraries of the extra `registry-server` are present."""
    return all(map(find_spec, ("fastavro", "grpc_tools", "jsonschema", "uvicorn")))
