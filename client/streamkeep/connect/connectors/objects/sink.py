"""The `objects` sink, which writes files to S3, Google Cloud Storage or Azure Blob Storage."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any
from urllib.parse import unquote, urlsplit

from obstore.exceptions import AlreadyExistsError, BaseError
from obstore.store import ObjectStore, S3Store, from_url

from streamkeep.connect import Secret, Unavailable
from streamkeep.connect.connectors.files.writing.folder import Folder
from streamkeep.connect.connectors.files.writing.partitioned_sink import Destination, PartitionedSink

_FILE_OPTIONS = ("_file", "_path", "service_account", "application_credentials")
_SCHEMES = ("s3", "gs", "az", "abfs", "abfss")
_CLIENT_OPTIONS = ("allow_http", "proxy_url", "timeout")
_REQUEST_TIMEOUT = timedelta(minutes=5)
_ENDPOINT = re.compile(r"(aws_|azure_(storage_)?)?endpoint(_url)?", re.IGNORECASE)
_EMULATOR = re.compile(r"(azure_storage_)?use_emulator", re.IGNORECASE)
_KEY_ID = re.compile(r"(aws_)?access_key_id", re.IGNORECASE)
_SECRET_KEY = re.compile(r"(aws_)?secret_access_key", re.IGNORECASE)
_TOKEN = re.compile(r"(aws_)?(session_)?token", re.IGNORECASE)
_ERROR_BODY = re.compile(r"<Code>(.*?)</Code>\s*<Message>(.*?)</Message>", re.DOTALL)


@dataclass(kw_only=True)
class ObjectsSink(PartitionedSink):
    """Writes topics as partitioned Parquet, JSON Lines or CSV to S3, GCS, Azure or a folder, exactly once."""

    url: str
    """`s3://bucket/prefix`, `gs://bucket/prefix`, `az://container/prefix`, or the path of a folder."""
    options: dict[str, str | bool] = field(default_factory=dict)
    """Options of the store, such as `endpoint`, `region` or `account_name`."""
    credentials: dict[str, Secret] = field(default_factory=dict)
    """Secret options, such as `secret_access_key`. Default: the provider's environment variables, and then
    the machine's own identity."""

    identity_settings = ("url", "options", "format")

    async def open(self) -> None:
        """Open the sink, after checking that the worker allows access to every file that an option names."""
        for name, value in (*self.options.items(), *self.credentials.items()):
            if name.lower().endswith(_FILE_OPTIONS):
                self.context.policy.checked_file(str(value))
        await super().open()

    def destination(self) -> Destination:
        """Return the bucket or local folder that `url` names."""
        if self.url.startswith("file:///"):
            return Folder(unquote(self.url.removeprefix("file://")))
        return (
            Bucket(self.url, {**self.options, **self.credentials}) if "://" in self.url else Folder(self.url)
        )


class Bucket:
    """Writes files to an object store. Each file is one PUT, so a crash leaves no unfinished multipart
    upload."""

    def __init__(self, url: str, options: dict[str, Any]) -> None:
        parts = urlsplit(url)
        if parts.scheme not in _SCHEMES or not parts.netloc or parts.password or parts.query:
            raise ValueError(
                "url: must be s3://bucket/prefix, gs://bucket/prefix, az://container/prefix or a folder"
            )
        self._url = url
        self._is_conditional = options.get("conditional_put") != "disabled"
        client: Any = {"timeout": _REQUEST_TIMEOUT}
        client |= {name: value for name, value in options.items() if name in _CLIENT_OPTIONS}
        options = {name: value for name, value in options.items() if name not in _CLIENT_OPTIONS}
        if endpoint := _option(options, _ENDPOINT):
            if not re.fullmatch(r"https?://[\w.:\[\]-]+(/[\w./-]*)?", endpoint, re.ASCII):
                raise ValueError("options: endpoint must be a URL such as https://host:9000")
            client.setdefault("allow_http", endpoint.startswith("http://"))
        try:
            # The library retries only briefly. The runtime retries longer outages and shows them in the
            # status.
            self._store = _store(
                url, options | {"client_options": client, "retry_config": {"max_retries": 2}}
            )
        except BaseError as error:
            raise ValueError(f"options: {_cause(error)}; check the object store's settings") from None

    async def check(self) -> None:
        """Verify that the bucket exists and the credentials are valid, by listing the prefix."""
        with self._errors("list"):
            await anext(self._store.list(chunk_size=1), None)

    async def create(self, name: str, data: bytes) -> None:
        """Write an object, unless it exists."""
        with self._errors("write to"):
            try:
                await self._store.put_async(
                    name, data, mode="create" if self._is_conditional else "overwrite", use_multipart=False
                )
            except AlreadyExistsError:
                # The library also reports 409 Conflict this way, which does not mean that the object exists.
                await self._store.head_async(name)

    async def names_in(self, folder: str) -> list[str]:
        """Return the names of the objects in a folder."""
        with self._errors("list"):
            listing = await self._store.list_with_delimiter_async(folder)
        return [each["path"].rpartition("/")[2] for each in listing["objects"]]

    @contextmanager
    def _errors(self, action: str) -> Iterator[None]:
        try:
            yield
        except (BaseError, OSError) as error:
            raise Unavailable(f"cannot {action} {self._url}: {_cause(error)}") from None


def _option(options: dict[str, Any], spellings: re.Pattern[str]) -> str:
    return next((str(value) for name, value in options.items() if spellings.fullmatch(name)), "")


def _store(url: str, options: dict[str, Any]) -> ObjectStore:
    """Open an object store so that the worker's environment cannot override the sink's own options.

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


def _cause(error: Exception) -> str:
    """Return a readable message for an object store error: the server's message if there is one, and
    otherwise the client library's message without its debug output.
    """
    message = str(error).partition("\n\nDebug source")[0]
    return (f"{found[2]} ({found[1]})" if (found := _ERROR_BODY.search(message)) else message)[:1000]
