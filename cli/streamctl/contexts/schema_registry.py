"""Decodes records for display through the schema registry of the selected context."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from typing import TYPE_CHECKING, Any, TypedDict

from streamctl.errors import CommandError, ExitCode
from streamkeep.serializers import BYTES, Serializer
from streamkeep_common.security.credentials import read_secret

if TYPE_CHECKING:
    from streamkeep.serializers.registry import JsonView
    from streamkeep.serializers.registry.json_writer import JsonWriter

TIMEOUT_MS = 10_000
_WRITER_TIMEOUT_MS = 3_000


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
    if not options:
        return {"key_serializer": BYTES, "value_serializer": BYTES}
    view = _cached_view(**options)
    return {"key_serializer": view.for_keys(), "value_serializer": view}


def json_writer(options: Mapping[str, str]) -> JsonWriter:
    """Return the object that encodes typed JSON through the schema registry. Raises CommandError."""
    return _cached_writer(**options)


@cache
def _cached_view(**options: str) -> JsonView:
    """Return a serializer that decodes records to JSON through the given schema registry.

    It is cached for each set of options, so that the console fetches each schema only once.
    """
    with _registry_errors():
        from streamkeep.serializers.registry import JsonView, RegistrySerializer

        return JsonView(RegistrySerializer(**_arguments(options), timeout_ms=TIMEOUT_MS))


@cache
def _cached_writer(**options: str) -> JsonWriter:
    with _registry_errors():
        from streamkeep.serializers.registry.json_writer import JsonWriter

        return JsonWriter(**_arguments(options), timeout_ms=_WRITER_TIMEOUT_MS)


def _arguments(options: Mapping[str, str]) -> dict[str, Any]:
    files = {kind: options.get(f"schema_registry_{kind}_file") for kind in ("password", "token")}
    return {
        "url": options.get("schema_registry", ""),
        "user": options.get("schema_registry_user"),
        "ca_file": options.get("schema_registry_ca_file"),
        **{kind: file and read_secret(file, kind) for kind, file in files.items()},
    }


@contextmanager
def _registry_errors() -> Iterator[None]:
    try:
        yield
    except ModuleNotFoundError as error:
        raise CommandError(str(error)) from None
    except (ValueError, OSError) as error:
        raise CommandError(f"the context's schema registry is invalid: {error}", ExitCode.USAGE) from None
