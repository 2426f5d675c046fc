"""Sends this broker's proposed ISR changes to the active coordinator (Kafka's AlterPartition).

Each partition's leader decides what to propose and how to handle the outcome. All partitions share one call,
and only one call is in flight. Lagging replicas are detected every CHECK_INTERVAL_S; replicas that may join
the ISR are proposed immediately. An idle partition is not checked until something happens to it.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from streamkeep_broker.replication.coordinator_calls import (
    CALL_TIMEOUT_S,
    MAX_PARTITIONS_PER_CALL,
    ActiveCoordinator,
    CallLoop,
    check_answers,
)
from streamkeep_broker.replication.leading.leadership import Leadership
from streamkeep_broker.replication.partition import Partition
from streamkeep_common.errors import (
    NotActiveError,
    NotInitializedError,
    StaleBrokerEpochError,
    StreamkeepError,
    from_proto,
    raise_if_error,
)
from streamkeep_common.methods import ALTER_PARTITIONS
from streamkeep_common.seams import Clock
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.coordinator_pb2 import (
    AlteredPartition,
    AlterPartition,
    AlterPartitionsRequest,
)

CHECK_INTERVAL_S = 0.5
"""The interval between checks for lagging replicas, and between retries of a rejected ISR change."""

PARTITIONS_PER_TURN = 200
"""The number of partitions checked before yielding to the event loop."""

_NOTHING_HAPPENED = (NotActiveError, NotInitializedError, StaleBrokerEpochError)
"""Errors which guarantee that no proposal in the call was applied."""

_logger = logging.getLogger(__name__)


class Proposal(NamedTuple):
    """An ISR change that this broker has proposed to the coordinator as the leader of one partition."""

    partition: Partition
    leadership: Leadership
    message: AlterPartition

    @property
    def is_current(self) -> bool:
        """Whether this broker still leads the partition in the epoch in which it proposed the ISR change.

        If not, the coordinator's answer is ignored.
        """
        return self.partition.leadership is self.leadership


class IsrProposer:
    """Sends the ISR changes of all partitions that this broker leads to the active coordinator.

    `on_failed` is called with the number of changes that were rejected or got no answer.
    """

    def __init__(
        self,
        *,
        broker_id: int,
        coordinator: ActiveCoordinator,
        clock: Clock,
        rng: random.Random,
        on_failed: Callable[[int], None],
    ) -> None:
        self._watched: dict[Partition, None] = {}
        self._broker_id = broker_id
        self._coordinator = coordinator
        self._clock = clock
        self._on_failed = on_failed
        self._due: dict[Partition, None] = {}
        self._refused_at: dict[Partition, int] = {}
        self._next_check_at = 0.0
        self._loop = CallLoop(clock, rng)

    def start(self, on_failure: Callable[[Exception], None]) -> None:
        """Start the background task that sends ISR changes to the coordinator."""
        self._loop.start(self._run(), on_failure)

    async def stop(self) -> None:
        """Stop sending proposals. The outcome of a call in flight remains unknown."""
        await self._loop.stop()

    def watch(self, partition: Partition) -> None:
        """Check the partition periodically, until it is idle. Call this when its leadership changes."""
        self._watched[partition] = None

    def due(self, partition: Partition) -> None:
        """Schedule an ISR change proposal for the partition, unless its last proposal was just rejected."""
        if self._refused_at.get(partition) != partition.partition_epoch:
            self._due[partition] = None
            self._loop.wake()

    def session_opened(self) -> None:
        """Resend the unanswered ISR changes, because the broker has opened a new coordinator session."""
        self._loop.wake()

    async def _run(self) -> None:
        while True:
            await self._loop.wait(max(0.0, self._next_check_at - self._clock.monotonic()))
            if self._clock.monotonic() >= self._next_check_at:
                await self._check()
            if self._due and self._coordinator.is_open:
                await self._propose()
                self._loop.wake()

    async def _check(self) -> None:
        self._next_check_at = self._clock.monotonic() + CHECK_INTERVAL_S
        self._refused_at.clear()
        for number, partition in enumerate(list(self._watched), start=1):
            leadership = partition.leadership
            if leadership is not None and leadership.wanted_isr(self._clock.monotonic()) is not None:
                self._due[partition] = None
            elif leadership is None or leadership.rest(partial(self.watch, partition)):
                del self._watched[partition]
            if number % PARTITIONS_PER_TURN == 0:
                await asyncio.sleep(0)

    async def _propose(self) -> None:
        """Send one request with pending ISR changes to the coordinator, and back off if the request fails."""
        proposals = self._take()
        if not proposals:
            return
        try:
            outcomes = await self._call(proposals)
        except StreamkeepError as error:
            _logger.info(
                "could not send %d ISR changes to the coordinator, will retry: %s", len(proposals), error
            )
            self._on_failed(len(proposals))
            self._settle_failed(proposals, error)
            await self._loop.pause()
            return
        self._loop.succeeded()
        for proposal, outcome in zip(proposals, outcomes, strict=True):
            self._settle(proposal, outcome)
        _log_rejections(proposals, outcomes)

    def _take(self) -> list[Proposal]:
        taken: list[Proposal] = []
        while self._due and len(taken) < MAX_PARTITIONS_PER_CALL:
            partition = next(iter(self._due))
            del self._due[partition]
            leadership = partition.leadership
            members = None if leadership is None else leadership.wanted_isr(self._clock.monotonic())
            if leadership is None or members is None:
                continue
            leadership.isr_proposed(members)
            message = AlterPartition(
                topic_id=partition.log.topic_id,
                partition=partition.log.partition,
                leader_epoch=leadership.leader_epoch,
                partition_epoch=partition.partition_epoch,
                isr=members,
            )
            taken.append(Proposal(partition, leadership, message))
        return taken

    async def _call(self, proposals: Sequence[Proposal]) -> Sequence[AlteredPartition]:
        request = AlterPartitionsRequest(
            broker_id=self._broker_id,
            broker_epoch=self._coordinator.broker_epoch,
            partitions=[proposal.message for proposal in proposals],
        )
        response = await self._coordinator.call(ALTER_PARTITIONS, request, timeout_s=CALL_TIMEOUT_S)
        raise_if_error(response.error)
        check_answers(request.partitions, response.outcomes)
        return response.outcomes

    def _settle_failed(self, proposals: Sequence[Proposal], error: StreamkeepError) -> None:
        for proposal in proposals:
            if not proposal.is_current:
                continue
            if isinstance(error, _NOTHING_HAPPENED):
                proposal.leadership.isr_refused()
            else:
                proposal.leadership.isr_unknown()
            self._due[proposal.partition] = None

    def _settle(self, proposal: Proposal, outcome: AlteredPartition) -> None:
        """Handle the coordinator's answer to one ISR proposal.

        An accepted proposal takes effect when it appears in this broker's metadata. A rejected one is
        reconsidered at the next periodic check, or once the partition's metadata has changed.
        """
        if outcome.error.code == errors_pb2.NONE:
            return
        partition = proposal.partition
        self._on_failed(1)
        if proposal.is_current:
            self._refused_at[partition] = partition.partition_epoch
            self._due.pop(partition, None)
            proposal.leadership.isr_refused()


def _log_rejections(proposals: Sequence[Proposal], outcomes: Sequence[AlteredPartition]) -> None:
    """Log one line for a call, because one stopping broker causes a rejection in each partition."""
    if rejected := [at for at, each in enumerate(outcomes) if each.error.code != errors_pb2.NONE]:
        _logger.info(
            "the coordinator rejected the ISR change for %s%s: %s",
            proposals[rejected[0]].partition.name,
            f" and {len(rejected) - 1} more" if len(rejected) > 1 else "",
            from_proto(outcomes[rejected[0]].error),
        )
