"""Avro, Protobuf and JSON Schema values, through a schema registry with Confluent's REST API.

This package needs the extra `registry`.
"""

try:
    from streamkeep.serializers.registry.serializer import JsonView, RegistrySerializer
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        f"schema registries need the extra 'registry' ({error}): pip install '/path/to/streamkeep[registry]'",
        name=error.name,
    ) from error

from streamkeep.serializers import SchemaRegistryError, SchemaRegistryUnavailableError

__all__ = ["JsonView", "RegistrySerializer", "SchemaRegistryError", "SchemaRegistryUnavailableError"]
