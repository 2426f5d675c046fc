"""Carries out a rebalance: polls the cluster, starts the moves that are due, and elects their leaders."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from itertools import groupby
from typing import TYPE_CHECKING

from streamctl.commands.rebalance.schedule import Key, MoveTakenOverError, Schedule
from streamctl.errors import CommandError, ExitCode, exit_code_for
from streamctl.reports.moves import disk_trouble, moves_in_progress
from streamctl.text import counted
from streamkeep import StreamkeepError
from streamkeep_common.errors import (
    InvalidReplicaAssignmentError,
    NoQuorumError,
    UnknownTopicError,
    from_proto,
)

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.commands.rebalance.planner import Move
    from streamkeep_proto.v1.coordinator_pb2 import PartitionInfo

POLL_S = 0.1
LONGEST_PAUSE_S = 5.0
PAUSE_RATIO = 3
"""The pause after a poll is this many times as long as the poll took, which spares a large cluster."""

MEASURE_S = 2.0
"""How often the brokers are asked how much is left to copy, while no move ends."""


class Run:
    """One run of a schedule. Without `limits_copies`, the brokers get no rate limit for each copy."""

    def __init__(self, cluster: Cluster, schedule: Schedule, *, limits_copies: bool) -> None:
        self._cluster = cluster
        self._schedule = schedule
        self._limits_copies = limits_copies
        self._partitions: dict[Key, PartitionInfo] = {}
        self._now_s = asyncio.get_running_loop().time
        self._progress_s = self._measured_s = self._now_s()
        self._least_left_bytes = float("inf")

    async def until_done(self, advance: Callable[[int], None], *, stall_timeout_s: float) -> None:
        """Raises CommandError if nothing moves for `stall_timeout_s`, or if someone else changes a move."""
        while left := self._schedule.left:
            began_s, failure = self._now_s(), None
            try:
                await self._poll()
            except MoveTakenOverError as error:
                raise CommandError(f"the rebalance has stopped, because {error}") from None
            except StreamkeepError as error:
                if not error.retriable:
                    raise
                failure = str(error)
            advance(left - self._schedule.left)
            if self._schedule.left < left or (self._schedule.is_paced and not failure):
                self._progress_s = self._measured_s = self._now_s()
                self._least_left_bytes = float("inf")
            elif self._now_s() - self._progress_s > stall_timeout_s:
                raise CommandError(
                    f"nothing was moved for {stall_timeout_s:.0f} s, with {counted(left, 'move')} left: "
                    f"{failure or await self._why_stalled()}",
                    ExitCode.UNAVAILABLE,
                )
            await asyncio.sleep(min(max(POLL_S, PAUSE_RATIO * (self._now_s() - began_s)), LONGEST_PAUSE_S))

    async def _why_stalled(self) -> str:
        disks = await disk_trouble(self._cluster, self._schedule.awaited_brokers(self._partitions))
        return self._schedule.why_stalled(self._partitions) + disks

    async def _poll(self) -> None:
        admin, schedule = self._cluster.admin, self._schedule
        described, topics = await asyncio.gather(
            admin.describe_cluster(), admin.describe_topics(schedule.topics)
        )
        if described.stale:
            raise NoQuorumError("the coordinators have no quorum")
        for topic in topics:
            if topic.HasField("error") and not isinstance(
                error := from_proto(topic.error), UnknownTopicError
            ):
                raise error
        self._partitions = {
            (topic.name, each.partition): each for topic in topics for each in topic.partitions
        }
        ended = schedule.finish(self._partitions)
        live = {each.broker_id for each in described.brokers if not each.fenced}
        await self._start(schedule.choose(self._partitions, live, self._now_s()))
        # An election that fails is repeated by the coordinator's own balancing of leaders.
        if unled := [
            key for key in ended if self._partitions[key].leader != self._partitions[key].replicas[0]
        ]:
            await admin.elect_leaders(unled)
        if schedule.moving and self._now_s() - self._measured_s >= MEASURE_S:
            await self._measure()

    async def _start(self, moves: Sequence[Move]) -> None:
        rate_of = self._schedule.rate_of
        unstarted = {each.key: each for each in moves}
        try:
            for rate_bytes, alike in groupby(sorted(moves, key=rate_of), key=rate_of):
                targets = {each.key: each.target for each in alike}
                outcomes = await self._cluster.admin.reassign_partitions(
                    targets, rate_bytes=rate_bytes if self._limits_copies else 0
                )
                errors = {
                    (e.topic, e.partition): from_proto(e.error) for e in outcomes if e.HasField("error")
                }
                for key in targets:
                    move = unstarted.pop(key)
                    if key in errors:
                        self._refused(move, errors[key])
        finally:
            for move in unstarted.values():
                self._schedule.put_back(move, "the coordinator did not respond")

    def _refused(self, move: Move, error: StreamkeepError) -> None:
        """Try again later, if the reason may be a broker that has just failed or a topic that was deleted."""
        if not (error.retriable or isinstance(error, InvalidReplicaAssignmentError | UnknownTopicError)):
            raise CommandError(
                f"{move.key[0]}:{move.key[1]} cannot be moved: {error}", exit_code_for([error])
            )
        self._schedule.put_back(move, error.message)

    async def _measure(self) -> None:
        """Count it as progress if less is left to copy than ever. Keeping up with writes is not enough."""
        moves = await moves_in_progress(self._cluster, sorted({topic for topic, _ in self._schedule.moving}))
        left_bytes = sum(each.total_bytes - each.copied_bytes for each in moves)
        self._measured_s = self._now_s()
        if left_bytes < self._least_left_bytes:
            self._least_left_bytes, self._progress_s = left_bytes, self._now_s()
