"""The `objects` sink, which writes files to S3, Google Cloud Storage or Azure Blob Storage."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import timedelta
from itertools import chain, islice
from typing import Any, TypeVar
from urllib.parse import unquote, urlsplit

from obstore.exceptions import AlreadyExistsError, BaseError

from streamkeep.connect import Secret, Unavailable
from streamkeep.connect.connectors.files.writing.destination import Destination, Listed, has_extension
from streamkeep.connect.connectors.files.writing.folder import Folder
from streamkeep.connect.connectors.files.writing.partitioned_sink import PartitionedSink
from streamkeep_common.seams.buckets.causes import cause_of
from streamkeep_common.seams.buckets.library import open_store
from streamkeep_common.seams.buckets.threads import RequestThreads
from streamkeep_common.seams.real.workers import RealWorkers

T = TypeVar("T")

_FILE_OPTIONS = ("_file", "_path", "service_account", "application_credentials")
_SCHEMES = ("s3", "gs", "az", "abfs", "abfss")
_REQUEST_TIMEOUT = timedelta(minutes=5)
_MAX_CAUSE_CHARACTERS = 1000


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
        self.location = url.rstrip("/")
        self._is_conditional = options.get("conditional_put") != "disabled"
        try:
            # The library retries only briefly. The runtime retries longer outages and shows them in the
            # status.
            self._store = open_store(url, options, client={"timeout": _REQUEST_TIMEOUT}, retries=2)
        except BaseError as error:
            raise ValueError(f"options: {_cause(error)}; check the object store's settings") from None

    async def check(self) -> None:
        """Verify that the bucket exists and the credentials are valid, by listing the prefix."""
        await self._request("list", lambda: next(iter(self._store.list(chunk_size=1)), None))

    async def create(self, name: str, data: bytes) -> None:
        """Write an object, unless it exists."""

        def put() -> None:
            try:
                self._store.put(
                    name, data, mode="create" if self._is_conditional else "overwrite", use_multipart=False
                )
            except AlreadyExistsError:
                # The library also reports 409 Conflict this way, which does not mean that the object exists.
                self._store.head(name)

        await self._request("write to", put)

    async def names_in(self, folder: str) -> list[str]:
        """Return the names of the objects in a folder."""
        listing = await self._request("list", lambda: self._store.list_with_delimiter(folder))
        return [each["path"].rpartition("/")[2] for each in listing["objects"]]

    async def files_below(self, folder: str, extension: str, limit: int | None = None) -> list[Listed]:
        """Return up to `limit` of the objects with an extension in a folder and below it."""

        def listing() -> list[Listed]:
            objects = chain.from_iterable(self._store.list(folder))
            files = islice((each for each in objects if has_extension(each["path"], extension)), limit)
            return [Listed(each["last_modified"].timestamp(), each["path"], each["size"]) for each in files]

        return await self._request("list", listing)

    async def read(self, name: str, part: range | None = None) -> bytes:
        """Return an object's bytes, or a part of them."""

        def get() -> bytes:
            if part is None:
                return bytes(self._store.get(name).bytes())
            return bytes(self._store.get_range(name, start=part.start, end=part.stop))

        return await self._request("read from", get)

    async def _request(self, action: str, request: Callable[[], T]) -> T:
        # The library's asynchronous calls abort the process if the interpreter exits as one completes, and
        # with `asyncio.to_thread` a hung request would keep it from exiting.
        threads = RequestThreads(RealWorkers(), limit=1)
        try:
            return await threads.run(request)
        except (BaseError, OSError) as error:
            raise Unavailable(f"cannot {action} {self.location}: {_cause(error)}") from None
        finally:
            await threads.close()


def _cause(error: Exception) -> str:
    return cause_of(error)[:_MAX_CAUSE_CHARACTERS]
