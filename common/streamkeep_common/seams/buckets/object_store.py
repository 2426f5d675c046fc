"""A bucket in an S3-compatible store, Google Cloud Storage or Azure Blob Storage, through obstore.

It uses the library's blocking calls on threads of its own. The asynchronous ones wake the event loop from a
thread that cannot be joined, which aborts the process if the interpreter exits at that moment.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from typing import Final, TypeVar
from urllib.parse import quote, unquote

from obstore.exceptions import BaseError, PermissionDeniedError, UnauthenticatedError
from obstore.store import ObjectStore

from streamkeep_common.seams.bucket import (
    BucketDeniedError,
    BucketError,
    BucketUnavailableError,
    ObjectMissingError,
    StoredObject,
    archived_object,
    check_name,
    check_put,
    check_range,
    check_size,
    folder_prefix,
    missing_object,
    short_object,
)
from streamkeep_common.seams.buckets.causes import cause_of
from streamkeep_common.seams.buckets.configuration import StoreConfiguration
from streamkeep_common.seams.buckets.files import file_versions
from streamkeep_common.seams.buckets.library import open_store
from streamkeep_common.seams.buckets.threads import RequestThreads
from streamkeep_common.seams.workers import Workers

T = TypeVar("T")

_THREADS: Final = 64
_WRITING: Final = {"timeout": timedelta(minutes=5), "connect_timeout": timedelta(seconds=5)}
_READING: Final = _WRITING | {"read_timeout": timedelta(seconds=30)}
"""A download may take as long as an upload, but not stand still."""

_LIBRARY_ERRORS: Final = (BaseError, OSError, ValueError)
_NO_BUCKET: Final = re.compile(r"NoSuchBucket|ContainerNotFound|specified (bucket|container) does not exist")
_NO_OBJECT: Final = re.compile(r"NoSuchKey|BlobNotFound|No such object|specified blob does not exist")
_ARCHIVED: Final = re.compile(r"InvalidObjectState|BlobArchived|BlobBeingRehydrated")
_DENIED: Final = re.compile(r"status code: 40[13]\b|ExpiredToken|InvalidToken")
_BAD_RANGE: Final = re.compile(r"status code: 416\b|InvalidRange")
_QUERY: Final = re.compile(r"(https?://[^\s?]*)\?\S*")
_DURATION: Final = re.compile(r" in [\d.]+[nµm]?s\b")
"""It would make every repetition of one failure look like a new one, which callers log."""
_MAX_CAUSE_CHARACTERS: Final = 500


@dataclass(frozen=True, slots=True, repr=False)
class _Clients:
    """The library's clients, and the configuration and files with which they were opened."""

    configuration: StoreConfiguration
    file_versions: object
    writer: ObjectStore
    reader: ObjectStore


class ObjectStoreBucket:
    """Implements `seams.bucket.Bucket`. The library never retries, since callers have their own backoff.

    Each request calls `load` on its thread, so that it uses the current keys and certificates.
    """

    def __init__(self, url: str, load: Callable[[], StoreConfiguration], workers: Workers) -> None:
        """Raises ValueError if the library refuses an option or a key."""
        self.url = url
        self._load = load
        self._threads = RequestThreads(workers, limit=_THREADS)
        self._reopening = threading.Lock()
        self._clients = self._open(load())

    async def put(self, name: str, data: bytes) -> None:
        check_put(name, data)
        # One plain request: a crash would leave the parts of a multipart upload behind, and a conditional
        # write that is repeated reports its own object as a conflict.
        await self._run(
            "write", name, lambda it: it.writer.put(name, data, mode="overwrite", use_multipart=False)
        )

    async def get(self, name: str) -> bytes:
        check_name(name)

        def download(clients: _Clients) -> bytes:
            response = clients.reader.get(name)
            check_size(self.url, name, response.meta["size"])
            return bytes(response.bytes())

        return await self._run("read", name, download)

    async def get_range(self, name: str, start: int, end: int) -> bytes:
        check_range(name, start, end)
        data = await self._run(
            "read", name, lambda it: bytes(it.reader.get_range(name, start=start, end=end)), end
        )
        if len(data) != end - start:
            raise short_object(self.url, name, end)
        return data

    async def list_objects(self, folder: str = "") -> list[StoredObject]:
        prefix = folder_prefix(folder)

        def listing(clients: _Clients) -> list[StoredObject]:
            return sorted(
                StoredObject(each["path"], each["size"], int(each["last_modified"].timestamp() * 1000))
                for chunk in clients.reader.list(prefix or None, chunk_size=1000)
                for each in chunk
            )

        return await self._run("list", prefix, listing)

    async def list_folders(self, folder: str = "") -> list[str]:
        prefix = folder_prefix(folder)
        listing = await self._run("list", prefix, lambda it: it.reader.list_with_delimiter(prefix or None))
        return sorted(each.rpartition("/")[2] for each in listing["common_prefixes"])

    async def delete(self, name: str) -> None:
        check_name(name)
        with suppress(ObjectMissingError):
            await self._run("delete", name, lambda it: it.reader.delete(name))

    async def close(self) -> None:
        await self._threads.close()

    async def _run(
        self, action: str, name: str, request: Callable[[_Clients], T], end: int | None = None
    ) -> T:
        def send() -> T:
            clients, remark = self._current()
            try:
                return request(clients)
            except _LIBRARY_ERRORS as error:
                cause = _cause(error, clients.configuration) + remark
                # The library's error may contain a signed URL, so it must not appear in a traceback.
                raise self._translated(error, cause, action, name, end) from None

        return await self._threads.run(send)

    def _current(self) -> tuple[_Clients, str]:
        """Return the clients to use, and a remark for errors if they are outdated.

        A file may be absent or incomplete while it is replaced, and the previous keys may still work.
        """
        with self._reopening:
            try:
                new, old = self._load(), self._clients
                if (new, file_versions(new.options)) != (old.configuration, old.file_versions):
                    self._clients = self._open(new)
            except ValueError as error:
                return self._clients, f"; the previous keys and certificates are still in use: {error}"
            return self._clients, ""

    def _open(self, configuration: StoreConfiguration) -> _Clients:
        url, options = self.url, configuration.options
        try:
            return _Clients(
                configuration,
                file_versions(options),
                writer=open_store(url, options, client=_WRITING, retries=0),
                reader=open_store(url, options, client=_READING, retries=0),
            )
        except _LIBRARY_ERRORS as error:
            cause = _cause(error, configuration)
            raise ValueError(f"cannot open {url}: {cause}; check tier_options and tier_credentials") from None

    def _translated(
        self, error: Exception, cause: str, action: str, name: str, end: int | None
    ) -> BucketError:
        text = str(error).replace(name, "") if name else str(error)  # A topic may be named NoSuchKey.
        # A proxy or a wrong endpoint also answers 404, so only the store's own code proves an absence.
        if action in ("read", "delete") and _NO_OBJECT.search(text) and not _NO_BUCKET.search(text):
            return missing_object(self.url, name)
        if action == "read" and _ARCHIVED.search(text):
            return archived_object(self.url, name)
        if end is not None and _BAD_RANGE.search(text):
            return short_object(self.url, name, end)
        is_denied = isinstance(error, PermissionDeniedError | UnauthenticatedError) or _DENIED.search(text)
        kind = BucketDeniedError if is_denied else BucketUnavailableError
        return kind(f"cannot {action} {self.url}/{name}: {cause}")


def _cause(error: Exception, configuration: StoreConfiguration) -> str:
    """Return the cause on one line, without any key."""
    cause = _DURATION.sub("", _QUERY.sub(r"\1", cause_of(error)))
    for secret in sorted(configuration.secrets, key=len, reverse=True):
        for spelling in (secret, quote(secret, safe=""), unquote(secret)):
            cause = cause.replace(spelling, "[hidden]")
    return "".join(filter(str.isprintable, " ".join(cause.split())))[:_MAX_CAUSE_CHARACTERS]
