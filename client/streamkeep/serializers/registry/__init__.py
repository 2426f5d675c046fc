"""Avro, Protobuf and JSON Schema values, through a schema registry with Confluent's REST API.

This package needs the extra `registry`.
"""

try:
    from streamkeep.serializers.registry.serializer import JsonView, RegistrySerializer
except ModuleNotFoundError as error:
    from streamkeep_local.extras import install_command

    raise ModuleNotFoundError(
        f"schema registries need the extra 'registry' ({error}): {install_command('registry')}",
        name=error.name,
    ) from error

from streamkeep.serializers import SchemaRegistryError, SchemaRegistryUnavailableError

__all__ = ["JsonView", "RegistrySerializer", "SchemaRegistryError", "SchemaRegistryUnavailableError"]
