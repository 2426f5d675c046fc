"""Provides the cluster metadata for a read request, at the consistency level that the request needs.

A coordinator serves reads from the metadata that it has applied. After a `read_barrier`, that metadata
includes everything that was committed before the request arrived, even on a standby coordinator. Clients that
are looking up leaders and addresses cannot wait for a lost quorum, so they get the last known metadata,
marked as stale.
"""

from __future__ import annotations

from streamkeep_common.errors import NoQuorumError, StreamkeepError
from streamkeep_common.image import ClusterImage
from streamkeep_common.minimum_level import is_outdated
from streamkeep_common.seams import RpcError, Status
from streamkeep_coordinator.consensus import Consensus
from streamkeep_coordinator.controller import Controller, awaiting_upgrade

LINEARIZABLE_S = 2.0
FRESH_S = 0.5


class Reads:
    """Provides the metadata for read requests. Concurrent reads are confirmed by the same Raft heartbeats."""

    def __init__(self, controller: Controller, consensus: Consensus) -> None:
        self._controller = controller
        self._consensus = consensus

    async def linearizable(self) -> ClusterImage:
        """Return the cluster metadata, including everything that was committed before the call.

        Raises NoQuorumError if a majority does not confirm the read within 2 s. Raises NotInitializedError or
        RemovedError if this coordinator is not in a quorum.
        """
        if (error := self._controller.exclusion()) is not None:
            raise error
        await self._consensus.read_barrier(LINEARIZABLE_S)
        return self._image()

    async def linearizable_or_stale(self) -> tuple[ClusterImage, bool]:
        """Return the cluster metadata and whether it may be stale.

        The read is linearizable if there is a quorum. Otherwise the last known metadata is returned as stale.
        """
        try:
            return await self.linearizable(), False
        except NoQuorumError:
            if not self._controller.image.cluster_id:
                raise
            return self._image(), True

    async def fresh_or_stale(self) -> tuple[ClusterImage, bool]:
        """Return the cluster metadata and whether it may be stale, waiting at most 500 ms for a quorum.

        It counts as stale if no active coordinator is known, or if a majority does not confirm it in time.
        Raises RpcError(UNAVAILABLE) if this coordinator has no cluster, has only just joined, has been
        removed or is stopping. The client then tries another coordinator.
        """
        try:
            if (error := self._controller.exclusion()) is not None:
                raise error
            is_confirmed = await self._is_confirmed()
            image = self._image()
        except StreamkeepError as error:
            raise RpcError(Status.UNAVAILABLE, str(error)) from error
        if not image.cluster_id:
            raise RpcError(Status.UNAVAILABLE, "this coordinator has just joined and has no metadata yet")
        return image, not is_confirmed

    def _image(self) -> ClusterImage:
        """Return the metadata, or raise UnavailableError while it is still that of an older release."""
        image = self._controller.image
        if is_outdated(image.feature_level):
            raise awaiting_upgrade(image)
        return image

    async def _is_confirmed(self) -> bool:
        if not self._consensus.active_id:
            return False
        try:
            await self._consensus.read_barrier(FRESH_S)
        except NoQuorumError:
            return False
        return True
