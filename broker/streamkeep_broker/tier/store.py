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
from streamkeep_common.tier.names import BACKUPS_FOLDER, delay_name, is_marker_name
from streamkeep_common.tier.recovery import HELD, is_held
from streamkeep_common.tier.sealing import DamagedObjectError, seal, unseal
from streamkeep_proto.v1.tier_pb2 import TierEntry, TierMarker

T = TypeVar("T")

SHORT_TIMEOUT_S = 30.0
LONG_TIMEOUT_S = 300.0
"""The timeout of an upload, a listing, or the download of a whole object of records."""

_UNCHECKED = "the broker has not read the bucket's marker yet"

_logger = logging.getLogger(__name__)


class Store:
    """Sends requests to the bucket that the metadata names. Each is tried once, and may raise BucketError.

    Nothing is written or deleted unless the marker could be read at the last attempt. After a forced
    recovery, no request is sent until the operator has chosen what to do with the bucket.
    """

    def __init__(
        self, open_bucket: BucketOpener, image: Callable[[], ClusterImage], clock: Clock, *, rate_bytes: int
    ) -> None:
        self._open_bucket = open_bucket
        self._image = image
        self._clock = clock
        self._rate_bytes = rate_bytes
        self._paid_until_s = 0.0
        self._published_delay_ms: int | None = None
        self._buckets: dict[str, Bucket] = {}
        self._checked = ("", "")
        self._problem = _UNCHECKED
        self._is_marker_lost = False
        self._marker_losses = 0
        self.uploaded_bytes = self.downloaded_bytes = self.errors = 0

    @property
    def problem(self) -> str:
        """Why this broker may not upload or delete, or empty if it may."""
        store = self._image().tier_store
        if store is None:
            return "tiered storage is not enabled"
        if is_held(store):
            return HELD
        return self._problem if self._checked == (store.url, store.marker) else _UNCHECKED

    @property
    def folder(self) -> str:
        """The cluster's folder as the metadata names it, which is empty if it is the cluster id."""
        store = self._image().tier_store
        return "" if store is None else store.folder

    @property
    def destination(self) -> tuple[str, str, int]:
        """A value that changes whenever the objects written so far may not be where the next ones go."""
        store = self._image().tier_store
        return "" if store is None else store.url, self.folder, self._marker_losses

    async def close(self) -> None:
        while self._buckets:
            await self._buckets.popitem()[1].close()

    async def check_marker(self) -> None:
        """Read the marker, and update `problem`."""
        image = self._image()
        store, problem, is_lost = image.tier_store, "", False
        assert store is not None
        key = f"{store.folder or image.cluster_id}/{store.marker}"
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
            is_lost = True
            problem = (
                f"{error}: this broker reaches another bucket than the others, a folder is not shared or "
                "mounted, or the bucket is lost. Only for a lost one, run `streamctl tier enable URL --lost`"
            )
        except (BucketError, DamagedObjectError) as error:
            problem, is_lost = str(error), isinstance(error, DamagedObjectError)
        self._is_marker_lost = is_lost
        self._marker_losses += is_lost
        self._note(store.url, store.marker, problem)

    async def confirm_marker(self) -> None:
        """Raise BucketError unless the marker is there now. A folder can be unmounted at any moment."""
        self._check_usable()
        image = self._image()
        assert image.tier_store is not None
        await self.get(f"{self.folder or image.cluster_id}/{image.tier_store.marker}")

    async def lacks_only_marker(self, witness: str) -> bool:
        """Return whether the marker is missing or damaged, although the object `witness` is there."""
        await self.check_marker()
        if not self._is_marker_lost:
            return False
        await self.get(witness)  # in another bucket, this raises the marker's problem
        return True

    async def publish_delay(self) -> None:
        """Record a changed delete delay beside the backups, whose expiry is listed without the cluster."""
        image = self._image()
        assert image.tier_store is not None
        delay_ms = image.tier_store.delete_delay_ms
        if image.tier_store.last_backup_ms and self._published_delay_ms not in (None, delay_ms):
            if self.problem:
                return
            name = delay_name(self._clock.now_ms(), delay_ms)
            key = f"{self.folder or image.cluster_id}/{BACKUPS_FOLDER}/{name}"
            try:
                await self._ask(lambda bucket: bucket.put(key, b""))
            except BucketError as error:
                _logger.info("could not record the new delete delay in the bucket, will retry: %s", error)
                return
        self._published_delay_ms = delay_ms

    async def write_marker(self, url: str, name: str) -> None:
        """Write a new marker to the cluster's folder at `url`, which must be the current URL."""
        cluster_id = self._image().cluster_id
        key, data = f"{self.folder or cluster_id}/{name}", seal(TierMarker(cluster_id=cluster_id))
        try:
            await self._ask(lambda bucket: bucket.put(key, data))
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
            timeout_s = LONG_TIMEOUT_S if span is None and key.endswith(".log") else SHORT_TIMEOUT_S
            data = await self._ask(
                lambda it: it.get(key) if span is None else it.get_range(key, *span), timeout_s
            )
        except ObjectDamagedError as error:
            raise DamagedObjectError(str(error)) from error
        except ObjectMissingError as error:
            self._marker_losses += is_marker_name(key.rpartition("/")[2])
            await self.check_marker()  # in the wrong bucket, everything is missing
            self._check_usable()
            raise DamagedObjectError.missing(key) from error
        self.downloaded_bytes += len(data)
        return data

    async def check_exists(self, key: str, entry: TierEntry) -> None:
        """Raise DamagedObjectError unless the object has its last byte. A listing may lag, but a read not."""
        await self.get(key, (entry.size_bytes - 1, entry.size_bytes))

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
        if is_held(store):
            raise BucketUnavailableError(HELD)
        if store.url not in self._buckets:
            try:
                self._buckets[store.url] = self._open_bucket(store.url)
            except ValueError as error:
                raise BucketUnavailableError(f"cannot open the bucket: {error}") from None
        return self._buckets[store.url]
