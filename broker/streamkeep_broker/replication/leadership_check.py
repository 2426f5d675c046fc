"""Confirms that this broker still leads a partition before it answers a read such as an end offset query.

A leader that is paused or cut off from the network can be replaced without noticing. It can no longer
acknowledge writes, but it could answer reads from stale state. To rule that out, it obtains one of two proofs
after the read arrives.

- Every replica that could have become leader confirms that it still follows this broker (`Leadership.probe`).
  This needs no coordinator.
- The coordinators report their latest metadata index, and the metadata at that index has the same leader
  epoch. This needs no follower, so it works while replicas are down.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping

from streamkeep_broker.replication.coordinator_calls import ActiveCoordinator
from streamkeep_broker.replication.partition import Partition
from streamkeep_common.errors import NotLeaderError, StreamkeepError
from streamkeep_common.image import ClusterImage
from streamkeep_common.methods import GET_METADATA
from streamkeep_common.seams import Clock
from streamkeep_proto.v1.coordinator_pb2 import GetMetadataRequest

PROBE_WAIT_S = 0.1
"""How long a leader waits for its followers to confirm its leadership before it also asks the coordinators.
"""
CONFIRM_TIMEOUT_S = 1.5
"""The timeout for confirming leadership.

It is shorter than a client's deadline, so that the client gets the reason.
"""
_IMAGE_POLL_S = 0.005

_logger = logging.getLogger(__name__)


class LeadershipCheck:
    """Confirms with followers or coordinators that this broker still leads its partitions.

    `image` returns the broker's latest cluster metadata, and `is_adrift` whether the broker is cut off.
    """

    def __init__(
        self,
        coordinator: ActiveCoordinator,
        image: Callable[[], ClusterImage],
        clock: Clock,
        *,
        is_adrift: Callable[[], bool] = lambda: False,
    ) -> None:
        self._is_adrift = is_adrift
        self._coordinator = coordinator
        self._image = image
        self._clock = clock
        self._asking = asyncio.Lock()
        self._rounds_begun = 0
        self._last_successful_round = 0

    def may_be_replaced(self, partition: Partition) -> bool:
        """Return whether this broker is cut off, and another replica may lead the partition."""
        return self._is_adrift() and (partition.leadership is None or partition.leadership.may_be_replaced)

    def check_not_replaced(self, partition: Partition) -> None:
        """Raise NotLeaderError if this broker is cut off, and another replica may lead the partition."""
        if self.may_be_replaced(partition):
            raise NotLeaderError(f"this broker is cut off, and {partition.name} may have another leader")

    async def confirm(self, partition: Partition, leader_epoch: int) -> None:
        """Confirm that this broker still led the partition in `leader_epoch` when this call began.

        Raises NotLeaderError if that cannot be confirmed.
        """
        if errors := await self.confirm_all({partition: leader_epoch}):
            raise errors[partition]

    async def confirm_all(self, epochs: Mapping[Partition, int]) -> dict[Partition, NotLeaderError]:
        """Confirm that this broker still leads each partition in the given leader epoch.

        Returns an error for each partition whose leadership could not be confirmed.
        """
        deadline_s = self._clock.monotonic() + CONFIRM_TIMEOUT_S
        probes = {each: probe for each, epoch in epochs.items() if (probe := _probe(each, epoch)) is not None}

        def unconfirmed() -> list[Partition]:
            return [each for each in epochs if each not in probes or not probes[each].done()]

        try:
            await _wait(probes.values(), PROBE_WAIT_S)
            if unconfirmed() and await self._catch_up_with_quorum(deadline_s):
                return {each: _error(each) for each in unconfirmed() if not self._leads(each, epochs[each])}
            await _wait(probes.values(), deadline_s - self._clock.monotonic())
            return {each: _error(each) for each in unconfirmed()}
        finally:
            for probe in probes.values():
                probe.cancel()

    async def update_metadata(self) -> bool:
        """Wait until this broker has applied all metadata that was committed before this call.

        Returns False if the coordinators do not confirm that within CONFIRM_TIMEOUT_S.
        """
        return await self._catch_up_with_quorum(self._clock.monotonic() + CONFIRM_TIMEOUT_S)

    def _leads(self, partition: Partition, leader_epoch: int) -> bool:
        current = self._image().partition(*partition.log.key)
        return partition.leads and current is not None and current.leader_epoch == leader_epoch

    async def _catch_up_with_quorum(self, deadline_s: float) -> bool:
        """Wait until this broker has applied all metadata that was committed before this call.

        Returns False if that cannot be confirmed by the deadline. Concurrent callers share one request to the
        coordinator, provided that the request was sent after they called.
        """
        needed_round = self._rounds_begun + 1
        try:
            async with asyncio.timeout(deadline_s - self._clock.monotonic()), self._asking:
                if self._rounds_begun < needed_round:
                    self._rounds_begun += 1
                    if await self._ask_quorum():
                        self._last_successful_round = self._rounds_begun
        except (StreamkeepError, TimeoutError) as error:
            _logger.debug("the quorum did not confirm leadership: %r", error)
        return self._last_successful_round >= needed_round

    async def _ask_quorum(self) -> bool:
        response = await self._coordinator.call(
            GET_METADATA, GetMetadataRequest(), timeout_s=CONFIRM_TIMEOUT_S
        )
        if response.stale:
            return False
        needed = response.cluster_epoch, response.metadata_index
        while (self._image().cluster_epoch or 1, self._image().index) < needed:
            await self._clock.sleep(_IMAGE_POLL_S)
        return True


def _probe(partition: Partition, leader_epoch: int) -> asyncio.Future[None] | None:
    leadership = partition.leadership
    return leadership.probe() if leadership is not None and leadership.leader_epoch == leader_epoch else None


async def _wait(probes: Iterable[asyncio.Future[None]], timeout_s: float) -> None:
    pending = [each for each in probes if not each.done()]
    if pending and timeout_s > 0:
        await asyncio.wait(pending, timeout=timeout_s)


def _error(partition: Partition) -> NotLeaderError:
    return NotLeaderError(
        f"neither the in-sync replicas nor a quorum of coordinators confirm that this broker still leads "
        f"{partition.name}",
        advice="Try again, and start the brokers or coordinators that are down.",
    )
