"""Implements the `Consensus` interface with Raft.

The driver proposes entries, applies the committed ones, confirms linearizable reads, and tells the state
machine when this coordinator becomes or stops being active. The `raft_loop` module runs the Raft node itself.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from random import Random

from streamkeep_common.errors import (
    InvalidQuorumChangeError,
    InvalidRequestError,
    NoQuorumError,
    NotActiveError,
    NotInitializedError,
    StreamkeepError,
    UnavailableError,
)
from streamkeep_common.seams import Clock
from streamkeep_coordinator.consensus import StateMachine
from streamkeep_coordinator.quorum.local import LocalCoordinator
from streamkeep_coordinator.quorum.raft_loop import RaftLoop, RaftOutput
from streamkeep_coordinator.quorum.reads import Reads
from streamkeep_coordinator.raft import (
    NotLeaderError,
    QuorumChangeError,
    RaftError,
    RaftInvariantError,
    RaftNode,
    Role,
    TransferInProgressError,
)
from streamkeep_coordinator.storage.frame import MAX_PAYLOAD_BYTES
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry, MetadataRecord
from streamkeep_proto.v1.raft_pb2 import RaftEntry, RaftMessage

_MAY_BE_LOST = (
    "this coordinator ceased to be active before the change was committed; it may still take effect"
)
_DISK_HANGS = "coordinator %d cannot lead: a disk write has been pending for longer than the election timeout"
_DISK_RECOVERED = "the disk of coordinator %d is responding again"


SLICE_S = 0.005
"""How long to apply entries before yielding to the event loop."""


_logger = logging.getLogger(__name__)


class Applier:
    """Applies committed entries in time slices, so that a long log does not block the event loop.

    Each entry and its size are passed to `on_entry`. Any exception is fatal and goes to `on_failure`.
    """

    def __init__(
        self,
        clock: Clock,
        applied_index: int,
        *,
        on_entry: Callable[[MetadataEntry, int], None],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self.applied_index = applied_index
        self._clock = clock
        self._on_entry = on_entry
        self._on_failure = on_failure
        self._entries: deque[RaftEntry] = deque()
        self._next_slice: asyncio.Handle | None = None

    def add(self, entries: Iterable[RaftEntry]) -> None:
        """Queue committed entries. Some may be applied before this returns."""
        self._entries.extend(entries)
        if self._entries and self._next_slice is None:
            self._apply_slice()

    def skip_to(self, index: int) -> None:
        """Skip the entries up to `index`, which an installed snapshot covers."""
        while self._entries and self._entries[0].index <= index:
            self._entries.popleft()
        self.applied_index = max(self.applied_index, index)

    def stop(self) -> None:
        """Discard the queued entries."""
        self._entries.clear()
        if self._next_slice is not None:
            self._next_slice.cancel()

    def _apply_slice(self) -> None:
        self._next_slice = None
        ends_at = self._clock.monotonic() + SLICE_S
        try:
            while self._entries and self._clock.monotonic() < ends_at:
                self._apply(self._entries.popleft())
        except Exception as error:  # after any error the image can no longer be trusted
            self._entries.clear()
            self._on_failure(error)
            return
        if self._entries:
            self._next_slice = asyncio.get_running_loop().call_soon(self._apply_slice)

    def _apply(self, entry: RaftEntry) -> None:
        assert entry.index == self.applied_index + 1, f"entry {entry.index} after {self.applied_index}"
        self.applied_index = entry.index
        self._on_entry(MetadataEntry.FromString(entry.data), len(entry.data))


class Driver:
    """Connects the Raft core to the metadata state machine, and implements `Consensus` for the controller.

    `applied_index` is the log index of the snapshot that was loaded at startup, and `tick_s` is the interval
    between Raft ticks. `on_failure` is called at most once, with a fatal error.
    """

    def __init__(
        self,
        node: RaftNode,
        applied_index: int,
        *,
        local: LocalCoordinator,
        output: RaftOutput,
        clock: Clock,
        rng: Random,
        tick_s: float,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._loop = RaftLoop(node, self, output, clock, tick_s=tick_s)
        self._local = local
        self._clock = clock
        self._on_failure = on_failure
        self._machine: StateMachine | None = None
        self._waiters = CommitWaiters()
        self._reads = Reads(rng)
        self._applier = Applier(clock, applied_index, on_entry=self._apply, on_failure=self.core_failed)
        self._active_term = 0
        self._leader = 0
        self._disk_hangs = False
        self._ended = ""

    @property
    def node(self) -> RaftNode:
        """The Raft node, for read-only use."""
        return self._loop.node

    # --- Consensus ---

    @property
    def is_initialized(self) -> bool:
        return self._local.is_formatted

    @property
    def removed(self) -> str:
        return self._local.removed

    @property
    def cluster_epoch(self) -> int:
        return self._local.identity.cluster_epoch if self.is_initialized else 0

    @property
    def is_active(self) -> bool:
        return self._active_term > 0

    @property
    def active_id(self) -> int:
        return self.node.leader

    @property
    def active_address(self) -> str:
        quorum = self.node.log.quorum
        if quorum is None or (self.active_id == self._local.id and not self.is_active):
            return ""
        return next((each.address for each in quorum.members if each.coordinator_id == self.active_id), "")

    @property
    def term(self) -> int:
        return self.node.term

    @property
    def committed_index(self) -> int:
        return self.node.log.committed_index

    @property
    def applied_index(self) -> int:
        return self._applier.applied_index

    def propose(self, records: Sequence[MetadataRecord]) -> MetadataEntry:
        self._check_active()
        entry = MetadataEntry(
            index=self.node.log.last_index + 1,
            term=self.node.term,
            time_ms=self._clock.now_ms(),
            records=records,
        )
        data = entry.SerializeToString()
        if len(data) > MAX_PAYLOAD_BYTES:
            raise InvalidRequestError(
                f"the request would produce a metadata entry of {len(data)} bytes, which is too large; "
                "split it"
            )
        quorum = next((each.quorum for each in records if each.HasField("quorum")), None)
        self._request(lambda: self.node.propose(data, quorum=quorum))
        return entry

    async def wait_committed(self, index: int, term: int) -> None:
        if index <= self.applied_index:
            if self.node.log.term_at(index) not in (term, None):
                raise no_longer_active_error()
            return
        if self._active_term != term:
            raise no_longer_active_error()
        await self._waiters.wait(index, term)

    async def read_barrier(self, timeout_s: float) -> None:
        self._check_open()
        read = self._reads.add()
        self._loop.pump_soon()
        try:
            async with asyncio.timeout(timeout_s):
                await read
        except TimeoutError:
            raise NoQuorumError(
                f"a majority of the coordinators did not respond within {timeout_s} s"
            ) from None

    def transfer(self, to: int = 0) -> None:
        self._check_active()
        self._request(lambda: self.node.transfer(to))

    # --- events ---

    def start(self, machine: StateMachine) -> None:
        """Start the Raft timers, and apply committed entries to `machine` from now on."""
        self._machine = machine
        self._loop.start()

    def start_new_cluster(self, node: RaftNode) -> None:
        """Replace the running Raft node with `node`, whose log starts a newly created cluster."""
        self._loop.start_new_cluster(node)

    def step(self, message: RaftMessage) -> None:
        """Handle a message from another coordinator."""
        if self.is_initialized:
            self._loop.do(partial(self.node.step, message))

    def unreachable(self, coordinator_id: int) -> None:
        """Report that the stream to a member has broken."""
        self._loop.do(partial(self.node.unreachable, coordinator_id))

    def snapshot_sent(self, coordinator_id: int, *, succeeded: bool) -> None:
        """Report the outcome of sending a snapshot."""
        self._loop.do(partial(self.node.snapshot_sent, coordinator_id, succeeded=succeeded))

    def compact(self, index: int) -> None:
        """Drop the entries up to `index` from memory. A durable snapshot must cover them."""
        if index > self.node.log.base_index:
            self.node.compact(index)

    def installed(self, index: int) -> None:
        """Tell the driver that a snapshot from the leader has replaced the log entries up to `index`."""
        self._applier.skip_to(index)
        self._reads.applied(index)

    async def stop(self) -> None:
        """Stop the driver and wait for any write in progress."""
        self._end("the coordinator has stopped")
        await self._loop.wait_ended()

    # --- callbacks from the Raft loop ---

    def may_tick(self) -> bool:
        """Return whether Raft's timers should run.

        They do not run on a coordinator that was removed or has no cluster, because it must not start an
        election.
        """
        self._reads.tick()
        return self.is_initialized and not self.removed

    def core_changed(self) -> None:
        node = self.node
        if self._active_term and (node.role is not Role.LEADER or node.term != self._active_term):
            self._deactivate()
        if node.leader != self._leader:
            self._leader = node.leader
            self._reads.ask_again()
        if node.disk_hangs != self._disk_hangs:
            self._disk_hangs = node.disk_hangs
            _logger.warning(_DISK_HANGS if node.disk_hangs else _DISK_RECOVERED, self._local.id)

    def before_ready(self) -> None:
        if self._reads.is_asking:
            try:
                self._reads.ask(self.node.read)
            except NotLeaderError:
                return  # the reads wait for the next leader or time out

    def on_ready(self, committed: Sequence[RaftEntry], reads: Sequence[tuple[int, int]]) -> None:
        self._applier.add(committed)
        for context, index in reads:
            self._reads.confirm(context, index, self.applied_index)
        if reads and self._reads.is_asking:
            self._loop.pump_soon()

    def core_failed(self, error: Exception) -> None:
        """Fail all pending operations and report the fatal error."""
        if self._ended:
            return
        reason = error.strerror if isinstance(error, OSError) else repr(error)
        self._end(f"the coordinator cannot continue: {reason}")
        self._on_failure(error)

    def _apply(self, entry: MetadataEntry, size: int) -> None:
        assert self._machine is not None, "the driver has not been started"
        self._machine.commit(entry, size)
        if not self._active_term and self.node.role is Role.LEADER and entry.term == self.node.term:
            self._active_term = entry.term
            self._machine.activate(entry.term)
            _logger.info("coordinator %d is active in term %d", self._local.id, entry.term)
        self._waiters.applied(entry.index, entry.term)
        self._reads.applied(entry.index)

    def _deactivate(self) -> None:
        assert self._machine is not None, "the driver has not been started"
        self._active_term = 0
        # Keep only the waiters of committed, durable entries, which are applied soon. The other entries may
        # be lost, or be held up by a hung disk.
        log = self.node.log
        self._waiters.fail(after=min(log.committed_index, log.stable_index))
        self._machine.deactivate()
        _logger.info("coordinator %d is no longer active", self._local.id)

    def _end(self, why: str) -> None:
        if self._ended:
            return
        self._ended = why
        self._loop.end()
        self._applier.stop()
        self._waiters.fail(why)
        self._reads.fail(lambda: UnavailableError(why))
        if self._active_term:
            self._deactivate()

    # --- requests and refusals ---

    def _request(self, work: Callable[[], object]) -> None:
        """Run `work`, a request to the Raft core, and convert Raft errors to Streamkeep errors."""
        try:
            work()
        except RaftInvariantError as error:
            self.core_failed(error)
            raise UnavailableError(self._ended) from error
        except RaftError as error:
            raise self._refusal(error) from None
        self._loop.changed()

    def _refusal(self, error: RaftError) -> StreamkeepError:
        if isinstance(error, NotLeaderError):
            return self._not_active()
        if isinstance(error, QuorumChangeError):
            return InvalidQuorumChangeError(str(error))
        if isinstance(error, TransferInProgressError):
            return UnavailableError("leadership is being handed over to another coordinator")
        return UnavailableError("too many metadata changes are waiting to be committed")

    def _check_active(self) -> None:
        self._check_open()
        if not self.is_active:
            raise self._not_active()

    def _check_open(self) -> None:
        if self._ended:
            raise UnavailableError(self._ended)
        if not self.is_initialized:
            raise NotInitializedError("this coordinator belongs to no cluster yet")

    def _not_active(self) -> NotActiveError:
        return NotActiveError("this coordinator is not the active one", active_address=self.active_address)


class CommitWaiters:
    """The callers that wait for a proposed log entry to be committed.

    Each has a future that completes when its entry is applied, or fails if the entry may have been lost.
    """

    def __init__(self) -> None:
        self._waiting: dict[int, list[tuple[int, asyncio.Future[None]]]] = {}

    def wait(self, index: int, term: int) -> asyncio.Future[None]:
        """Return a future that completes when the entry with this index and term is applied.

        The future fails with UnavailableError if the entry may have been lost.
        """
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.setdefault(index, []).append((term, future))
        return future

    def applied(self, index: int, term: int) -> None:
        """Wake the callers that wait for the log entry at `index`, which has been applied.

        A caller that proposed its entry in a term other than `term` gets an error, because its entry was
        replaced.
        """
        for wanted, future in self._waiting.pop(index, ()):
            if not future.done():
                future.set_result(None) if wanted == term else future.set_exception(no_longer_active_error())

    def fail(self, message: str = _MAY_BE_LOST, *, after: int = 0) -> None:
        """Raise UnavailableError in the callers that are waiting for log entries beyond index `after`."""
        for index in [index for index in self._waiting if index > after]:
            for _, future in self._waiting.pop(index):
                if not future.done():
                    future.set_exception(UnavailableError(message))


def no_longer_active_error() -> UnavailableError:
    """Return the error for a proposal whose outcome is unknown because this coordinator lost leadership."""
    return UnavailableError(_MAY_BE_LOST)
