"""This broker's access to the cluster's bucket, and the marker that shows it to be the right one."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import TypeVar

from streamkeep_common.image import ClusterImage
from streamkeep_common.seams import Clock
from streamkeep_common.seams.bucket import (
    Bucket,
    BucketError,
    BucketOpener,
    BucketUnavailableError,
    ObjectDamagedError,
    ObjectMissingError,
    StoredObject,
)
from streamkeep_common.tier.sealing import DamagedObjectError, seal, unseal
from streamkeep_proto.v1.tier_pb2 import TierMarker

T = TypeVar("T")

SHORT_TIMEOUT_S = 30.0
LONG_TIMEOUT_S = 300.0
"""The timeout of an upload or a listing."""

_UNCHECKED = "the broker has not read the bucket's marker yet"

_logger = logging.getLogger(__name__)


class Store:
    """Sends requests to the bucket that the metadata names. Each is tried once, and may raise BucketError.

    Nothing is written or deleted unless the marker could be read at the last attempt.
    """

    def __init__(
        self, open_bucket: BucketOpener, image: Callable[[], ClusterImage], clock: Clock, *, rate_bytes: int
    ) -> None:
        self._open_bucket = open_bucket
        self._image = image
        self._clock = clock
        self._rate_bytes = rate_bytes
        self._paid_until_s = 0.0
        self._buckets: dict[str, Bucket] = {}
        self._checked = ("", "")
        self._problem = _UNCHECKED
        self.uploaded_bytes = self.downloaded_bytes = self.errors = 0

    @property
    def problem(self) -> str:
        """Why this broker may not upload or delete, or empty if it may."""
        store = self._image().tier_store
        if store is None:
            return "tiered storage is not enabled"
        return self._problem if self._checked == (store.url, store.marker) else _UNCHECKED

    async def close(self) -> None:
        while self._buckets:
            await self._buckets.popitem()[1].close()

    async def check_marker(self) -> None:
        """Read the marker, and update `problem`."""
        image = self._image()
        store, problem = image.tier_store, ""
        assert store is not None
        key = f"{image.cluster_id}/{store.marker}"
        try:
            if not store.marker:
                self._bucket()
                problem = "the live broker with the lowest id has not written the bucket's marker yet"
            elif (
                unseal(TierMarker, await self._ask(lambda it: it.get(key)), key).cluster_id
                != image.cluster_id
            ):
                problem = f"the marker {key} belongs to another cluster"
        except ObjectMissingError as error:
            problem = (
                f"{error}: this broker reaches another bucket than the others, or a folder is not shared"
            )
        except (BucketError, DamagedObjectError) as error:
            problem = str(error)
        self._note(store.url, store.marker, problem)

    async def write_marker(self, url: str, name: str) -> None:
        """Write a new marker to the bucket at `url`, which must be the current one."""
        cluster_id = self._image().cluster_id
        data = seal(TierMarker(cluster_id=cluster_id))
        try:
            await self._ask(lambda bucket: bucket.put(f"{cluster_id}/{name}", data))
        except BucketError as error:
            self._note(url, "", f"cannot write the marker: {error}")
            raise

    def _note(self, url: str, marker: str, problem: str) -> None:
        if problem != self._problem and (marker or problem):
            level = logging.WARNING if problem else logging.INFO
            _logger.log(level, "the bucket %s is %s", url, f"not usable: {problem}" if problem else "usable")
        self._checked, self._problem = (url, marker), problem

    async def get(self, key: str, span: tuple[int, int] | None = None) -> bytes:
        """Download an object, or the bytes from `span[0]` up to `span[1]`. Raises DamagedObjectError too."""
        try:
            data = await self._ask(lambda it: it.get(key) if span is None else it.get_range(key, *span))
        except ObjectDamagedError as error:
            raise DamagedObjectError(str(error)) from error
        except ObjectMissingError as error:
            await self.check_marker()  # in the wrong bucket, everything is missing
            self._check_usable()
            raise DamagedObjectError.missing(key) from error
        self.downloaded_bytes += len(data)
        return data

    async def put(self, key: str, data: bytes) -> None:
        now_s = self._clock.monotonic()
        if self._rate_bytes > 0:
            begins_s = max(self._paid_until_s, now_s)
            self._paid_until_s = begins_s + len(data) / self._rate_bytes
            await self._clock.sleep(begins_s - now_s)
        self._check_usable()
        await self._ask(lambda bucket: bucket.put(key, data), LONG_TIMEOUT_S)
        self.uploaded_bytes += len(data)

    async def delete(self, key: str) -> None:
        self._check_usable()
        await self._ask(lambda bucket: bucket.delete(key))

    async def list_objects(self, folder: str) -> list[StoredObject]:
        self._check_usable()
        return await self._ask(lambda bucket: bucket.list_objects(folder), LONG_TIMEOUT_S)

    async def sizes_in(self, folder: str) -> dict[str, int]:
        """Return the size of each object in a partition's folder, by its name in that folder."""
        return {each.name.removeprefix(f"{folder}/"): each.size for each in await self.list_objects(folder)}

    def _check_usable(self) -> None:
        if problem := self.problem:
            raise BucketUnavailableError(problem)

    async def _ask(self, request: Callable[[Bucket], Awaitable[T]], timeout_s: float = SHORT_TIMEOUT_S) -> T:
        try:
            async with asyncio.timeout(timeout_s):
                return await request(self._bucket())
        except TimeoutError:
            self.errors += 1
            raise BucketUnavailableError(f"the bucket did not answer within {timeout_s:.0f} s") from None
        except BucketError:
            self.errors += 1
            raise

    def _bucket(self) -> Bucket:
        store = self._image().tier_store
        if store is None:
            raise BucketUnavailableError("tiered storage is not enabled")
        if store.url not in self._buckets:
            try:
                self._buckets[store.url] = self._open_bucket(store.url)
            except ValueError as error:
                raise BucketUnavailableError(f"cannot open the bucket: {error}") from None
        return self._buckets[store.url]
