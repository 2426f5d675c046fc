"""Opens obstore's stores, for tiered storage and for the `objects` connector."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

from obstore.exceptions import BaseError
from obstore.store import ObjectStore, S3Store, from_url

from streamkeep_common.seams.buckets.files import read_authorities

_CLIENT_OPTIONS = ("allow_http", "ca_file", "proxy_url", "timeout")
_ENDPOINT = re.compile(r"(aws_|azure_(storage_)?)?endpoint(_url)?", re.IGNORECASE)
_EMULATOR = re.compile(r"(azure_storage_)?use_emulator", re.IGNORECASE)
_KEY_ID = re.compile(r"(aws_)?access_key_id", re.IGNORECASE)
_SECRET_KEY = re.compile(r"(aws_)?secret_access_key", re.IGNORECASE)
_TOKEN = re.compile(r"(aws_)?(session_)?token", re.IGNORECASE)
_VIRTUAL = re.compile(r"(aws_)?virtual_hosted_style_request", re.IGNORECASE)


def open_store(
    url: str, options: Mapping[str, Any], *, client: Mapping[str, Any], retries: int
) -> ObjectStore:
    """Open a store without sending a request. `client` has the defaults of the HTTP client's options.

    Raises ValueError for a malformed endpoint or CA file, and the library's errors for other options.
    """
    client = {**client, **{name: value for name, value in options.items() if name in _CLIENT_OPTIONS}}
    options = {name: value for name, value in options.items() if name not in _CLIENT_OPTIONS}
    ca_file = str(client.pop("ca_file", ""))
    if endpoint := _option(options, _ENDPOINT):
        if not re.fullmatch(r"https?://[\w.:\[\]-]+(/[\w./-]*)?", endpoint, re.ASCII):
            raise ValueError("options: endpoint must be a URL such as https://host:9000")
        _check_names_bucket(endpoint, urlsplit(url).netloc, options)
        client.setdefault("allow_http", endpoint.startswith("http://"))
    options["retry_config"] = {"max_retries": retries}
    if authorities := read_authorities(url, ca_file):
        try:
            return _store(url, options | {"client_options": {**client, "root_certificate": authorities}})
        except BaseError:
            if ca_file:  # The environment's file may be meant for programs that accept more certificates.
                raise
    return _store(url, options | {"client_options": client})


def _check_names_bucket(endpoint: str, bucket: str, options: Mapping[str, Any]) -> None:
    """In virtual-hosted style the library uses an endpoint as it is, and sends the bucket's name nowhere."""
    is_virtual = _option(options, _VIRTUAL).lower() in ("true", "1", "on", "yes", "y")
    parts = urlsplit(endpoint)
    if is_virtual and not parts.netloc.startswith(f"{bucket}.") and parts.path.strip("/") != bucket:
        raise ValueError(
            "options: with virtual_hosted_style_request, the endpoint must name the bucket, as in "
            f"https://{bucket}.host:9000"
        )


def _option(options: Mapping[str, Any], spellings: re.Pattern[str]) -> str:
    return next((str(value) for name, value in options.items() if spellings.fullmatch(name)), "")


def _store(url: str, options: dict[str, Any]) -> ObjectStore:
    """Open an object store so that the process's environment cannot override the given options.

    The library lets an option replace the variable of the same name, but prefers some other variables to it.
    """
    endpoint, key_id = _option(options, _ENDPOINT), _option(options, _KEY_ID)
    if url.startswith(("az:", "abfs")) and endpoint and not _option(options, _EMULATOR):
        options = options | {"use_emulator": False}
    is_own_key = key_id != os.environ.get("AWS_ACCESS_KEY_ID", key_id)
    if key_id and is_own_key and (secret := _option(options, _SECRET_KEY)) and not _option(options, _TOKEN):
        # The environment's session token belongs to the environment's key.
        keys = {"access_key_id": key_id, "secret_access_key": secret, "token": None, "expires_at": None}
        options = options | {"credential_provider": lambda: keys}
    store: ObjectStore = from_url(url, **options)
    if isinstance(store, S3Store) and endpoint:  # `from_url` does not accept this option.
        options = options | {"aws_endpoint_url_s3": endpoint}
        return S3Store(urlsplit(url).netloc, prefix=store.prefix, **options)
    return store
