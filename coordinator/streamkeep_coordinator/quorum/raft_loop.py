"""Runs the Raft core: feeds it ticks, messages and requests, and carries out its instructions.

Only one write is in progress at a time, and everything that arrives during it shares the next flush. Messages
that depend on a write, such as votes, are sent after its flush. A failed write or flush is fatal, because the
state on disk is unknown until a restart.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

from streamkeep_common.seams import Clock
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_coordinator.raft import RaftNode, Role, Write
from streamkeep_proto.v1.metadata_pb2 import QuorumRecord
from streamkeep_proto.v1.raft_pb2 import RaftEntry, RaftMessage


class RaftOutput(Protocol):
    """Performs the I/O that the Raft core asks for: sending messages and snapshots, and writing to disk."""

    def send(self, message: RaftMessage) -> None:
        """Send a message to its receiver. Delivery is not guaranteed."""
        ...

    def send_snapshot(self, coordinator_id: int, term: int) -> None:
        """Send a snapshot to a member, as the leader of `term`.

        The outcome must be reported to `Driver.snapshot_sent`.
        """
        ...

    def write(self, write: Write) -> Callable[[], Awaitable[None]]:
        """Return a function that makes the write durable. An OSError from that function is fatal.

        If the write installs a snapshot from the leader, the implementation must take ownership of that
        snapshot before it returns, because another snapshot could arrive and replace it.
        """
        ...

    def quorum_changed(self, quorum: QuorumRecord | None) -> None:
        """Called when the quorum's membership changes in the log, even before the change is committed."""
        ...

    def tick(self) -> None:
        """Called on every tick of the Raft clock, so that the I/O layer can check its own timeouts."""
        ...


class CoreOwner(Protocol):
    """The callbacks through which the Raft loop reports changes in the Raft core."""

    def may_tick(self) -> bool:
        """Return whether the Raft core's election and heartbeat timers should advance."""
        ...

    def core_changed(self) -> None:
        """Called when this coordinator's Raft role, term or leader may have changed."""
        ...

    def before_ready(self) -> None:
        """Called just before the Raft core's pending output is collected with `RaftNode.ready`.

        Linearizable reads that are requested during this call are all confirmed by the same heartbeats.
        """
        ...

    def on_ready(self, committed: Sequence[RaftEntry], reads: Sequence[tuple[int, int]]) -> None:
        """Receive newly committed entries, and confirmed linearizable reads as (request id, index) pairs."""
        ...

    def core_failed(self, error: Exception) -> None:
        """Called after a failed write or an unexpected exception. The core must not be used again."""
        ...


class RaftLoop:
    """Runs a Raft node: ticks it every `tick_s` seconds, and passes its messages and writes to `output`."""

    def __init__(
        self, node: RaftNode, owner: CoreOwner, output: RaftOutput, clock: Clock, *, tick_s: float
    ) -> None:
        self.node = node
        self._owner = owner
        self._output = output
        self._clock = clock
        self._tick_s = tick_s
        self._quorum: QuorumRecord | None = None
        self._pump_is_due = False
        self._has_ended = False
        self._ticking: asyncio.Task[None] | None = None
        self._writing: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start ticking."""
        self._ticking = asyncio.create_task(self._tick_on(), name="raft-ticks")
        self.pump_soon()

    def start_new_cluster(self, node: RaftNode) -> None:
        """Switch to `node`, the Raft node of a newly created cluster, in place of the initial empty node.

        The node campaigns immediately, because a new cluster has no leader to wait for.
        """
        assert self.node.log.last_index == 0, "the node already has a log"
        assert self._writing is None, "a write is in progress"
        self.node = node
        while node.role is Role.FOLLOWER:
            node.tick()
        self.changed()

    def do(self, work: Callable[[], None]) -> None:
        """Run `work` on the Raft core. Any exception is fatal, because it may leave the core inconsistent."""
        if self._has_ended:
            return
        try:
            work()
            self.changed()
        except Exception as error:
            self._owner.core_failed(error)

    def changed(self) -> None:
        """Notify the loop's owner that the Raft state may have changed, and schedule the core's pending work.

        The owner is notified synchronously, because a coordinator that has lost leadership must stop making
        decisions immediately.
        """
        self._owner.core_changed()
        self.pump_soon()

    def pump_soon(self) -> None:
        """Schedule the core's pending work for the next iteration of the event loop."""
        if not self._pump_is_due and not self._has_ended:
            self._pump_is_due = True
            asyncio.get_running_loop().call_soon(self._pump)

    def end(self) -> None:
        """Stop the loop. A write in progress continues."""
        self._has_ended = True

    async def wait_ended(self) -> None:
        """After `end`, wait for the ticker and any write in progress to finish."""
        await cancel_and_wait(self._ticking)
        if self._writing is not None:
            await self._writing

    async def _tick_on(self) -> None:
        """Advance the Raft core's clock at regular intervals.

        Each wake-up counts as one tick, however late it is, so suspending the process does not trigger
        timeouts.
        """
        while not self._has_ended:
            self._output.tick()
            if self._owner.may_tick():
                self.do(self.node.tick)
            await self._clock.sleep(self._tick_s)

    def _pump(self) -> None:
        self._pump_is_due = False
        if self._has_ended:
            return
        try:
            self._carry_out()
        except Exception as error:  # as in `do`
            self._owner.core_failed(error)

    def _carry_out(self) -> None:
        if self.node.log.quorum is not self._quorum:
            self._quorum = self.node.log.quorum
            self._output.quorum_changed(self._quorum)
        self._owner.before_ready()
        ready = self.node.ready()
        for message in ready.messages:
            self._output.send(message)
        for coordinator_id in ready.snapshots:
            self._output.send_snapshot(coordinator_id, self.node.term)
        if ready.write is not None:
            assert self._writing is None, "a write is already in progress"
            make_durable = self._output.write(ready.write)
            self._writing = asyncio.create_task(self._write(ready.write, make_durable), name="raft-write")
        self._owner.on_ready(ready.committed, ready.reads)

    async def _write(self, write: Write, make_durable: Callable[[], Awaitable[None]]) -> None:
        try:
            await make_durable()
            self._writing = None
            for message in write.messages:
                self._output.send(message)
            self.node.advance(write)
            self.changed()
        except Exception as error:  # treat a bug as a failed write, or callers would wait forever
            self._writing = None
            self._owner.core_failed(error)
