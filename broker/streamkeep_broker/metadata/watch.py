"""Maintains the broker's copy of the cluster metadata (its image) by following the committed metadata log.

After a reconnect, the broker asks for the entries after the last one that it applied. A coordinator that no
longer has those entries sends a snapshot. The metadata never moves backwards: an older snapshot is rejected,
unless an operator has replaced a lost quorum by force. An entry that cannot be applied is a fatal error.
Large updates yield to the event loop between chunks.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable

from streamkeep_broker.metadata.coordinators import RECONNECT
from streamkeep_common.errors import (
    ClusterMismatchError,
    MetadataRolledBackError,
    StreamkeepError,
    UnsupportedFeatureError,
    raise_if_error,
)
from streamkeep_common.image import (
    ClusterImage,
    ImageDelta,
    SnapshotBuilder,
    difference,
)
from streamkeep_common.image.history import apply_entry, position_of
from streamkeep_common.methods import WATCH
from streamkeep_common.reconnecting import Reconnecting, receive_within
from streamkeep_common.seams import Clock, Network, RpcError, Status
from streamkeep_common.tasks import cancel_and_wait, run_watched
from streamkeep_proto.v1.coordinator_pb2 import WatchRequest, WatchResponse
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry, MetadataSnapshot

SILENCE_S = 1.5

PIECE_RECORDS = 250
"""The number of metadata records to apply (about 2 ms of work) before yielding to the event loop."""

OnDelta = Callable[[ImageDelta], None]

_logger = logging.getLogger(__name__)


class MetadataWatch:
    """Follows the coordinators' metadata log and keeps the resulting cluster metadata in `image`.

    Each change replaces `image` with a new immutable object. The difference is then passed to `on_entry` or
    `on_snapshot`, depending on whether a log entry or a snapshot caused it.
    """

    def __init__(
        self,
        *,
        network: Network,
        clock: Clock,
        rng: random.Random,
        on_entry: OnDelta,
        on_snapshot: OnDelta,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self.image = ClusterImage()
        self._network = network
        self._clock = clock
        self._rng = rng
        self._on_entry = on_entry
        self._on_snapshot = on_snapshot
        self._on_failure = on_failure
        self._address = ""
        self._cluster_id = ""
        self._snapshot: SnapshotBuilder | None = None
        self._task: asyncio.Task[None] | None = None

    async def follow(self, address: str, cluster_id: str) -> None:
        """Start replicating the cluster metadata from the active coordinator, which is at `address`."""
        # Always switch to the active coordinator, because a standby might lack the latest entries.
        if self._task is not None and address == self._address:
            return
        await self.stop()
        self._address = address
        self._cluster_id = cluster_id
        self._task = run_watched(self._follow(address), self._on_failure)

    async def stop(self) -> None:
        """Stop following the metadata log. `image` keeps the metadata received so far."""
        await cancel_and_wait(self._task)

    async def _follow(self, address: str) -> None:
        name = f"the metadata watch at {address}"
        reconnecting = Reconnecting(name, RECONNECT, clock=self._clock, rng=self._rng, logger=_logger)
        while True:
            index = self.image.index
            end: object = "the coordinator ended it"
            try:
                await self._watch(address)
            except (ClusterMismatchError, MetadataRolledBackError, UnsupportedFeatureError):
                raise
            except (RpcError, StreamkeepError) as error:
                end = error
            if self.image.index != index:
                reconnecting.proven()
            reconnecting.ended(end)
            await reconnecting.wait()

    async def _watch(self, address: str) -> None:
        """Open one metadata stream to the coordinator at `address`, and apply its updates until it ends."""
        self._snapshot = None
        channel = self._network.dial(address)
        try:
            stream = channel.open(WATCH)
            await stream.send(
                WatchRequest(
                    after_index=self.image.index,
                    cluster_id=self._cluster_id,
                    cluster_epoch=self.image.cluster_epoch,
                    seen=position_of(self.image),
                )
            )
            await stream.half_close()
            while (response := await receive_within(stream, SILENCE_S, "the coordinator")) is not None:
                raise_if_error(response.error)
                await self._take(response)
        finally:
            await channel.close()

    async def _take(self, response: WatchResponse) -> None:
        if response.HasField("snapshot"):
            await self._add(response.snapshot)
            if response.snapshot_complete:
                self._replace(response.snapshot.index)
        applied = 0
        for entry in response.entries:
            if applied >= PIECE_RECORDS:
                await asyncio.sleep(0)
                applied = 0
            self._apply(entry)
            applied += len(entry.records)

    def _apply(self, entry: MetadataEntry) -> None:
        if entry.index <= self.image.index:
            return
        if entry.index != self.image.index + 1:
            raise RpcError(
                Status.INTERNAL,
                f"metadata entry {entry.index} does not follow entry {self.image.index}; reconnecting",
            )
        self.image, delta = apply_entry(self.image, entry)
        self._on_entry(delta)

    async def _add(self, snapshot: MetadataSnapshot) -> None:
        if self._snapshot is None:
            self._snapshot = SnapshotBuilder(similar=self.image)
        self._snapshot.add_terms(snapshot)
        for at in range(0, len(snapshot.records), PIECE_RECORDS):
            self._snapshot.add(snapshot.records[at : at + PIECE_RECORDS])
            await asyncio.sleep(0)

    def _replace(self, index: int) -> None:
        assert self._snapshot is not None, "a snapshot's end arrived before its start"
        before, after = self.image, self._snapshot.finish(index)
        self._snapshot = None
        if after.cluster_id != self._cluster_id:
            raise ClusterMismatchError(
                f"this broker belongs to cluster {self._cluster_id}, "
                f"but the coordinator belongs to cluster {after.cluster_id}"
            )
        if (after.cluster_epoch, after.index) < (before.cluster_epoch, before.index):
            raise RpcError(
                Status.INTERNAL,
                f"the coordinator sent a metadata snapshot at index {after.index}, which is older than this "
                f"broker's metadata at index {before.index}",
            )
        _logger.info("loaded a metadata snapshot at index %d with %d topics", after.index, len(after.topics))
        self.image = after
        self._on_snapshot(difference(before, after))
