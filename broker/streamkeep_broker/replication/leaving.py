"""Controlled shutdown: moves partition leadership to other brokers before this broker stops.

If a partition would fall below min ISR without this broker, the shutdown first waits for another replica to
catch up. It does so for a while even if it is not configured to, when that replica is out of sync only
because its broker is set aside.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_common.image import ClusterImage, PartitionImage
from streamkeep_common.tasks import AutoResetEvent

# Moving leadership normally takes milliseconds. It times out only if no coordinator answers, in which case
# waiting longer would not help.
LEAVE_TIMEOUT_S = 0.5
"""How long a stopping broker waits for other brokers to take over the partitions that it leads."""

MOVED_TIMEOUT_S = 0.1
"""How long a stopping broker waits for its partitions' new leaders to appear in its metadata.

That normally takes milliseconds. A partition without a new leader by then was not moved, because the brokers
that could lead it are stopping too.
"""

PER_PARTITION_S = 0.0005
"""What each hosted partition adds to both of these times."""

CHECK_INTERVAL_S = 0.2
"""The interval between checks that the coordinator session is still open."""

STAND_IN_S = 8.0
"""The least time that a stopping broker gives one that is set aside to rejoin the ISRs that will need it."""

ANNOUNCE_S = 2.0
"""How long a stopping broker waits for its metadata to say that those that are set aside stand in for it."""

_logger = logging.getLogger(__name__)


class Coordinator(Protocol):
    """The active coordinator, which a stopping broker asks to move its partition leadership elsewhere."""

    @property
    def is_open(self) -> bool:
        """Whether the broker has a session with the coordinator. Without one, no replica can join an ISR."""
        ...

    def report(self) -> None:
        """Send a heartbeat now."""
        ...

    async def request_shutdown(self) -> None:
        """Ask for a controlled shutdown, and wait until other brokers lead every partition that they can."""
        ...


class Leaving:
    """Performs a controlled shutdown, first waiting up to `catch_up_s` for other replicas to catch up.

    `image` returns the latest cluster metadata, and the event `image_moves` is set whenever it changes.
    """

    def __init__(
        self,
        partitions: Partitions,
        coordinator: Coordinator,
        *,
        broker_id: int,
        image: Callable[[], ClusterImage],
        image_moves: AutoResetEvent,
        catch_up_s: float,
    ) -> None:
        self._partitions = partitions
        self._coordinator = coordinator
        self._broker_id = broker_id
        self._image = image
        self._image_moves = image_moves
        self._catch_up_s = catch_up_s
        self.has_begun = False
        self.extra_wait_s = 0.0
        """By how much the wait for a broker that is set aside may exceed `catch_up_s`."""

    @property
    def needed_in_sync(self) -> int:
        """The number of partitions that would fall below min ISR if this broker stopped now.

        A partition counts only if it has an out-of-sync replica on a live broker, which could still catch up.
        """
        return sum(self._is_needed(partition, image) for partition, image in self._partitions.images())

    @property
    def leaders_to_move(self) -> int:
        """The number of partitions that this broker leads and that another in-sync replica could lead."""
        images = self._partitions.images()
        return sum(partition.leads and self._is_any_live(set(image.isr)) for partition, image in images)

    async def leave(self) -> None:
        """Move partition leadership to other brokers while this broker keeps serving requests.

        Clients are redirected as the new leaders appear in the metadata. The caller then ends the coordinator
        session, which fences the broker immediately.
        """
        self.has_begun = True
        await self._ask_for_stand_ins()
        await self._let_others_catch_up()
        extra_s = len(self._partitions) * PER_PARTITION_S if self._coordinator.is_open else 0
        try:
            async with asyncio.timeout(LEAVE_TIMEOUT_S + extra_s):
                await self._coordinator.request_shutdown()
            async with asyncio.timeout(MOVED_TIMEOUT_S + extra_s):
                while self.leaders_to_move:
                    await self._image_moves.wait()
        except TimeoutError:
            _logger.info("stopping before leadership of %d partitions was transferred", self.leaders_to_move)

    async def _ask_for_stand_ins(self) -> None:
        """Wait until the marks of the brokers that are set aside name this one.

        Older metadata may lack a stand-in that has just started, or show it in an ISR that it has just left.
        """
        if not any(each.set_aside for each in self._image().brokers.values()):
            return
        self.extra_wait_s = ANNOUNCE_S + max(0.0, STAND_IN_S - self._catch_up_s)
        self._coordinator.report()
        with suppress(TimeoutError):
            async with asyncio.timeout(ANNOUNCE_S):
                while not self._is_announced() and self._coordinator.is_open:
                    await self._image_moves.wait(CHECK_INTERVAL_S)

    def _is_announced(self) -> bool:
        marks = (each.set_aside for key, each in self._image().brokers.items() if key != self._broker_id)
        return all(each is None or self._broker_id in each.stands_in_for for each in marks)

    async def _let_others_catch_up(self) -> None:
        wait_s = max(self._catch_up_s, STAND_IN_S) if self._awaits_stand_in() else self._catch_up_s
        try:
            async with asyncio.timeout(wait_s):
                while self.needed_in_sync and self._coordinator.is_open:
                    await self._image_moves.wait(CHECK_INTERVAL_S)
        except TimeoutError:
            if count := self.needed_in_sync:
                _logger.warning(
                    "stopping although %d partitions will reject writes without this broker", count
                )

    def _awaits_stand_in(self) -> bool:
        aside = {key for key, each in self._image().brokers.items() if each.set_aside and not each.fenced}
        return bool(aside) and any(
            self._is_needed(partition, image) and not aside.isdisjoint(set(image.replicas) - set(image.isr))
            for partition, image in self._partitions.images()
        )

    def _is_needed(self, partition: Partition, image: PartitionImage) -> bool:
        required = image.required_isr(partition.log.settings.min_insync_replicas)
        is_needed_for_min_isr = self._broker_id in image.isr and len(image.isr) == required
        return is_needed_for_min_isr and self._is_any_live(set(image.replicas) - set(image.isr))

    def _is_any_live(self, broker_ids: set[int]) -> bool:
        """Return whether any of these brokers, other than this one, is live."""
        return any(self._image().is_live(each) for each in broker_ids - {self._broker_id})
