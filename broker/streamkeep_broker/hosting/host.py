"""The base class of the group and transaction hosts, which keep their state in an internal topic.

`Host` corresponds to Kafka's CoordinatorRuntime. It routes each request to a *shard* (Kafka's
CoordinatorShard), which is the in-memory state of one internal topic partition that this broker leads. A
shard is discarded when the partition's leader epoch changes.
"""

from __future__ import annotations

import asyncio
import logging
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager
from typing import ClassVar, Generic, Protocol, TypeVar

from streamkeep_broker.hosting.store import Record, ShardLog, Store
from streamkeep_common.errors import NotLeaderError, StreamkeepError, UnsupportedFeatureError
from streamkeep_common.seams import Clock

TICK_S = 0.5

_logger = logging.getLogger(__name__)


class Shard(Protocol):
    """The state machine for one partition of an internal topic, like Kafka's CoordinatorShard.

    `replay` and `start` raise UnsupportedFeatureError for records of a newer broker version, and the
    partition is then not served.
    """

    @property
    def store(self) -> Store: ...

    def replay(self, records: Iterable[Record]) -> None:
        """Apply the next records that the partition's earlier leaders wrote."""
        ...

    def start(self) -> None:
        """Resume the previous leader's unfinished work, now that the partition's records are loaded."""
        ...

    async def tick(self) -> None:
        """Enforce timeouts and retry failed work. After a StreamkeepError, the next tick tries again."""
        ...

    async def expire(self) -> None:
        """Delete the state that has outlived its retention period."""
        ...

    def stop(self, error: StreamkeepError, /) -> None:
        """Cancel all work, and end open client sessions with `error`. `store` has been closed already."""
        ...


S = TypeVar("S", bound=Shard)


class Host(ABC, Generic[S]):
    """Runs a state machine (shard) for each partition of one internal topic that this broker leads.

    It corresponds to Kafka's CoordinatorRuntime. `InternalTopic` calls it when leadership changes, and passes
    it the stored records to replay.
    """

    topic: ClassVar[str]
    loading_error: ClassVar[type[StreamkeepError]]
    """The error for requests to a partition whose state is still loading."""

    def __init__(self, clock: Clock, *, expiry_interval_s: float) -> None:
        self.clock = clock
        self._expiry_interval_s = expiry_interval_s
        self._shards: dict[int, S] = {}
        self._loading: set[int] = set()
        self._unsupported: dict[int, UnsupportedFeatureError] = {}
        """The partitions that will never finish loading, because a newer broker version wrote some records.
        """

    @abstractmethod
    def find(self, key: str) -> S:
        """Return the state machine (shard) for a group or transactional id.

        Raises StreamkeepError if this broker does not lead the id's partition or has not loaded it.
        """

    @abstractmethod
    def _create_shard(self, log: ShardLog) -> S: ...

    def _restore_steps(self, shard: S) -> Iterable[None]:  # noqa: ARG002
        """Return an iterable that builds a loaded partition's derived state, one short step per item.

        Subclasses override this. By default there is nothing to build.
        """
        return ()

    # --- requests ---

    def __iter__(self) -> Iterator[S]:
        """Iterate over the state machines of the partitions that have finished loading.

        The caller may await during the iteration. A partition that this broker stops leading in the meantime
        is skipped.
        """
        for partition in sorted(self._shards):
            if partition in self._shards and partition not in self._loading:
                yield self._shards[partition]

    @property
    def is_loading(self) -> bool:
        """Whether the state of any partition is still being loaded from its log."""
        return bool(self._loading)

    def loaded_shards(self) -> dict[int, S]:
        """Return the state machines that have finished loading, by partition."""
        return {each: self._shards[each] for each in sorted(self._shards.keys() - self._loading)}

    def all_shards(self) -> dict[int, S]:
        """Return the state machine of each internal topic partition that this broker leads, by partition.

        Raises StreamkeepError if any of them has not finished loading.
        """
        return {each: self._serving(each, f"{self.topic}-{each}") for each in sorted(self._shards)}

    @asynccontextmanager
    async def confirmed(self, key: str) -> AsyncIterator[S]:
        """Yield the state machine for a group or transactional id.

        On exit, wait until its changes are replicated and this broker has confirmed that it still leads the
        partition.
        """
        shard = self.find(key)
        async with shard.store.confirmed():
            yield shard

    async def confirm_all(self) -> None:
        """Confirm that this broker still leads all partitions whose group or transaction state it has loaded.

        Call this right after reading that state, with no `await` in between, to prove that it was not stale.
        """
        stores = [shard.store for shard in self]
        for store in stores:
            store.confirm_leadership()
        for store in stores:
            await store.wait_until_stored()

    def _serving(self, partition: int, subject: str) -> S:
        """Return the partition's state machine, or raise an error if it is not led here or not yet loaded.

        `subject` is what the error message calls the requested group, transactional id or partition.
        """
        if partition not in self._shards:
            raise NotLeaderError(f"this broker does not host {subject}; another broker may coordinate it now")
        if partition in self._unsupported:
            raise self._unsupported[partition]
        if partition in self._loading:
            raise self.loading_error(f"{subject} is still loading")
        return self._shards[partition]

    # --- maintenance ---

    async def run(self) -> None:
        """Periodically enforce timeouts (`tick`) and delete expired state (`expire`), until cancelled."""
        expiry_due_s = self.clock.monotonic() + self._expiry_interval_s
        while True:
            await self.clock.sleep(TICK_S)
            await self.tick()
            if self.clock.monotonic() >= expiry_due_s:
                await self.expire()
                expiry_due_s = self.clock.monotonic() + self._expiry_interval_s

    async def tick(self) -> None:
        for shard in self:
            shard.store.retry_after_failure()
            try:
                await shard.tick()
            except StreamkeepError as error:
                _logger.info("maintenance of %s failed, will retry: %s", self.topic, error)

    async def expire(self) -> None:
        for shard in self:
            try:
                await shard.expire()
            except StreamkeepError as error:
                _logger.info("could not delete expired state in %s, will retry: %s", self.topic, error)

    # --- leadership changes ---

    def elected(self, partition: int, log: ShardLog) -> None:
        """Create an empty state machine for a partition that this broker now leads."""
        self._shards[partition] = self._create_shard(log)
        self._loading.add(partition)

    def replay(self, partition: int, records: Iterable[Record]) -> None:
        """Apply the next stored records of a partition that is loading to its state machine."""
        if partition not in self._unsupported:
            try:
                self._shards[partition].replay(records)
            except UnsupportedFeatureError as error:
                self._refuse(partition, error)

    async def restore(self, partition: int) -> None:
        """Build the state that can be derived only after all of the partition's records are replayed."""
        # Yield after each step, because a broker that misses its heartbeats is fenced.
        if partition not in self._unsupported:
            try:
                for _ in self._restore_steps(self._shards[partition]):
                    await asyncio.sleep(0)
            except UnsupportedFeatureError as error:
                self._refuse(partition, error)

    def loaded(self, partition: int) -> None:
        """Start serving the partition, now that all its stored records have been replayed."""
        if partition not in self._unsupported:
            try:
                self._shards[partition].start()
            except UnsupportedFeatureError as error:
                self._refuse(partition, error)
            else:
                self._loading.remove(partition)

    def resigned(self, partition: int) -> None:
        """Drop the state machine of a partition that this broker no longer leads."""
        shard = self._shards.pop(partition)
        self._loading.discard(partition)
        self._unsupported.pop(partition, None)
        error = NotLeaderError(f"this broker no longer hosts {self.topic}-{partition}")
        shard.store.close(error)
        shard.stop(error)

    def resign_all(self) -> None:
        for partition in list(self._shards):
            self.resigned(partition)

    def _refuse(self, partition: int, error: UnsupportedFeatureError) -> None:
        _logger.error("cannot serve %s-%d: %s", self.topic, partition, error)
        self._unsupported[partition] = error
