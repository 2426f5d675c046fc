"""Tracks the identity that each other coordinator last reported, and why it last rejected this one."""

from __future__ import annotations

import logging

from streamkeep_common.errors import from_proto
from streamkeep_coordinator.quorum.local import LocalCoordinator
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.metadata_pb2 import QuorumMember, QuorumRecord
from streamkeep_proto.v1.raft_pb2 import RaftHello, RaftRefusal

_logger = logging.getLogger(__name__)


class PeerReports:
    """Stores, per peer coordinator, the identity that it last sent and why it last rejected this one."""

    def __init__(self, local: LocalCoordinator) -> None:
        self._local = local
        self.hellos: dict[int, RaftHello] = {}
        self._refusals: dict[int, tuple[QuorumMember, RaftRefusal]] = {}

    def on_hello(self, hello: RaftHello) -> None:
        """Record the identity that a peer sent when it connected.

        This may be all that is known about the peer for a long time, because followers do not message each
        other.
        """
        self.hellos[hello.coordinator_id] = hello
        self.heard(hello.coordinator_id, hello.directory_id)

    def refused(self, member: QuorumMember, refusal: RaftRefusal) -> None:
        """Record that a member has rejected this coordinator's messages."""
        known = self._refusals.get(member.coordinator_id)
        if known is None or known[1].error.message != refusal.error.message:
            reason = from_proto(refusal.error).message
            _logger.warning(
                "coordinator %d is rejecting messages from this coordinator: %s",
                member.coordinator_id,
                reason,
            )
        self._refusals[member.coordinator_id] = (member, refusal)

    def heard(self, coordinator_id: int, directory_id: bytes) -> None:
        """Forget that a member rejected this coordinator, because that member has now sent a message."""
        refused = self._refusals.get(coordinator_id)
        if refused is not None and refused[0].directory_id == directory_id:
            del self._refusals[coordinator_id]

    def troubles(self, quorum: QuorumRecord | None) -> dict[int, str]:
        """Return, by coordinator id, why each quorum member rejects this coordinator's Raft messages.

        Rejections that say that this coordinator was removed from the quorum are omitted, because they are
        not a problem of the rejecting member.
        """
        found: dict[int, str] = {}
        for member in quorum.members if quorum is not None else ():
            asked, refusal = self._refusals.get(member.coordinator_id, (member, RaftRefusal()))
            is_theirs = refusal.error.code not in (errors_pb2.NONE, errors_pb2.REMOVED)
            if is_theirs and asked.directory_id == member.directory_id:
                found[member.coordinator_id] = from_proto(refusal.error).message
        return found

    def unlisted_directories(self, quorum: QuorumRecord) -> dict[int, bytes]:
        """Find the members whose data directory has been replaced, for example after a disk was wiped.

        Returns the new directory ids by coordinator id.
        """
        found: dict[int, bytes] = {}
        for member in quorum.members:
            asked, refusal = self._refusals.get(member.coordinator_id, (member, RaftRefusal()))
            if refusal.error.code != errors_pb2.WRONG_DIRECTORY or asked.directory_id != member.directory_id:
                continue
            # A directory that belongs to another cluster must not be added to the quorum.
            is_ours = refusal.cluster_id in ("", self._local.identity.cluster_id)
            if is_ours and refusal.coordinator_id == member.coordinator_id:
                found[member.coordinator_id] = refusal.directory_id
        return found
