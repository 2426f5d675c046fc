"""The controller, which runs commands and commits the metadata changes that they decide on.

A *command* is a function that takes the cluster metadata, and returns the records to commit and a response.
Every coordinator has a controller. It executes commands while its coordinator is active, and otherwise
redirects callers to the active one. All metadata changes go through it, including quorum changes, because
each log entry is computed from the metadata that results from the previous entry.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Generic, TypeVar

from streamkeep_common.errors import (
    NotActiveError,
    NotInitializedError,
    RemovedError,
    StreamkeepError,
    UnavailableError,
)
from streamkeep_common.image import MIN_FEATURE_LEVEL, ClusterImage, apply
from streamkeep_common.minimum_level import UPGRADE_STEP, is_outdated
from streamkeep_common.seams import Clock, Worker
from streamkeep_coordinator.consensus import Consensus
from streamkeep_coordinator.images import Images
from streamkeep_coordinator.metadata import Command, Decision
from streamkeep_coordinator.metadata.placement.rates import reshare_throttles
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord

R = TypeVar("R")

CONFIRM_S = 2.0
"""How long a majority may take to confirm that this coordinator is still the active one."""


@dataclass(frozen=True, slots=True)
class Committed(Generic[R]):
    """A command's result, and the metadata log index that a reader must reach to see the command's effect."""

    answer: R
    index: int


class Controller:
    """Executes metadata commands, such as creating a topic, in arrival order.

    `planner` is the thread for slow commands. `on_latency` receives the duration of each commit in seconds.
    """

    def __init__(
        self,
        images: Images,
        consensus: Consensus,
        clock: Clock,
        *,
        planner: Worker,
        on_latency: Callable[[float], None],
    ) -> None:
        self._images = images
        self._consensus = consensus
        self._clock = clock
        self._planner = planner
        self._on_latency = on_latency
        self._deciding = asyncio.Lock()

    @property
    def image(self) -> ClusterImage:
        """The committed cluster metadata."""
        return self._images.committed

    def now_ms(self) -> int:
        """Return the time for commands that record when they took effect."""
        return self._clock.now_ms()

    def exclusion(self) -> StreamkeepError | None:
        """Return an error if this coordinator has not joined a cluster or was removed, and None otherwise."""
        if not self._consensus.is_initialized:
            return NotInitializedError("this coordinator belongs to no cluster yet")
        if self._consensus.removed:
            return RemovedError(self._consensus.removed)
        return None

    def refusal(self) -> StreamkeepError:
        """Return the error with which to reject a request that only the active coordinator can serve.

        The error includes the active coordinator's address if that is known.
        """
        if (error := self.exclusion()) is not None:
            return error
        if self._consensus.is_active and is_outdated(self.image.feature_level):
            return awaiting_upgrade(self.image)
        address = self._consensus.active_address
        if not address:
            return NotActiveError("no coordinator is known to be active at the moment")
        return NotActiveError(
            f"the active coordinator is number {self._consensus.active_id} at {address}",
            active_address=address,
        )

    async def execute(self, command: Command[R], *, is_long: bool = False) -> Committed[R]:
        """Run a command, commit its records and return its result. Cancellation does not undo the change.

        Set `is_long` to run a slow command on another thread. Besides the command's own errors, this raises
        UnavailableError if the outcome is unknown. NotActiveError, NotInitializedError and NoQuorumError mean
        that nothing was changed.
        """
        if is_outdated(self.image.feature_level):
            raise self.refusal()
        return await self._execute(command, is_long=is_long)

    async def execute_upgrade(self, command: Command[None]) -> None:
        """Run the one command that may change outdated metadata, which raises it to the minimum level."""
        await self._execute(command, is_long=False)

    async def _execute(self, command: Command[R], *, is_long: bool) -> Committed[R]:
        self._check_active(self._consensus.term)  # redirect without waiting for the lock
        async with self._deciding:
            term = self._check_active(self._consensus.term)
            started = self._clock.monotonic()
            if is_long:
                # Blocking the event loop could cost this coordinator its Raft leadership.
                decision, image = await self._planner.run(partial(_decide, command, self._images.proposed))
                self._check_active(term)
            else:
                decision, image = _decide(command, self._images.proposed)
            index = self._propose(decision.records, image) if decision.records else 0
        if not index:
            # With nothing to commit, a majority must confirm that the result is not stale.
            return await self._confirm(decision.answer, term)
        await self._consensus.wait_committed(index, term)
        self._on_latency(self._clock.monotonic() - started)
        return Committed(decision.answer, index)

    def _check_active(self, term: int) -> int:
        """Return `term` if this coordinator is the active one in that Raft term, and raise otherwise."""
        if not self._consensus.is_active or self._consensus.term != term:
            raise self.refusal()
        return term

    def _propose(self, records: Sequence[MetadataRecord], image: ClusterImage) -> int:
        entry = self._consensus.propose(records)
        assert entry.index == image.index, f"entry {entry.index} was planned for index {image.index}"
        self._images.propose(image)
        return entry.index

    async def confirm(self) -> None:
        """Have a majority confirm that this coordinator is still the active one.

        Raises an error such as NotActiveError if it is not, or NoQuorumError if no majority responds.
        """
        await self._confirm_term(self._consensus.term)

    async def _confirm(self, answer: R, term: int) -> Committed[R]:
        """Return the result of a command that changed nothing, after verifying that the result is current.

        The command may have seen uncommitted changes, such as a topic whose creation could still be lost, so
        this waits for them to be committed. It may also have missed changes by a newer active coordinator, so
        a majority must confirm that this coordinator still leads in the same term (as in Raft's ReadIndex).
        """
        index = self._images.proposed.index
        await self._consensus.wait_committed(index, term)
        await self._confirm_term(term)
        return Committed(answer, index)

    async def _confirm_term(self, term: int) -> None:
        await self._consensus.read_barrier(CONFIRM_S)
        self._check_active(term)


def awaiting_upgrade(image: ClusterImage) -> UnavailableError:
    """Return the answer to a request that arrives while the metadata is still that of an older release.

    It is retriable. An older broker would exit on a final error, and its silence would then let the upgrade
    go ahead in a cluster whose operator has not stopped it.
    """
    return UnavailableError(
        f"the cluster is at feature level {image.feature_level}, and raises it to {MIN_FEATURE_LEVEL} once "
        "no server of an older release is running",
        advice=UPGRADE_STEP,
    )


def _decide(command: Command[R], image: ClusterImage) -> tuple[Decision[R], ClusterImage]:
    """Run a command, and return its decision and the metadata image with the decision's records applied.

    Either step can be slow, so they are in one function that the caller can run on another thread.
    """
    decision = command(image)
    if not decision.records:
        return decision, image
    after, delta = apply(image, decision.records, image.index + 1)
    if rates := reshare_throttles(image, after, delta):
        decision = Decision((*decision.records, *rates), decision.answer)
        after, _ = apply(image, decision.records, image.index + 1)
    return decision, after
