"""Turns `tier_options` and `tier_credentials` into the options of an object store.

Neither setting holds a secret: options are limited to a list of harmless ones, and `tier_credentials` only
says where the keys are. No message repeats a value, since it may be a secret in the wrong place.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

ENVIRONMENT: Final = "environment"
MACHINE: Final = "machine"

_COMMON_OPTIONS: Final = ("allow_http", "ca_file", "proxy_url", "timeout")
_OPTIONS: Final[Mapping[str, tuple[str, ...]]] = {
    "s3": (
        "endpoint",
        "region",
        "virtual_hosted_style_request",
        "checksum_algorithm",
        "server_side_encryption",
        "sse_kms_key_id",
        "sse_bucket_key_enabled",
        "request_payer",
        "unsigned_payload",
        "disable_bulk_delete",
    ),
    "gs": ("base_url",),
    "az": ("account_name", "endpoint"),
}
_URL: Final = re.compile(r"https?://[\w.:\[\]-]+(/[\w./-]*)?", re.ASCII)

_KEYS: Final[Mapping[str, Mapping[str, tuple[str, ...]]]] = {
    "s3": {
        "access_key_id": ("AWS_ACCESS_KEY_ID",),
        "secret_access_key": ("AWS_SECRET_ACCESS_KEY",),
        "session_token": ("AWS_SESSION_TOKEN",),
    },
    "gs": {
        "service_account": ("GOOGLE_SERVICE_ACCOUNT", "GOOGLE_SERVICE_ACCOUNT_PATH"),
        "service_account_key": ("GOOGLE_SERVICE_ACCOUNT_KEY",),
        "application_credentials": ("GOOGLE_APPLICATION_CREDENTIALS",),
    },
    "az": {
        "account_key": ("AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_ACCESS_KEY"),
        "sas_key": ("AZURE_STORAGE_SAS_KEY", "AZURE_STORAGE_SAS_TOKEN"),
        "client_id": ("AZURE_CLIENT_ID",),
        "client_secret": ("AZURE_CLIENT_SECRET",),
        "tenant_id": ("AZURE_TENANT_ID",),
    },
}
"""Each provider's keys, with the environment variables that may hold them."""

_SUFFICIENT: Final[Mapping[str, Mapping[str, tuple[str, ...]]]] = {
    "s3": {"access_key": ("access_key_id", "secret_access_key")},
    "gs": {name: (name,) for name in _KEYS["gs"]},
    "az": {
        "access_key": ("account_key",),
        "sas_token": ("sas_key",),
        "client_secret": ("client_id", "client_secret", "tenant_id"),
    },
}
"""The sets of keys with which the library asks no metadata service. Azure's go by `credential_type`."""


@dataclass(frozen=True, slots=True)
class StoreConfiguration:
    """All options of a store, and the values that must be removed from its errors."""

    options: Mapping[str, str] = field(repr=False)
    secrets: tuple[str, ...] = field(repr=False)


def parse_options(text: str) -> dict[str, str]:
    """Parse `name=value,name=value`. Raises ValueError."""
    options = _pairs(
        text.split(","), "tier_options must look like region=eu-west-1,endpoint=https://host:9000"
    )
    known = {*_COMMON_OPTIONS, *(name for names in _OPTIONS.values() for name in names)}
    for name, value in options.items():
        if name not in known:
            raise ValueError(
                f"tier_options accepts only {', '.join(sorted(known))}; keys belong in the "
                "environment or in the file that tier_credentials names"
            )
        if name.endswith(("endpoint", "_url")) and not _URL.fullmatch(value):
            raise ValueError(f"tier_options: {name} must be a plain URL such as https://host:9000")
    return options


def check_credentials(text: str) -> None:
    """Raise ValueError unless the text says where the keys are."""
    if text not in (ENVIRONMENT, MACHINE) and not re.fullmatch(r"\.{0,2}/[^=\n]+", text):
        raise ValueError(
            f"tier_credentials must be {ENVIRONMENT}, {MACHINE} or a path that starts with / or ./; "
            "it never holds the keys themselves"
        )


def configure(
    scheme: str, options: str, *, key_file: str | None, environment: Mapping[str, str], is_machine: bool
) -> StoreConfiguration:
    """Return a store's options, with the keys from the text of `key_file` or else from the environment.

    Raises ValueError. Without keys the library would ask the machine's metadata service for some, so they are
    required unless `is_machine`.
    """
    chosen = parse_options(options)
    if foreign := sorted(chosen.keys() - {*_COMMON_OPTIONS, *_OPTIONS[scheme]}):
        raise ValueError(f"tier_options: {scheme}:// buckets have no option {foreign[0]}")
    variables = environment if key_file is None else _file_variables(key_file)
    _check_together(chosen)
    keys = _keys_in(scheme, variables)
    if is_machine:
        return StoreConfiguration(chosen, tuple(keys.values()))
    kind = _sufficient_kind(scheme, keys)
    if kind is None:
        raise ValueError(_lack_of_keys(scheme, "the environment" if key_file is None else "its file"))
    if scheme != "gs" and not all(value.isascii() and value.isprintable() for value in keys.values()):
        raise ValueError("tier_credentials: a key contains a character that no key has")
    forced = {"credential_type": kind} if scheme == "az" else {}
    return StoreConfiguration(chosen | keys | forced, tuple(keys.values()))


def has_keys(scheme: str, environment: Mapping[str, str]) -> bool:
    """Return whether the environment has all the keys that an object store of this kind needs."""
    return scheme in _KEYS and _sufficient_kind(scheme, _keys_in(scheme, environment)) is not None


def _keys_in(scheme: str, variables: Mapping[str, str]) -> dict[str, str]:
    return {
        key: value
        for key, names in _KEYS[scheme].items()
        if (value := next(filter(None, (variables.get(name, "").strip() for name in (*names, key))), ""))
    }


def _sufficient_kind(scheme: str, keys: Mapping[str, str]) -> str | None:
    return next((kind for kind, needed in _SUFFICIENT[scheme].items() if keys.keys() >= set(needed)), None)


def _check_together(options: Mapping[str, str]) -> None:
    """Raise ValueError for an option that the library would ignore, because it depends on another."""
    if not options.get("server_side_encryption", "").startswith("aws:kms"):
        for name in sorted(options.keys() & {"sse_kms_key_id", "sse_bucket_key_enabled"}):
            raise ValueError(f"tier_options: {name} has no effect without server_side_encryption=aws:kms")


def _file_variables(text: str) -> dict[str, str]:
    lines = (line for line in text.splitlines() if not line.lstrip().startswith("#"))
    return _pairs(lines, "each line of the tier_credentials file must look like AWS_ACCESS_KEY_ID=value")


def _pairs(entries: Iterable[str], form: str) -> dict[str, str]:
    pairs: dict[str, str] = {}
    for entry in filter(str.strip, entries):
        name, _, value = (part.strip() for part in entry.partition("="))
        if not name or not value or name in pairs:
            raise ValueError(f"{form}, and give each name once")
        pairs[name] = value
    return pairs


def _lack_of_keys(scheme: str, place: str) -> str:
    choices = (" and ".join(_KEYS[scheme][key][0] for key in keys) for keys in _SUFFICIENT[scheme].values())
    return (
        f"tier_credentials: {place} has no keys for {scheme}:// buckets; set {', or '.join(choices)}, or set "
        f"tier_credentials={MACHINE} to use this machine's own identity"
    )
