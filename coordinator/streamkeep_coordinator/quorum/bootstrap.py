"""Creates a cluster once all its initial members respond and none of them belongs to a cluster.

An empty directory never creates a cluster on its own: a setting or an operator must list the members. A
member that does not respond might already belong to the cluster, so creation waits for it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from typing import TypeVar

from google.protobuf.message import Message

from streamkeep_common.errors import (
    InvalidQuorumChangeError,
    StreamkeepError,
    UnavailableError,
    from_rpc,
    raise_if_error,
)
from streamkeep_common.methods import INITIALIZE_CLUSTER, PROBE
from streamkeep_common.minimum_level import check_not_outdated
from streamkeep_common.seams import Clock, Network, RpcError, UnaryMethod
from streamkeep_coordinator.quorum.formatter import Formatter
from streamkeep_coordinator.quorum.local import LocalCoordinator
from streamkeep_proto.v1.metadata_pb2 import QuorumMember
from streamkeep_proto.v1.raft_pb2 import (
    CoordinatorAddress,
    InitializeClusterRequest,
    ProbeRequest,
    ProbeResponse,
)

PROBE_TIMEOUT_S = 1.0
FOUND_TIMEOUT_S = 3.0
RETRY_S = 0.1

_logger = logging.getLogger(__name__)


Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)


async def ask(network: Network, address: str, method: UnaryMethod[Q, R], request: Q, timeout_s: float) -> R:
    """Call the coordinator at `address`. A failed RPC raises a StreamkeepError such as UnavailableError."""
    channel = network.dial(address)
    try:
        return await channel.call(method, request, timeout_s=timeout_s)
    except RpcError as error:
        raise from_rpc(error) from None
    finally:
        await channel.close()


class Bootstrap:
    """Creates a new cluster from its initial coordinators. Only the one with the lowest id creates it."""

    def __init__(self, network: Network, clock: Clock, local: LocalCoordinator, formatter: Formatter) -> None:
        self._network = network
        self._clock = clock
        self._local = local
        self._formatter = formatter
        self._last_error = ""

    async def initialize(self, members: Sequence[CoordinatorAddress]) -> str:
        """Create a cluster of these members, which must include this coordinator, and return its id.

        The request is forwarded to the member with the lowest id, so that concurrent requests cannot create
        two clusters. Raises InvalidQuorumChangeError if a member already belongs to a cluster, or
        UnavailableError if one does not respond.
        """
        if all(member.coordinator_id != self._local.id for member in members):
            raise InvalidQuorumChangeError(
                f"coordinator {self._local.id} received the request but is not one of the members: send it "
                "to one of them"
            )
        results = await asyncio.gather(*(self._probe(each) for each in members), return_exceptions=True)
        found = []
        for result in results:  # raise errors in member order, not in order of arrival
            if isinstance(result, BaseException):
                raise result
            found.append(result)
        founder = min(members, key=lambda member: member.coordinator_id)
        if founder.coordinator_id != self._local.id:
            return await self._ask(founder, members)
        return await self._formatter.create_cluster(sorted(found, key=lambda member: member.coordinator_id))

    async def wait_for_cluster(self, members: Sequence[tuple[int, str]]) -> None:
        """Wait until this coordinator belongs to a cluster. `members` holds (id, address) pairs in id order.

        The member with the lowest id creates the cluster as soon as all members respond and none belongs to
        one. The others wait to be contacted.
        """
        self._log_founder(members)
        addresses = [CoordinatorAddress(coordinator_id=number, address=at) for number, at in members]
        while not self._local.is_formatted:
            if addresses[0].coordinator_id == self._local.id:
                await self._try(addresses)
            await self._clock.sleep(RETRY_S)

    def _log_founder(self, members: Sequence[tuple[int, str]]) -> None:
        founder, address = members[0]
        if len(members) % 2 == 0:
            _logger.warning(
                "a quorum of %d coordinators is no more fault-tolerant than one of %d: use 1, 3 or 5",
                len(members),
                len(members) - 1,
            )
        if self._local.id not in dict(members):
            _logger.warning(
                "initial_members does not include coordinator %d: waiting for `streamctl quorum add`",
                self._local.id,
            )
        elif founder != self._local.id:
            _logger.info(
                "coordinator %d is waiting for coordinator %d at %s to create the cluster, or for an "
                "existing member to add it",
                self._local.id,
                founder,
                address,
            )

    async def _try(self, members: Sequence[CoordinatorAddress]) -> None:
        try:
            await self.initialize(members)
        except StreamkeepError as error:
            if error.message != self._last_error:
                _logger.warning("cannot create the cluster yet: %s", error.message)
            self._last_error = error.message

    async def _ask(self, founder: CoordinatorAddress, members: Sequence[CoordinatorAddress]) -> str:
        request = InitializeClusterRequest(members=members)
        answer = await ask(
            self._network, founder.address, INITIALIZE_CLUSTER, request, timeout_s=FOUND_TIMEOUT_S
        )
        raise_if_error(answer.error)
        return answer.cluster_id

    async def _probe(self, member: CoordinatorAddress) -> QuorumMember:
        """Ask an initial member for its identity, and return its entry for the new cluster's quorum.

        Raises InvalidQuorumChangeError if it already belongs to a cluster.
        """
        if member.coordinator_id == self._local.id:
            own = self._local.member(voter=True)
            own.address = own.address or member.address
            return own
        answer = await probe_member(self._network, member)
        if answer.cluster_id:
            raise InvalidQuorumChangeError(
                f"coordinator {member.coordinator_id} at {member.address} already belongs to cluster "
                f"{answer.cluster_id}"
            )
        return as_member(answer, member, voter=True)


async def probe_member(network: Network, member: CoordinatorAddress) -> ProbeResponse:
    try:
        answer = await ask(network, member.address, PROBE, ProbeRequest(), timeout_s=PROBE_TIMEOUT_S)
    except StreamkeepError as error:
        raise UnavailableError(
            f"coordinator {member.coordinator_id} does not answer at {member.address}: {error.message}"
        ) from None
    if answer.coordinator_id != member.coordinator_id:
        raise InvalidQuorumChangeError(
            f"the process at {member.address} is coordinator {answer.coordinator_id}, not "
            f"{member.coordinator_id}"
        )
    check_not_outdated(answer.max_feature_level, f"coordinator {member.coordinator_id}")
    return answer


def as_member(answer: ProbeResponse, named: CoordinatorAddress, *, voter: bool) -> QuorumMember:
    """Build a coordinator's quorum entry from the identity that it reported when it was probed."""
    return QuorumMember(
        coordinator_id=answer.coordinator_id,
        directory_id=answer.directory_id,
        address=answer.address or named.address,
        voter=voter,
        min_feature_level=answer.min_feature_level,
        max_feature_level=answer.max_feature_level,
    )
