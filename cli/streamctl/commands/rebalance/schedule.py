"""Decides when each move of a rebalance starts, from what the cluster reports and the time.

This module performs no I/O.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Mapping, Sequence
from itertools import islice

from streamctl.commands.rebalance.planner import Move
from streamctl.errors import CommandError
from streamctl.reports.balance import target_replicas
from streamctl.reports.catch_up import Awaited
from streamctl.text import brokers_text
from streamkeep_common.balance import Replicas
from streamkeep_common.room import Key
from streamkeep_proto.v1.coordinator_pb2 import PartitionInfo

LOOK_AHEAD = 100
"""How many waiting moves are considered at a time. Those that copy nothing all start together."""

BURST_S = 0.25
"""Small moves start together until they have used up this much time at the rate, and not one in each poll."""


class MoveTakenOverError(CommandError):
    """Someone else has cancelled or changed a move of the plan, so the rest of the plan must not run."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"the rebalance has stopped, because {reason}")


class Schedule:
    """Starts `at_once` copying moves at a time, and `rate_bytes` per second of them (0 for no limit).

    A move starts only while it can complete: its new brokers are up, and the replicas that stay are in sync,
    unless those that leave have no records to lose.
    `begun` has the targets of the moves that were already in progress. They take up places too.
    """

    def __init__(
        self, moves: Sequence[Move], begun: Mapping[Key, Replicas], *, at_once: int, rate_bytes: int
    ) -> None:
        self._waiting = deque(moves)
        self._inherited = dict(begun)
        self._running: dict[Key, tuple[Move, int]] = {}
        """The moves that have started, each with its partition's epoch before that."""
        self._at_once = at_once
        self._rate_bytes = rate_bytes
        self._places = max(min(at_once, len(begun) + sum(bool(each.copies) for each in moves)), len(begun))
        self._paid_until_s = float("-inf")
        self._obstacle = ""
        self.is_paced = False
        """Whether only the rate limit holds back the next move."""

    @property
    def left(self) -> int:
        return len(self._waiting) + len(self._running) + len(self._inherited)

    @property
    def moving(self) -> list[Key]:
        return [*self._inherited, *self._running]

    @property
    def topics(self) -> list[str]:
        """The topics whose partitions the next calls of `finish` and `choose` need."""
        ahead = (each.partition.topic for each in islice(self._waiting, LOOK_AHEAD))
        return sorted({*ahead, *(topic for topic, _ in self.moving)})

    def rate_of(self, move: Move) -> int:
        """Return the limit for each copy of a move, so that all copies together stay within the rate."""
        return self._share(len(move.copies))

    def inherited_rates(self, partitions: Mapping[Key, PartitionInfo]) -> dict[Key, int]:
        """Return the limit for each copy of the moves that were already in progress, and still copy."""
        adding = {key: len(partitions[key].adding_replicas) for key in self._inherited}
        return {key: self._share(copies) for key, copies in adding.items() if copies}

    def _share(self, copies: int) -> int:
        return max(self._rate_bytes // (self._places * copies), 1) if self._rate_bytes and copies else 0

    def finish(self, partitions: Mapping[Key, PartitionInfo]) -> list[Key]:
        """Forget the moves that have ended, and return their partitions. A deleted one needs no move."""
        expected = {key: (target, 0) for key, target in self._inherited.items()}
        expected |= {key: (move.target, epoch) for key, (move, epoch) in self._running.items()}
        ended = []
        for key, (target, epoch) in expected.items():
            found = partitions.get(key)
            if found is not None and found.partition_epoch > epoch and target_replicas(found) != target:
                raise MoveTakenOverError(f"the move of {key[0]}:{key[1]} was cancelled or replaced")
            if found is None or (target_replicas(found) == target and not _is_moving(found)):
                self._inherited.pop(key, None)
                self._running.pop(key, None)
                ended.append(key)
        return [each for each in ended if each in partitions]

    def choose(
        self, partitions: Mapping[Key, PartitionInfo], live: Collection[int], now_s: float
    ) -> list[Move]:
        """Return the moves to start now. Call `put_back` for one that could not be started."""
        chosen: list[Move] = []
        passed: list[Move] = []
        blocked: list[Move] = []
        self.is_paced = False
        due_s = now_s + BURST_S if now_s >= self._paid_until_s else now_s
        for _ in range(min(LOOK_AHEAD, len(self._waiting))):
            move = self._waiting.popleft()
            found = partitions.get(move.key)
            if found is None:
                continue
            if obstacle := self._obstacle_to(move, found, live):
                self._obstacle = obstacle
                blocked.append(move)
            elif move.copies and not self._pay_for(move, now_s, due_s):
                passed.append(move)
            else:
                self._running[move.key] = move, found.partition_epoch
                chosen.append(move)
        self._waiting.extendleft(reversed(passed))
        self._waiting.extend(blocked)
        return chosen

    def put_back(self, move: Move, reason: str) -> None:
        del self._running[move.key]
        self._waiting.append(move)
        self._obstacle = f"{move.key[0]}:{move.key[1]} cannot be moved: {reason}"

    def _pay_for(self, move: Move, now_s: float, due_s: float) -> bool:
        """Return whether there is a place for the move and the rate allows it, and if so, count its bytes."""
        if (
            len(self._inherited) + sum(bool(each.copies) for each, _ in self._running.values())
            >= self._at_once
        ):
            return False
        if due_s < self._paid_until_s:
            self.is_paced = not self.moving
            return False
        if self._rate_bytes:
            self._paid_until_s = max(self._paid_until_s, now_s) + move.copied_bytes / self._rate_bytes
        return True

    def _obstacle_to(self, move: Move, found: PartitionInfo, live: Collection[int]) -> str:
        name = f"{move.key[0]}:{move.key[1]}"
        if move.key in self._inherited:
            return f"{name} is already being moved"
        if target_replicas(found) == move.target:  # an earlier request, whose response was lost
            return ""
        if _is_moving(found) or tuple(found.replicas) != move.partition.replicas:
            raise MoveTakenOverError(f"the replicas of {name} have changed since the plan was made")
        if not move.copies:
            return ""
        if not found.leader:
            return f"{name} has no leader"
        needed = move.copies if {*found.isr, *found.elr}.isdisjoint(move.removed) else move.target
        missing = [each for each in needed if each not in (live if each in move.copies else found.isr)]
        return f"{name} is waiting for {brokers_text(missing)}" if missing else ""

    def planned_bytes(self) -> dict[Key, int]:
        """Return how much each move that has not ended was planned to copy."""
        moves = (*(move for move, _ in self._running.values()), *self._waiting)
        return {each.key: each.copied_bytes for each in moves}

    def awaited_brokers(self, partitions: Mapping[Key, PartitionInfo]) -> set[int]:
        """Return the brokers that must get in sync for the moves in progress and the next ones to end."""
        return {each.broker for each in self.awaited(partitions)}

    def awaited(self, partitions: Mapping[Key, PartitionInfo]) -> list[Awaited]:
        """Return the replicas that must get in sync: for the moves in progress, and then the next ones."""
        moves = [*(move for move, _ in self._running.values()), *islice(self._waiting, LOOK_AHEAD)]
        targets = [*self._inherited.items(), *((each.key, each.target) for each in moves)]
        return list(
            dict.fromkeys(
                Awaited(key, broker, partitions[key].leader, partitions[key].move_rate_bytes)
                for key, target in targets
                for broker in target
                if key in partitions and broker not in partitions[key].isr
            )
        )

    def why_stalled(self, partitions: Mapping[Key, PartitionInfo]) -> str:
        """Say what one of the remaining moves is waiting for."""
        for key in self.moving:
            found = partitions.get(key)
            if found and (behind := [each for each in target_replicas(found) if each not in found.isr]):
                why = f"is waiting for {brokers_text(behind)}" if found.leader else "has no leader"
                return f"{key[0]}:{key[1]} {why}"
        return self._obstacle or "the cluster has not completed the moves"


def _is_moving(partition: PartitionInfo) -> bool:
    return bool(partition.adding_replicas or partition.removing_replicas)
