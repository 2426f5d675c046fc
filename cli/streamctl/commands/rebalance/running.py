"""Carries out a plan: polls the cluster, starts the moves that are due, and elects their leaders."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from streamctl.commands.partition.planned import PlannedMove
from streamctl.commands.rebalance.schedule import Schedule
from streamctl.errors import CommandError, ExitCode, exit_code_for
from streamctl.reports.balance import target_replicas
from streamctl.reports.catch_up import MEASURE_S, Awaited, CatchUp
from streamctl.reports.moves import disk_trouble
from streamctl.text import counted
from streamctl.ui.progress import show_progress
from streamkeep import StreamkeepError
from streamkeep_common.errors import (
    InvalidReplicaAssignmentError,
    NoQuorumError,
    UnknownTopicError,
    from_proto,
)
from streamkeep_common.progress import OnProgress, ProgressDeadline

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.commands.partition.pace import Pace
    from streamctl.commands.rebalance.planner import Move
    from streamctl.commands.rebalance.proposal import Proposal
    from streamkeep_common.room import Key
    from streamkeep_proto.v1.coordinator_pb2 import PartitionInfo, ReassignmentOutcome

POLL_S = 0.1
LONGEST_PAUSE_S = 5.0
PAUSE_RATIO = 3
"""The pause after a poll is this many times as long as the poll took, which spares a large cluster."""


async def carry_out(cluster: Cluster, proposal: Proposal, pace: Pace, *, stall_timeout_s: float) -> None:
    """Make the moves of a plan, and wait for them. Raises CommandError as `Run.until_done` does."""
    schedule = Schedule(proposal.moves, proposal.begun, at_once=pace.at_once, rate_bytes=pace.rate_bytes)
    run = Run(cluster, schedule, changes_rates=pace.is_given)
    with show_progress(f"moving {counted(schedule.left, 'partition')}") as report:
        await run.until_done(report, stall_timeout_s=stall_timeout_s)


async def start_all(cluster: Cluster, proposal: Proposal, pace: Pace) -> list[PlannedMove]:
    """Start all moves of a plan at once, and return them with the errors of those that were refused."""
    at_once = len(proposal.moves) + len(proposal.begun)
    schedule = Schedule(proposal.moves, proposal.begun, at_once=at_once, rate_bytes=pace.rate_bytes)
    run = Run(cluster, schedule, changes_rates=pace.is_given)
    await run.refresh()
    refused = await run.reassign(proposal.moves)
    return [
        PlannedMove(refused[move.key], None) if move.key in refused else planned
        for move, planned in zip(proposal.moves, proposal.planned_moves(), strict=True)
    ]


class Run:
    """One run of a schedule. With `changes_rates`, the moves that were already in progress get its rate."""

    def __init__(self, cluster: Cluster, schedule: Schedule, *, changes_rates: bool) -> None:
        self._changes_rates = changes_rates
        self._cluster = cluster
        self._schedule = schedule
        self._partitions: dict[Key, PartitionInfo] = {}
        self._now_s = asyncio.get_running_loop().time
        self._live: set[int] = set()

    async def until_done(self, on_progress: OnProgress, *, stall_timeout_s: float) -> None:
        """Raises CommandError if nothing moves for `stall_timeout_s`, or if someone else changes a move."""
        deadline = ProgressDeadline(stall_timeout_s, self._cluster.client.clock)
        catch_up, measured_s = CatchUp(self._cluster, deadline), self._now_s()
        catch_up.report(on_progress, self._schedule.planned_bytes())
        while left := self._schedule.left:
            began_s, failure = self._now_s(), None
            try:
                await self._poll()
                pause_s = min(max(POLL_S, PAUSE_RATIO * (self._now_s() - began_s)), LONGEST_PAUSE_S)
                if self._now_s() - measured_s >= MEASURE_S or deadline.has_passed:
                    await catch_up.measure(self._awaited())
                    catch_up.report(on_progress, self._schedule.planned_bytes())
                    measured_s = self._now_s()
            except StreamkeepError as error:
                if not error.retriable:
                    raise
                failure, pause_s = str(error), POLL_S
            if self._schedule.left < left or (self._schedule.is_paced and not failure):
                deadline.advance()
            elif deadline.has_passed:
                raise CommandError(
                    f"nothing was moved for {stall_timeout_s:.0f} s, with {counted(left, 'move')} left: "
                    f"{failure or await self._why_stalled(catch_up)}",
                    ExitCode.UNAVAILABLE,
                )
            await asyncio.sleep(pause_s)

    def _awaited(self) -> list[Awaited]:
        """Return the replicas that hold up a move, without those that only wait for their turn to start."""
        return [
            each
            for each in self._schedule.awaited(self._partitions)
            if each.broker in self._partitions[each.partition].replicas or each.broker not in self._live
        ]

    async def _why_stalled(self, catch_up: CatchUp) -> str:
        disks = await disk_trouble(self._cluster, self._schedule.awaited_brokers(self._partitions))
        if (awaited := self._awaited()) and awaited[0].leader:
            topic, number = awaited[0].partition
            return f"{topic}:{number} {await catch_up.explain(awaited)}{disks}"
        return self._schedule.why_stalled(self._partitions) + disks

    async def refresh(self) -> tuple[list[Key], set[int]]:
        """Read the cluster's state. Return the partitions whose moves have ended, and the live brokers."""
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
        if self._changes_rates:
            for rate_bytes, keys in _by_rate(schedule.inherited_rates(self._partitions)).items():
                targets = {key: target_replicas(self._partitions[key]) for key in keys}
                (await admin.reassign_partitions(targets, rate_bytes=rate_bytes)).outcomes.values_or_raise()
            self._changes_rates = False
        return ended, {each.broker_id for each in described.brokers if not each.fenced}

    async def _poll(self) -> None:
        admin, schedule = self._cluster.admin, self._schedule
        ended, self._live = await self.refresh()
        await self._start(schedule.choose(self._partitions, self._live, self._now_s()))
        # An election that fails is repeated by the coordinator's own balancing of leaders.
        if unled := [
            key for key in ended if self._partitions[key].leader != self._partitions[key].replicas[0]
        ]:
            await admin.elect_leaders(unled)

    async def _start(self, moves: Sequence[Move]) -> None:
        try:
            refused = await self.reassign(moves)
        except StreamkeepError:
            for move in moves:  # The next poll finds those that have started.
                self._schedule.put_back(move, "the coordinator did not respond")
            raise
        for move in moves:
            if move.key in refused:
                self._refused(move, from_proto(refused[move.key].error))

    async def reassign(self, moves: Sequence[Move]) -> dict[Key, ReassignmentOutcome]:
        """Start the moves, and return the outcomes of those that the coordinator refuses."""
        by_key = {each.key: each for each in moves}
        rates = {each.key: self._schedule.rate_of(each) for each in moves}
        refused: dict[Key, ReassignmentOutcome] = {}
        for rate_bytes, keys in _by_rate(rates).items():
            alike = [by_key[key] for key in keys]
            outcomes = await self._cluster.admin.reassign_partitions(
                {each.key: each.target for each in alike},
                directory_ids={it.key: [it.directories.get(each, b"") for each in it.target] for it in alike},
                rate_bytes=rate_bytes or None,
            )
            refused |= {(each.topic, each.partition): each for each in outcomes if each.HasField("error")}
        return refused

    def _refused(self, move: Move, error: StreamkeepError) -> None:
        """Try again later, if the reason may be a broker that has just failed or a topic that was deleted."""
        if not (error.retriable or isinstance(error, InvalidReplicaAssignmentError | UnknownTopicError)):
            raise CommandError(
                f"{move.key[0]}:{move.key[1]} cannot be moved: {error}", exit_code_for([error])
            )
        self._schedule.put_back(move, error.message)


def _by_rate(rates: Mapping[Key, int]) -> dict[int, list[Key]]:
    """Group the moves by their rate, because one request has one rate."""
    groups: dict[int, list[Key]] = {}
    for key, rate_bytes in rates.items():
        groups.setdefault(rate_bytes, []).append(key)
    return groups
