"""Assembles a broker's replication components: partitions, followers, ISR proposals and replica reports."""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable
from typing import Protocol

from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.replication.coordinator_calls import ActiveCoordinator
from streamkeep_broker.replication.following import replica as following
from streamkeep_broker.replication.following.following_replicas import FollowingReplicas
from streamkeep_broker.replication.following.link import Hello
from streamkeep_broker.replication.isr_proposer import IsrProposer
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_broker.replication.reports import ReplicaReports
from streamkeep_common.seams import Clock, Network
from streamkeep_common.settings import BrokerSettings

_logger = logging.getLogger(__name__)


class Observer(following.Observer, Protocol):
    """Receives replication events and records them as metrics."""

    def isr_updates_failed(self, count: int) -> None:
        """Count proposed ISR changes that the coordinator rejected or did not answer."""
        ...


class Replicas:
    """Creates, starts and stops the replication components of one broker.

    `hello` builds the message with which a follower opens its stream to a leader. `on_reported` is called
    when the coordinator has answered a report on damaged replicas or log end offsets.
    """

    def __init__(
        self,
        settings: BrokerSettings,
        *,
        logs: LogManager,
        coordinator: ActiveCoordinator,
        network: Network,
        clock: Clock,
        rng: random.Random,
        hello: Hello,
        observer: Observer,
        on_appended: Callable[[int], None],
        on_reported: Callable[[], None],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._on_failure = on_failure
        self.reports = ReplicaReports(
            broker_id=settings.id,
            coordinator=coordinator,
            clock=clock,
            rng=rng,
            on_accepted=self._report_accepted,
            on_reported=on_reported,
        )
        self.following = FollowingReplicas(
            logs=logs,
            network=network,
            clock=clock,
            rng=rng,
            hello=hello,
            observer=observer,
            on_appended=on_appended,
            on_damaged=self.reports.damaged,
            on_failure=on_failure,
        )
        self._assemble_partitions(
            settings, logs=logs, coordinator=coordinator, clock=clock, rng=rng, observer=observer
        )

    def _assemble_partitions(
        self,
        settings: BrokerSettings,
        *,
        logs: LogManager,
        coordinator: ActiveCoordinator,
        clock: Clock,
        rng: random.Random,
        observer: Observer,
    ) -> None:
        """Create the hosted partitions, and the proposer that sends their ISR changes."""
        self.partitions = Partitions(
            logs=logs,
            clock=clock,
            broker_id=settings.id,
            replica_lag_ms=settings.replica_lag_ms,
            following=self.following,
            reports=self.reports,
            on_isr_due=self._isr_due,
            on_failure=self._on_failure,
        )
        self.proposer = IsrProposer(
            broker_id=settings.id,
            coordinator=coordinator,
            clock=clock,
            rng=rng,
            on_failed=observer.isr_updates_failed,
        )
        self.partitions.on_leadership.append(self.proposer.watch)

    def start(self) -> None:
        """Start sending ISR changes and reports on damaged replicas to the coordinator."""
        self.proposer.start(self._on_failure)
        self.reports.start(self._on_failure)

    async def stop(self, timeout_s: float) -> None:
        """Stop replicating from leaders, and stop sending ISR changes and reports to the coordinator.

        Followers get `timeout_s` to stop. Log recovery at the next start handles any unfinished work.
        """
        await self.proposer.stop()
        await self.reports.stop()
        await self.partitions.stop()
        try:
            async with asyncio.timeout(timeout_s):
                await self.following.stop()
        except TimeoutError:
            _logger.warning("some followers did not stop within %s s", timeout_s)

    def session_opened(self) -> None:
        """Resend ISR changes and replica reports, because the broker has opened a new coordinator session."""
        self.proposer.session_opened()
        self.reports.session_opened()

    def _report_accepted(self, partition: Partition) -> None:
        self.partitions.reconsider(partition.log.key)

    def _isr_due(self, partition: Partition) -> None:
        self.proposer.due(partition)
