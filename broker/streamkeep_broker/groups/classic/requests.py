"""The requests, results and errors of the classic group protocol, and the limits on requests.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from streamkeep_broker.groups.membership import MAX_SESSION_TIMEOUT_MS, MIN_SESSION_TIMEOUT_MS, check_name
from streamkeep_common.errors import (
    FencedMemberEpochError,
    InconsistentGroupProtocolError,
    InvalidGroupRequestError,
    StreamkeepError,
    UnknownMemberError,
)
from streamkeep_common.limits import MAX_GROUP_NAME, MIB
from streamkeep_proto.v1.group_records_pb2 import ClassicMemberRecord

MAX_MEMBER_BYTES = MIB
"""The size limit for a member's JoinGroup metadata, and separately for its assignment."""
MAX_GROUP_BYTES = 32 * MIB
MAX_PROTOCOLS = 32


class RebalanceInProgressError(FencedMemberEpochError):
    advice = "The member must rejoin the group."


class IllegalGenerationError(FencedMemberEpochError):
    """The request's generation id is not the group's current generation."""


class InvalidSessionTimeoutError(InvalidGroupRequestError):
    advice = "Change the client's session.timeout.ms."


class MemberIdRequiredError(UnknownMemberError):
    """Tells a new member to send JoinGroup again with the assigned `member_id` (KIP-394).

    Because the first request adds no member, a client that times out and repeats it leaves no abandoned
    member in the group.
    """

    def __init__(self, member_id: str) -> None:
        super().__init__(f"rejoin the group with member id {member_id}")
        self.member_id = member_id


class Identity(NamedTuple):
    """The member that a request claims to come from. Ids that the request lacks are empty."""

    member_id: str
    instance_id: str = ""
    generation: int = -1

    @property
    def claims_membership(self) -> bool:
        """Whether the request claims to come from a group member.

        It is False for an admin client, and for a consumer with manually assigned partitions.
        """
        return bool(self.member_id or self.instance_id) or self.generation >= 0


class Join(NamedTuple):
    """A JoinGroup request. The member id is empty in a client's first request."""

    member_id: str
    protocol_type: str
    about: ClassicMemberRecord
    reason: str = ""
    requires_member_id: bool = True
    """Whether the client understands MemberIdRequiredError."""
    can_skip_assignment: bool = True
    """Whether the client understands `Joined.skip_assignment`."""


class MemberMetadata(NamedTuple):
    member_id: str
    instance_id: str
    metadata: bytes


class Joined(NamedTuple):
    """The result of a JoinGroup request. Only the group's leader receives the list of members."""

    member_id: str
    generation: int
    protocol_type: str
    protocol_name: str
    leader: str
    members: Sequence[MemberMetadata]
    skip_assignment: bool = False


class Sync(NamedTuple):
    """A SyncGroup request. Only the leader sends assignments, by member id."""

    sender: Identity
    assignments: Mapping[str, bytes]
    protocol_type: str | None = None
    protocol_name: str | None = None


class Synced(NamedTuple):
    """The result of a SyncGroup request."""

    protocol_type: str
    protocol_name: str
    assignment: bytes


JoinReply = Callable[[Joined | StreamkeepError], None]
SyncReply = Callable[[Synced | StreamkeepError], None]


def check_join(request: Join) -> None:
    """Raise a StreamkeepError if the request is invalid for any group."""
    about = request.about
    if not MIN_SESSION_TIMEOUT_MS <= about.session_timeout_ms <= MAX_SESSION_TIMEOUT_MS:
        raise InvalidSessionTimeoutError(
            f"a session timeout must be {MIN_SESSION_TIMEOUT_MS} to {MAX_SESSION_TIMEOUT_MS} ms, "
            f"not {about.session_timeout_ms}"
        )
    if not request.protocol_type or not about.protocols:
        raise InconsistentGroupProtocolError("a member must name its protocol type and at least one protocol")
    if about.instance_id:
        check_name("an instance id", about.instance_id)
    check_name("a protocol type", request.protocol_type)
    if len(about.protocols) > MAX_PROTOCOLS:
        raise InvalidGroupRequestError(f"a member may support at most {MAX_PROTOCOLS} protocols")
    if any(len(each.name) > MAX_GROUP_NAME for each in about.protocols):
        raise InvalidGroupRequestError(f"a protocol name must have at most {MAX_GROUP_NAME} characters")
    if sum(len(each.metadata) for each in about.protocols) > MAX_MEMBER_BYTES:
        raise InvalidGroupRequestError(f"a member's metadata must not exceed {MAX_MEMBER_BYTES} bytes")
