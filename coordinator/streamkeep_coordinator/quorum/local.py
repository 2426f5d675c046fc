"""The identity, address and state of this coordinator, as others see them."""

from __future__ import annotations

import logging

from streamkeep_common.image import MAX_FEATURE_LEVEL, MIN_FEATURE_LEVEL
from streamkeep_common.version import VERSION
from streamkeep_coordinator.storage.directory import Identity
from streamkeep_proto.v1.metadata_pb2 import ListenerAddress, QuorumMember
from streamkeep_proto.v1.raft_pb2 import RaftHello

_logger = logging.getLogger(__name__)


class LocalCoordinator:
    """This coordinator's identity, address and standing in the quorum.

    `identity` changes once, when the data directory joins a cluster. `trouble` describes any damage found in
    the directory at startup. `removed` says why this coordinator was removed from the quorum, if it was.
    """

    def __init__(self, identity: Identity, address: str, *, trouble: str = "") -> None:
        self.identity = identity
        self.address = address
        self.listeners: tuple[ListenerAddress, ...] = ()
        """This coordinator's additional listeners, besides the main one at `address`."""
        self.trouble = trouble
        self.removed = ""

    @property
    def id(self) -> int:
        return self.identity.coordinator_id

    @property
    def directory_id(self) -> bytes:
        return self.identity.directory_id

    @property
    def is_formatted(self) -> bool:
        """Whether this coordinator's data directory belongs to a cluster."""
        return bool(self.identity.cluster_id)

    def note_removed(self, reason: str) -> None:
        """Record that this coordinator was removed from the quorum, and log `reason` the first time."""
        if not self.removed:
            _logger.error("coordinator %d is no longer in the quorum: %s", self.id, reason)
        self.removed = reason

    def note_member(self) -> None:
        """Mark this coordinator as a quorum member again, because a leader has contacted it."""
        if self.removed:
            _logger.info("coordinator %d is in the quorum again", self.id)
        self.removed = ""

    def member(self, *, voter: bool) -> QuorumMember:
        """Return this coordinator's entry for the quorum's list of members."""
        return QuorumMember(
            coordinator_id=self.id,
            directory_id=self.directory_id,
            address=self.address,
            voter=voter,
            min_feature_level=MIN_FEATURE_LEVEL,
            max_feature_level=MAX_FEATURE_LEVEL,
            listeners=self.listeners,
        )

    def hello(self, to: QuorumMember, quorum_index: int) -> RaftHello:
        """Return the hello: the first message of a stream to another member, which identifies both sides."""
        return RaftHello(
            cluster_id=self.identity.cluster_id,
            cluster_epoch=self.identity.cluster_epoch,
            coordinator_id=self.id,
            directory_id=self.directory_id,
            address=self.address,
            min_feature_level=MIN_FEATURE_LEVEL,
            max_feature_level=MAX_FEATURE_LEVEL,
            quorum_index=quorum_index,
            to_coordinator_id=to.coordinator_id,
            to_directory_id=to.directory_id,
            listeners=self.listeners,
            version=VERSION,
        )
