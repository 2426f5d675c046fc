"""Decides whether to accept another coordinator's connection and its Raft messages.

A connection starts with a *hello*, the message that identifies the sender. The Raft core treats an
inconsistent message as a bug and stops the process, so such messages are rejected before they reach it.

This module performs no I/O.
"""

from __future__ import annotations

import re
from enum import Enum

from streamkeep_common.errors import (
    ClusterMismatchError,
    InvalidRequestError,
    RemovedError,
    StreamkeepError,
    WrongDirectoryError,
    to_proto,
)
from streamkeep_common.limits import ID_BYTES
from streamkeep_coordinator.metadata.limits import MAX_TEXT
from streamkeep_coordinator.storage.directory import Identity
from streamkeep_proto.v1.metadata_pb2 import QuorumRecord
from streamkeep_proto.v1.raft_pb2 import AppendRequest, RaftHello, RaftMessage, RaftRefusal, SnapshotHeader

MAX_NUMBER = 2**62
"""The highest Raft term or log index accepted from a peer. It is far below 2**64, so both can still grow."""

_CLUSTER_ID = re.compile(r"[A-Za-z0-9_-]{22}")
_ADDRESS = re.compile(r"\S+:\d{1,5}")


class Admission(Enum):
    """How this coordinator proceeds after accepting a connection from another coordinator.

    MEMBER means that both are already in the same cluster. JOIN means that this coordinator is in no cluster
    yet, and must first join the other's.
    """

    MEMBER = "member"
    JOIN = "join"  # this directory belongs to no cluster yet, and the sender's cluster has added it


def admit(
    hello: RaftHello, identity: Identity, quorum: QuorumRecord | None, quorum_index: int
) -> Admission | StreamkeepError:
    """Accept or reject a connecting coordinator, given the `hello` message with which it identified itself.

    `identity` describes the local coordinator. `quorum` is the latest membership known to be committed, at
    log index `quorum_index`.

    A hello addressed to another data directory is rejected: the local disk may have been wiped, and a
    coordinator that has forgotten its votes must not answer for its former self.
    """
    if identity.cluster_id:
        mismatch = _mismatch(hello, identity)
        if mismatch is not None:
            return mismatch
    if hello.to_coordinator_id != identity.coordinator_id or hello.to_directory_id != identity.directory_id:
        return WrongDirectoryError(
            f"this is coordinator {identity.coordinator_id} with directory {identity.directory_id.hex()}; "
            f"the sender expected coordinator {hello.to_coordinator_id} with directory "
            f"{hello.to_directory_id.hex()}"
        )
    if not identity.cluster_id:
        return Admission.JOIN
    if quorum is not None and hello.quorum_index < quorum_index and not _lists(quorum, hello):
        return RemovedError(f"coordinator {hello.coordinator_id} was removed from the quorum")
    return Admission.MEMBER


def refusal(error: StreamkeepError, identity: Identity) -> RaftRefusal:
    """Return the message that reports `error` to a peer, along with this coordinator's identity."""
    return RaftRefusal(
        error=to_proto(error),
        cluster_id=identity.cluster_id,
        cluster_epoch=identity.cluster_epoch,
        coordinator_id=identity.coordinator_id,
        directory_id=identity.directory_id,
    )


def _mismatch(hello: RaftHello, identity: Identity) -> ClusterMismatchError | None:
    if hello.cluster_id != identity.cluster_id:
        return ClusterMismatchError(f"this coordinator belongs to another cluster: {identity.cluster_id}")
    if hello.cluster_epoch != identity.cluster_epoch:
        return ClusterMismatchError(
            f"this coordinator is in cluster epoch {identity.cluster_epoch} and the sender is in epoch "
            f"{hello.cluster_epoch}: the cluster has been recovered by force"
        )
    return None


def _lists(quorum: QuorumRecord, hello: RaftHello) -> bool:
    return any(
        (member.coordinator_id, member.directory_id) == (hello.coordinator_id, hello.directory_id)
        for member in quorum.members
    )


def check_hello(hello: RaftHello) -> None:
    """Raise InvalidRequestError if a peer's first message does not fully identify the peer.

    The peer's address may be missing.
    """
    is_complete = (
        _CLUSTER_ID.fullmatch(hello.cluster_id)
        and hello.cluster_epoch >= 1
        and hello.coordinator_id >= 1
        and len(hello.directory_id) == ID_BYTES
        and hello.coordinator_id != hello.to_coordinator_id
        and is_address(hello.address or "nowhere:0")
    )
    if not is_complete:
        raise InvalidRequestError(
            "a stream between coordinators must begin with a hello message that fully identifies the sender"
        )


def check_message(message: RaftMessage) -> None:
    """Raise InvalidRequestError if a Raft message is one that no correct coordinator could have sent."""
    if not message.HasField("body"):
        raise InvalidRequestError("expected a Raft message after the stream's first (hello) message")
    if message.HasField("snapshot_received"):
        raise InvalidRequestError("snapshots must be sent with InstallSnapshot")
    if not 1 <= message.term <= MAX_NUMBER:
        raise InvalidRequestError(f"the Raft message has the invalid term {message.term}")
    if message.HasField("append_request"):
        _check_append(message.append_request, message.term)


def check_snapshot(header: SnapshotHeader) -> None:
    """Raise InvalidRequestError if the snapshot's index and terms are impossible."""
    if not (1 <= header.last_term <= header.term <= MAX_NUMBER and 1 <= header.index <= MAX_NUMBER):
        raise InvalidRequestError(
            f"invalid snapshot: a leader in term {header.term} cannot have entry {header.index} of term "
            f"{header.last_term}"
        )


def is_address(text: str) -> bool:
    """Return whether `text` has the form host:port."""
    return len(text) <= MAX_TEXT and text.isprintable() and _ADDRESS.fullmatch(text) is not None


def _check_append(request: AppendRequest, term: int) -> None:
    index, last_term = request.previous_index, request.previous_term
    for entry in request.entries:
        if entry.index != index + 1 or not max(1, last_term) <= entry.term <= term:
            raise InvalidRequestError(
                f"invalid Raft append: entry {entry.index} of term {entry.term} cannot follow entry {index} "
                f"of term {last_term}"
            )
        index, last_term = entry.index, entry.term
    if max(index, request.committed_index) > MAX_NUMBER:
        raise InvalidRequestError(f"log index {max(index, request.committed_index)} is out of range")
