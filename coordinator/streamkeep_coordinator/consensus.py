"""The interfaces between the controller, the consensus layer and the state machine.

The controller decides on changes and knows nothing about Raft. An entry that it proposes gets an index and a
term immediately, and is later either committed or lost. The state machine does not know about Raft either. It
receives committed entries, and is notified when this process becomes or stops being the *active* coordinator.
The active coordinator is the Raft leader, once it has committed and applied an entry of its own term.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from streamkeep_common.image import ClusterImage
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry, MetadataRecord
from streamkeep_proto.v1.raft_pb2 import CoordinatorAddress, DescribeQuorumResponse


class Consensus(Protocol):
    """The replicated metadata log, as the controller sees it. All methods are called from the event loop."""

    @property
    def is_initialized(self) -> bool:
        """Whether this coordinator belongs to a cluster."""
        ...

    @property
    def removed(self) -> str:
        """Why this coordinator was removed from the quorum, or empty if it believes that it is a member."""
        ...

    @property
    def cluster_epoch(self) -> int:
        """The cluster epoch, or 0 if this coordinator belongs to no cluster.

        It starts at 1, and increases whenever an operator replaces a lost quorum by force.
        """
        ...

    @property
    def is_active(self) -> bool:
        """Whether this process believes that it is the active coordinator. Only then may it propose."""
        ...

    @property
    def active_id(self) -> int:
        """The leader's coordinator id, or 0 if it is unknown."""
        ...

    @property
    def active_address(self) -> str:
        """The leader's host:port, or empty if it is unknown."""
        ...

    @property
    def term(self) -> int:
        """The highest term this process has seen. The active coordinator proposes in this term."""
        ...

    @property
    def committed_index(self) -> int:
        """The index of the last entry known to be committed, which may not have been applied yet."""
        ...

    def propose(self, records: Sequence[MetadataRecord]) -> MetadataEntry:
        """Append an uncommitted entry to the log and return it with its index and term.

        Raises NotActiveError (with the active coordinator's address), NotInitializedError,
        InvalidRequestError if the entry is too large, or UnavailableError if too much is uncommitted or
        leadership is being transferred.
        """
        ...

    async def wait_committed(self, index: int, term: int) -> None:
        """Wait until the entry with this index and term is committed and applied.

        Raises UnavailableError if this process is no longer the active coordinator in that term. The entry
        may then still be committed, or be lost. If the entry was applied before the call, returning does not
        prove that this process is still active; use `read_barrier` for that.
        """
        ...

    async def read_barrier(self, timeout_s: float) -> None:
        """Wait until everything committed before the call has been applied locally (ReadIndex).

        Raises NoQuorumError if a majority does not confirm the read in time, or NotInitializedError.
        """
        ...

    def transfer(self, to: int = 0) -> None:
        """Start transferring leadership to voter `to`, or to the most up-to-date voter if `to` is 0.

        Raises NotActiveError, or InvalidQuorumChangeError if there is no suitable voter.
        """
        ...


class StateMachine(Protocol):
    """Applies committed entries. Its methods are called from the event loop and must not fail."""

    def commit(self, entry: MetadataEntry, size: int) -> None:
        """Apply an entry of `size` bytes. Called once per entry, in order, before its waiters are woken."""
        ...

    def install(self, image: ClusterImage, term: int) -> None:
        """Replace all committed state with a snapshot. `term` is the term of the snapshot's last entry."""
        ...

    def activate(self, term: int) -> None:
        """Called when this coordinator becomes active. All earlier entries have been applied by then."""
        ...

    def deactivate(self) -> None:
        """Called when this coordinator stops being active. Uncommitted proposals may be lost."""
        ...


class QuorumControl(Protocol):
    """The quorum operations that are available to operators."""

    def describe(self) -> DescribeQuorumResponse:
        """Return this coordinator's view of the quorum's members.

        The response's `error` is NOT_ACTIVE if another coordinator is the active one.
        """
        ...

    async def initialize(self, members: Sequence[CoordinatorAddress]) -> str:
        """Create a cluster with these coordinators as its quorum, and return the cluster id.

        The members must include this coordinator, and none may belong to a cluster yet. Raises
        InvalidQuorumChangeError if a member cannot join, or UnavailableError if one does not respond. Both
        errors name the member.
        """
        ...

    async def add(self, coordinator: CoordinatorAddress) -> None:
        """Add a member as a learner and wait for the commit. The learner is later promoted automatically.

        Raises NotActiveError, InvalidQuorumChangeError, UnavailableError or NotInitializedError.
        """
        ...

    async def remove(self, coordinator_id: int) -> None:
        """Remove a member and wait for the commit. Raises the same errors as `add`."""
        ...

    async def transfer_to(self, coordinator_id: int) -> None:
        """Transfer leadership to a voter (0 selects the most up-to-date one) and wait for a new leader.

        Raises TimedOutError or the same errors as `add`.
        """
        ...
