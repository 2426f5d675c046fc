"""Creates the clients of a context's schema registry, which decode, encode and manage schemas."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Any, TypedDict

from streamctl.errors import CommandError, ExitCode
from streamkeep.serializers import BYTES, Serializer
from streamkeep_common.security.credentials import read_secret

if TYPE_CHECKING:
    from streamkeep.serializers.registry import JsonView
    from streamkeep.serializers.registry.admin import RegistryAdmin
    from streamkeep.serializers.registry.json_reader import JsonReader
    from streamkeep.serializers.registry.json_writer import JsonWriter

TIMEOUT_MS = 10_000
SHORT_TIMEOUT_MS = 3_000


class Serializers(TypedDict):
    """The key and value serializers to pass to a consumer as keyword arguments."""

    key_serializer: Serializer[bytes]
    value_serializer: Serializer[bytes]


def json_view(options: Mapping[str, str]) -> Serializer[bytes]:
    """Return a serializer that turns values with a registered schema into JSON, and leaves others unchanged.

    `options` has a context's REGISTRY_OPTIONS. Without any, nothing is decoded. Raises CommandError.
    """
    return _cached_view(plain_unions=False, **options) if options else BYTES


def json_views(options: Mapping[str, str], *, plain_unions: bool = False) -> Serializers:
    """Return the consumer arguments that decode both keys and values to JSON, as `json_view` does."""
    if not options:
        return {"key_serializer": BYTES, "value_serializer": BYTES}
    view = _cached_view(plain_unions=plain_unions, **options)
    return {"key_serializer": view.for_keys(), "value_serializer": view}


def required_registry(options: Mapping[str, str], *, has_flag: bool = False) -> Mapping[str, str]:
    """Return the options unchanged. Raises CommandError if they name no registry, or the extra is missing."""
    if not options.get("schema_registry"):
        ways = "`streamctl dev` starts one, and `streamctl context add --schema-registry URL` names one"
        flag = "; or pass --schema-registry URL" if has_flag else ""
        raise CommandError(f"no schema registry is configured for this cluster; {ways}{flag}", ExitCode.USAGE)
    with _registry_errors():
        import_module("streamkeep.serializers.registry")
    return options


def registry_admin(options: Mapping[str, str], timeout_ms: int = SHORT_TIMEOUT_MS) -> RegistryAdmin:
    """Return the client that lists and changes subjects. Raises CommandError."""
    with _registry_errors("the schema registry's options are invalid"):
        from streamkeep.serializers.registry.admin import RegistryAdmin

        return RegistryAdmin(**_arguments(options), timeout_ms=timeout_ms)


def json_reader(options: Mapping[str, str], timeout_ms: int) -> JsonReader:
    """Return the object that decodes data which must have a schema. Raises CommandError."""
    with _registry_errors("the schema registry's options are invalid"):
        from streamkeep.serializers.registry.json_reader import JsonReader

        return JsonReader(**_arguments(options), timeout_ms=timeout_ms)


def json_writer(options: Mapping[str, str], timeout_ms: int = SHORT_TIMEOUT_MS) -> JsonWriter:
    """Return the object that encodes typed JSON through the schema registry. Raises CommandError."""
    return _cached_writer(timeout_ms, **options)


@cache
def _cached_view(*, plain_unions: bool, **options: str) -> JsonView:
    """Return a serializer that decodes records to JSON through the given schema registry.

    It is cached for each set of options, so that the console fetches each schema only once.
    """
    with _registry_errors():
        from streamkeep.serializers.registry import JsonView, RegistrySerializer

        return JsonView(
            RegistrySerializer(**_arguments(options), timeout_ms=TIMEOUT_MS, plain_unions=plain_unions)
        )


@cache
def _cached_writer(timeout_ms: int, /, **options: str) -> JsonWriter:
    with _registry_errors():
        from streamkeep.serializers.registry.json_writer import JsonWriter

        return JsonWriter(**_arguments(options), timeout_ms=timeout_ms)


def _arguments(options: Mapping[str, str]) -> dict[str, Any]:
    files = {kind: options.get(f"schema_registry_{kind}_file") for kind in ("password", "token")}
    return {
        "url": options.get("schema_registry", ""),
        "user": options.get("schema_registry_user"),
        "ca_file": options.get("schema_registry_ca_file"),
        **{kind: file and read_secret(file, kind) for kind, file in files.items()},
    }


@contextmanager
def _registry_errors(problem: str = "the context's schema registry is invalid") -> Iterator[None]:
    try:
        yield
    except ModuleNotFoundError as error:
        raise CommandError(str(error)) from None
    except (ValueError, OSError) as error:
        raise CommandError(f"{problem}: {error}", ExitCode.USAGE) from None
