"""Keeps a prune from deleting what a running copy needs, with two kinds of object in the copies' folder.

A copy writes a *claim* on its keys, and then waits while a prune has a *lease*. A prune writes its lease, and
then reads the claims. Each writes before it reads, so at least one of them sees the other.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final

from streamkeep.backup import stored
from streamkeep.backup.archive import Archive
from streamkeep.backup.reports import BackupError, UnreadableObjectError
from streamkeep_common.client_log import get_logger
from streamkeep_common.seams.bucket import BucketUnavailableError, StoredObject
from streamkeep_common.tasks import cancel_and_wait, start_task
from streamkeep_common.tier.names import BACKUPS_FOLDER, new_token

ABANDONED_MS: Final = 7 * 86_400_000
"""The age at which a claim, or an object that no copy lists, no longer counts as part of a running copy."""
LEASE_S: Final = 120.0
"""How long a copy respects a lease after its last renewal. A prune deletes only in the first half of that."""

_RENEWAL_S: Final = 15.0
_POLL_S: Final = 1.0
_REMOVAL_S: Final = 3.0
_CLAIM, _LEASE = ".copying", ".pruning"

_logger = get_logger(__name__)


@asynccontextmanager
async def claimed(archive: Archive, folder: str, name: str, keys: Collection[str]) -> AsyncIterator[None]:
    """Protect these keys of the backup `name` from every prune while the block runs, which must store it.

    The claim lasts until listings show the backup. A prune that saw neither would delete what it shares.
    """
    key = f"{folder}{BACKUPS_FOLDER}/{name}.{new_token(archive.rng)}{_CLAIM}"
    async with _announced(archive, key, "\n".join(keys).encode()) as claim:
        began_s, has_waited = archive.clock.monotonic(), False
        while True:
            now_ms = claim.modified_ms + (archive.clock.monotonic() - began_s) * 1_000
            if not any(
                _is_live_lease(it, now_ms) for it in await archive.objects_in(folder + BACKUPS_FOLDER)
            ):
                break
            if not has_waited:
                _logger.warning("waiting for a prune of %s to end", archive.bucket.url)
            has_waited = True
            await archive.clock.sleep(_POLL_S)
        yield
        await _await_listing(archive, folder + stored.key_of(name))


class Lease:
    """The right to delete unclaimed objects. It ends for good if a renewal comes late."""

    def __init__(self, archive: Archive, key: str) -> None:
        self.taken_ms = 0
        """When it was taken, by the bucket's clock."""
        self._archive = archive
        self._key = key
        self._renewed_ms = archive.clock.now_ms()  # The monotonic clock stops while a machine sleeps.

    async def delete(self, key: str) -> None:
        """Delete an object. Raises BackupError if a copy may have stopped waiting."""

        async def attempt() -> None:
            if not self._is_held():
                raise BackupError(
                    f"the prune has stopped, because it could not renew {self._key} in time",
                    advice="The remaining copies are unharmed. Run it again.",
                )
            await self._archive.bucket.delete(key)

        await self._archive.request(attempt)

    async def keep(self) -> None:
        archive = self._archive
        while self._is_held():
            await archive.clock.sleep(_RENEWAL_S)
            sent_ms = archive.clock.now_ms()
            try:
                await archive.request(partial(archive.bucket.put, self._key, b""))
            except BackupError as error:
                _logger.warning("could not renew the prune's lease: %s", error.message)
                return
            if self._is_held():
                self._renewed_ms = sent_ms

    def _is_held(self) -> bool:
        return self._archive.clock.now_ms() - self._renewed_ms < LEASE_S * 1_000 / 2


@asynccontextmanager
async def leased(archive: Archive, folder: str) -> AsyncIterator[Lease]:
    """Make new copies into `folder` wait while the block runs."""
    key = f"{folder}{BACKUPS_FOLDER}/{new_token(archive.rng)}{_LEASE}"
    lease = Lease(archive, key)
    async with _announced(archive, key, b"") as written:
        lease.taken_ms, keeping = written.modified_ms, start_task(lease.keep())
        try:
            yield lease
        finally:
            await cancel_and_wait(keeping)


async def read_claims(archive: Archive, folder: str, now_ms: int) -> tuple[set[str], list[str]]:
    """Return the keys that running copies need, and those of the claims and leases that were left behind.

    Both are relative to `folder`. List the backups afterwards, since a copy may finish meanwhile.
    """
    listing = await archive.objects_in(folder + BACKUPS_FOLDER)
    written_ms = {each.name: each.modified_ms for each in listing}
    left = [it.name for it in listing if it.name.endswith(_LEASE) and not _is_live_lease(it, now_ms)]
    needed: set[str] = set()
    for each in (it for it in listing if it.name.endswith(_CLAIM)):
        finished_ms = written_ms.get(each.name.rsplit(".", 2)[0] + stored.SUFFIX, 0)
        if each.modified_ms < max(finished_ms, now_ms - ABANDONED_MS):
            left.append(each.name)
            continue
        with suppress(UnreadableObjectError):  # that copy has just ended
            data = await archive.request(partial(archive.bucket.get, each.name))
            needed.update(data.decode(errors="replace").splitlines())
    return needed, [each.removeprefix(folder) for each in left]


def _is_live_lease(listed: StoredObject, now_ms: float) -> bool:
    return listed.name.endswith(_LEASE) and now_ms < listed.modified_ms + LEASE_S * 1_000


async def _await_listing(archive: Archive, key: str) -> StoredObject:
    async def listed() -> StoredObject:
        for each in await archive.bucket.list_objects(key.rpartition("/")[0]):
            if each.name == key:
                return each
        raise BucketUnavailableError(f"{archive.bucket.url} does not list {key}, which it has stored")

    return await archive.request(listed)


@asynccontextmanager
async def _announced(archive: Archive, key: str, data: bytes) -> AsyncIterator[StoredObject]:
    """Keep an object in the bucket, and begin the block once listings show it."""
    await archive.request(partial(archive.bucket.put, key, data))
    try:
        yield await _await_listing(archive, key)
    finally:
        try:
            async with asyncio.timeout(_REMOVAL_S):
                await archive.request(partial(archive.bucket.delete, key))
        except (BackupError, TimeoutError) as error:  # The keys for a copy may not allow deletions.
            _logger.info("could not delete %s, which a later prune does: %r", key, error)
