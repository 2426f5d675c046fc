"""Changes the quorum's members, both on an operator's request and automatically on the active coordinator.

The `membership` module decides on the automatic changes. Changes are made one at a time and, like all
metadata changes, go through the controller.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence

from streamkeep_common.errors import (
    InvalidQuorumChangeError,
    NotActiveError,
    StreamkeepError,
    TimedOutError,
    UnavailableError,
    UnsupportedFeatureError,
)
from streamkeep_common.image import ClusterImage
from streamkeep_common.minimum_level import is_outdated
from streamkeep_common.seams import Clock, Network
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_coordinator.metadata import Command, Decision
from streamkeep_coordinator.quorum.bootstrap import Bootstrap, as_member, probe_member
from streamkeep_coordinator.quorum.describe import describe_quorum
from streamkeep_coordinator.quorum.driver import Driver
from streamkeep_coordinator.quorum.local import LocalCoordinator
from streamkeep_coordinator.quorum.membership import View, next_change, with_learner, without
from streamkeep_coordinator.quorum.peer_reports import PeerReports
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord, QuorumMember, QuorumRecord
from streamkeep_proto.v1.raft_pb2 import CoordinatorAddress, DescribeQuorumResponse, ProbeResponse

POLL_INTERVAL_S = 0.1
TRANSFER_TIMEOUT_S = 5.0

_logger = logging.getLogger(__name__)

Execute = Callable[[Command[None]], Awaitable[object]]
Change = Callable[[QuorumRecord], QuorumRecord]


class MembershipManager:
    """Carries out the quorum operations of operators, and makes automatic membership changes.

    `image` returns the committed cluster metadata.
    """

    def __init__(
        self,
        driver: Driver,
        local: LocalCoordinator,
        peer_reports: PeerReports,
        bootstrap: Bootstrap,
        *,
        network: Network,
        clock: Clock,
        image: Callable[[], ClusterImage],
        election_ticks: int,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._driver = driver
        self._local = local
        self._peer_reports = peer_reports
        self._bootstrap = bootstrap
        self._network = network
        self._clock = clock
        self._execute: Execute | None = None
        self._image = image
        self._election_ticks = election_ticks
        self._on_failure = on_failure
        self._changing = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None

    # --- for operators ---

    def describe(self) -> DescribeQuorumResponse:
        troubles = self._peer_reports.troubles(self._driver.node.log.quorum)
        return describe_quorum(
            self._driver, self._local, troubles, self._peer_reports.hellos, self._election_ticks
        )

    async def initialize(self, members: Sequence[CoordinatorAddress]) -> str:
        return await self._bootstrap.initialize(members)

    async def add(self, coordinator: CoordinatorAddress) -> None:
        self._check_active()
        answer = await self._probe(coordinator)
        identity = self._local.identity
        if answer.cluster_id and (answer.cluster_id, answer.cluster_epoch) != (
            identity.cluster_id,
            identity.cluster_epoch,
        ):
            raise InvalidQuorumChangeError(
                f"coordinator {answer.coordinator_id} belongs to cluster {answer.cluster_id} in epoch "
                f"{answer.cluster_epoch}: give it an empty data_dir"
            )
        level = self._image().feature_level
        if not answer.min_feature_level <= level <= answer.max_feature_level:
            raise UnsupportedFeatureError(
                f"coordinator {answer.coordinator_id} supports feature levels {answer.min_feature_level} to "
                f"{answer.max_feature_level}, and the cluster is at {level}"
            )
        learner = as_member(answer, coordinator, voter=False)
        await self._change(lambda quorum: with_learner(quorum, learner))

    async def remove(self, coordinator_id: int) -> None:
        await self._change(lambda quorum: without(quorum, coordinator_id))

    async def transfer_to(self, coordinator_id: int, timeout_s: float = TRANSFER_TIMEOUT_S) -> None:
        if coordinator_id == self._local.id and self._driver.is_active:
            return
        self._driver.transfer(coordinator_id)
        term = self._driver.term
        ends_at = self._clock.monotonic() + timeout_s
        while self._driver.term == term or not self._driver.active_id:
            is_given_up = self._driver.is_active and not self._driver.node.status().transfer_target
            if is_given_up or self._clock.monotonic() >= ends_at:
                raise TimedOutError("the leadership transfer timed out: the other voter did not take over")
            await self._clock.sleep(POLL_INTERVAL_S / 10)

    async def _probe(self, coordinator: CoordinatorAddress) -> ProbeResponse:
        """Ask a coordinator that is being added for its identity and state.

        Raises InvalidQuorumChangeError if that coordinator is unreachable.
        """
        try:
            return await probe_member(self._network, coordinator)
        except UnavailableError as error:
            # Passing on UnavailableError would make the client think that the active coordinator is down.
            raise InvalidQuorumChangeError(error.message) from None

    # --- automatic changes ---

    def start(self, execute: Execute) -> None:
        """Start making automatic quorum changes. `execute` is `Controller.execute`."""
        self._execute = execute
        self._task = asyncio.create_task(self._run(), name="quorum-membership_manager")

    async def close(self) -> None:
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        try:
            while True:
                await self._clock.sleep(POLL_INTERVAL_S)
                if self._driver.is_active:
                    await self._make_due_change()
        except Exception as error:  # otherwise automatic changes would stop silently
            self._on_failure(error)

    async def _make_due_change(self) -> None:
        change = self._due()
        if change is None:
            return
        try:
            async with self._changing:
                await self._commit(change)
        except StreamkeepError as error:
            _logger.warning("could not change the quorum, will retry: %s", error)

    def _due(self) -> QuorumRecord | None:
        image, log = self._image(), self._driver.node.log
        if log.quorum is None or log.quorum_index > self._driver.applied_index or self._changing.locked():
            return None
        status = self._driver.node.status()
        if status.transfer_target or is_outdated(image.feature_level):
            return None
        return next_change(
            View(
                quorum=log.quorum,
                status=status,
                own=self._local.member(voter=True),
                hellos=self._peer_reports.hellos,
                unlisted_directories=self._peer_reports.unlisted_directories(log.quorum),
                feature_level=image.feature_level,
                election_ticks=self._election_ticks,
            )
        )

    async def _change(self, change: Change) -> None:
        """Commit a change of the quorum's members. `change` maps the current quorum to the new one."""
        self._check_active()
        async with self._changing:
            self._check_active()
            quorum = self._driver.node.log.quorum
            assert quorum is not None, "the active coordinator has no quorum"
            await self._commit(change(quorum))

    async def _commit(self, quorum: QuorumRecord) -> None:
        assert self._execute is not None, "the membership manager has not been started"
        before = self._driver.node.log.quorum

        def decide(_: ClusterImage) -> Decision[None]:
            if self._driver.node.log.quorum is not before:  # leadership changed while this was queued
                raise InvalidQuorumChangeError(
                    "the quorum was changed concurrently: check its members and try again"
                )
            return Decision((MetadataRecord(quorum=quorum),), None)

        await self._execute(decide)
        _logger.info("the quorum is now %s; it was %s", _names(quorum), _names(before))

    def _check_active(self) -> None:
        if not self._driver.is_active:
            raise NotActiveError(
                "this coordinator is not the active one", active_address=self._driver.active_address
            )


def _names(quorum: QuorumRecord | None) -> str:
    members: Sequence[QuorumMember] = () if quorum is None else quorum.members
    return ", ".join(
        f"{each.coordinator_id}/{each.directory_id.hex()[:8]}{'' if each.voter else ' (learner)'}"
        for each in members
    )
