"""Decodes records for display through the schema registry of the selected context."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import TypedDict

from streamctl.errors import CommandError, ExitCode
from streamkeep.serializers import BYTES, Serializer
from streamkeep_common.security.credentials import read_secret

TIMEOUT_MS = 10_000


class Serializers(TypedDict):
    """The key and value serializers to pass to a consumer as keyword arguments."""

    key_serializer: Serializer[bytes]
    value_serializer: Serializer[bytes]


def json_view(options: Mapping[str, str]) -> Serializer[bytes]:
    """Return a serializer that turns values with a registered schema into JSON, and leaves others unchanged.

    `options` has a context's REGISTRY_OPTIONS. Without any, nothing is decoded. Raises CommandError.
    """
    return _cached_view(**options) if options else BYTES


def json_views(options: Mapping[str, str]) -> Serializers:
    """Return the consumer arguments that decode both keys and values to JSON, as `json_view` does."""
    return {"key_serializer": json_view(options), "value_serializer": json_view(options)}


@cache
def _cached_view(
    *,
    schema_registry: str = "",
    schema_registry_user: str | None = None,
    schema_registry_password_file: str | None = None,
    schema_registry_token_file: str | None = None,
    schema_registry_ca_file: str | None = None,
) -> Serializer[bytes]:
    """Return a serializer that decodes records to JSON through the given schema registry.

    It is cached for each set of options, so that the console fetches each schema only once.
    """
    try:
        from streamkeep.serializers.registry import JsonView, RegistrySerializer
    except ModuleNotFoundError as error:
        raise CommandError(str(error)) from None
    try:
        registry = RegistrySerializer(
            schema_registry,
            user=schema_registry_user,
            password=schema_registry_password_file and read_secret(schema_registry_password_file, "password"),
            token=schema_registry_token_file and read_secret(schema_registry_token_file, "token"),
            ca_file=schema_registry_ca_file,
            timeout_ms=TIMEOUT_MS,
        )
    except (ValueError, OSError) as error:
        raise CommandError(f"the context's schema registry is invalid: {error}", ExitCode.USAGE) from None
    return JsonView(registry)
