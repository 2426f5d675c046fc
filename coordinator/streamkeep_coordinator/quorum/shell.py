"""Builds and connects the components around one coordinator's Raft core."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import NamedTuple

from streamkeep_common.errors import StreamkeepError, from_proto
from streamkeep_common.image import ClusterImage
from streamkeep_common.seams import Clock, Disk, Network, Service, Worker
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_coordinator.consensus import StateMachine
from streamkeep_coordinator.quorum.bootstrap import Bootstrap
from streamkeep_coordinator.quorum.describe import describe_self
from streamkeep_coordinator.quorum.driver import Driver
from streamkeep_coordinator.quorum.formatter import FIRST_STATE, Formatter
from streamkeep_coordinator.quorum.local import LocalCoordinator
from streamkeep_coordinator.quorum.membership_manager import Execute, MembershipManager
from streamkeep_coordinator.quorum.peer_reports import PeerReports
from streamkeep_coordinator.quorum.receiver import RaftReceiver
from streamkeep_coordinator.quorum.snapshot_receiver import Arrived, SnapshotReceiver
from streamkeep_coordinator.quorum.snapshot_sender import SnapshotSender
from streamkeep_coordinator.quorum.transport import Transport
from streamkeep_coordinator.raft import HardState, RaftConfig, RaftLog, RaftNode, Write
from streamkeep_coordinator.storage.directory import DataDirectory
from streamkeep_coordinator.storage.storage import Storage
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.metadata_pb2 import (
    MetadataEntry,
    MetadataRecord,
    NoOpRecord,
    QuorumMember,
    QuorumRecord,
)
from streamkeep_proto.v1.raft_pb2 import RaftEntry, RaftHello, RaftMessage, RaftRefusal

TICKS_PER_HEARTBEAT = 2
SILENCE_TIMEOUTS = 2
"""The number of election timeouts after which a silent peer is considered out of contact."""
ACTIVATION_POLL_S = 0.002

InitialMembers = tuple[tuple[int, str], ...]


_logger = logging.getLogger(__name__)


class QuorumTimes(NamedTuple):
    """The Raft timing settings."""

    heartbeat_ms: int
    election_timeout_ms: int

    @property
    def tick_s(self) -> float:
        return self.heartbeat_ms / TICKS_PER_HEARTBEAT / 1000

    @property
    def silence_s(self) -> float:
        return SILENCE_TIMEOUTS * self.election_timeout_ms / 1000

    @property
    def election_ticks(self) -> int:
        return self.election_timeout_ms * TICKS_PER_HEARTBEAT // self.heartbeat_ms


@dataclass(frozen=True, slots=True, kw_only=True)
class Dependencies:
    """What `QuorumShell` needs from the rest of the coordinator.

    `image` returns the applied cluster metadata and the term of its last entry. `on_failure` receives any
    fatal error.
    """

    directory: DataDirectory
    storage: Storage
    disk: Disk
    network: Network
    clock: Clock
    running_clock: Clock
    """The clock for peer timeouts. It leaves out time in which this process is suspended or blocked."""
    rng: Random
    log_worker: Worker
    snapshot_worker: Worker
    image: Callable[[], tuple[ClusterImage, int]]
    on_older_server: Callable[[str], None]
    """Receives the name of a coordinator that has called, and was refused for running an older release."""
    on_failure: Callable[[Exception], None]


def listed(quorum: QuorumRecord | None, coordinator_id: int) -> QuorumMember | None:
    """Return the quorum member with this id, or None."""
    members = () if quorum is None else quorum.members
    return next((each for each in members if each.coordinator_id == coordinator_id), None)


class OwnMembership:
    """Detects that this coordinator has been removed from the quorum.

    The evidence is a log entry that drops it, or a peer that rejects it as removed. Both are ignored while a
    leader is in contact, because later log entries may add this coordinator back.
    """

    def __init__(
        self,
        driver: Driver,
        local: LocalCoordinator,
        silent_s: Callable[[int, bytes], float],
        silence_s: float,
    ) -> None:
        self._driver = driver
        self._local = local
        # Returns the seconds since a peer's last message.
        self._silent_s = silent_s
        self._silence_s = silence_s
        self._was_member = False

    def quorum_changed(self, quorum: QuorumRecord | None) -> None:
        """Note whether the latest quorum lists this coordinator.

        If it does, and this coordinator has no address to advertise, the listed address is used.
        """
        own = listed(quorum, self._local.id)
        if own is not None and own.directory_id == self._local.directory_id:
            self._was_member = True
            self._local.address = self._local.address or own.address

    def refused(self, refusal: RaftRefusal) -> None:
        """Record this coordinator's removal from the quorum, if that is why a peer rejected it."""
        # A leader that is still in contact may yet add this coordinator back.
        if refusal.error.code == errors_pb2.REMOVED and not self._has_live_leader():
            self._local.note_removed(from_proto(refusal.error).message)

    def tick(self) -> None:
        """Check whether the log says that this coordinator was removed."""
        if self._was_member and self._is_listed_nowhere() and not self._has_live_leader():
            self._local.note_removed("the latest quorum no longer lists it")

    def _is_listed_nowhere(self) -> bool:
        log = self._driver.node.log
        own = [listed(quorum, self._local.id) for quorum in (log.quorum, log.committed_quorum)]
        return all(each is None or each.directory_id != self._local.directory_id for each in own)

    def _has_live_leader(self) -> bool:
        leader = listed(self._driver.node.log.quorum, self._driver.active_id)
        if leader is None or self._driver.active_id == self._local.id:
            return self._driver.active_id == self._local.id
        return self._silent_s(leader.coordinator_id, leader.directory_id) < self._silence_s


class QuorumShell:
    """Runs this coordinator's Raft node and its I/O, starting from the recovered `log` and `hard_state`."""

    def __init__(
        self,
        local: LocalCoordinator,
        log: RaftLog,
        hard_state: HardState,
        times: QuorumTimes,
        dependencies: Dependencies,
    ) -> None:
        self.local = local
        self._times = times
        self._dependencies = dependencies
        self._machine: StateMachine | None = None
        self.driver = Driver(
            self._node(log, hard_state),
            log.base_index,
            local=local,
            output=self,
            clock=dependencies.clock,
            rng=dependencies.rng,
            tick_s=times.tick_s,
            on_failure=dependencies.on_failure,
        )
        self._peer_reports = PeerReports(local)
        network, clock, rng = dependencies.network, dependencies.running_clock, dependencies.rng
        self._transport = Transport(network, clock, rng, local, silence_s=times.silence_s, peers=self)
        self._own_membership = OwnMembership(self.driver, local, self._transport.silent_s, times.silence_s)
        self._assemble_membership(dependencies)
        self._assemble_messaging(dependencies)
        self._waiting_for_cluster: asyncio.Task[None] | None = None
        self._is_only_initial_member = False

    def service(self) -> Service:
        """Return the RaftService that other coordinators call."""
        return self._receiver.service()

    def start(self, machine: StateMachine, execute: Execute, initial_members: InitialMembers) -> None:
        """Start the Raft node and automatic membership changes. `execute` is `Controller.execute`.

        A coordinator that belongs to no cluster forms one with `initial_members`. If there are none, it waits
        until an existing cluster adds it.
        """
        self._machine = machine
        self.driver.start(machine)
        self.membership_manager.start(execute)
        self._is_only_initial_member = [number for number, _ in initial_members] == [self.local.id]
        if initial_members and not self.local.is_formatted:
            waiting = self._bootstrap.wait_for_cluster(initial_members)
            self._waiting_for_cluster = asyncio.create_task(waiting, name="wait-for-cluster")

    async def wait_if_only_voter(self, timeout_s: float) -> None:
        """If this coordinator is the only voter, wait up to `timeout_s` for it to become active."""
        ends_at = self._dependencies.clock.monotonic() + timeout_s
        while (
            not self.driver.is_active
            and self._will_be_alone()
            and self._dependencies.clock.monotonic() < ends_at
        ):
            await self._dependencies.clock.sleep(ACTIVATION_POLL_S)

    async def hand_over(self, timeout_s: float) -> None:
        """If this coordinator is active, transfer leadership before shutdown, waiting up to `timeout_s`."""
        if not self.driver.is_active or self._is_alone():
            return
        try:
            await self.membership_manager.transfer_to(0, timeout_s)
        except StreamkeepError as error:
            _logger.warning("leadership was not handed over before stopping: %s", error.message)

    def hang_up(self) -> None:
        """Close the incoming streams from other coordinators."""
        self._receiver.hang_up()

    async def stop(self) -> None:
        """Stop all components, letting any write in progress finish."""
        await cancel_and_wait(self._waiting_for_cluster)
        await self.membership_manager.close()
        await self.driver.stop()
        await self._sender.close()
        await self._snapshot_receiver.close()
        await self._transport.close()

    # --- instructions from the Raft loop ---

    def send(self, message: RaftMessage) -> None:
        self._transport.send(message)

    def send_snapshot(self, coordinator_id: int, term: int) -> None:
        member = listed(self.driver.node.log.quorum, coordinator_id)
        assert member is not None, "the snapshot's receiver is not a member"
        self._sender.send(member, term)

    def write(self, write: Write) -> Callable[[], Awaitable[None]]:
        arrived = None if write.snapshot is None else self._snapshot_receiver.take(write.snapshot)
        return partial(self._make_durable, write, arrived)

    async def _make_durable(self, write: Write, arrived: Arrived | None) -> None:
        await self._dependencies.log_worker.run(
            partial(_carry_out, self._dependencies.storage, write, arrived)
        )
        if arrived is not None:
            assert self._machine is not None, "the quorum shell has not been started"
            self._machine.install(arrived.image, arrived.id.term)
            self.driver.installed(arrived.id.index)

    def quorum_changed(self, quorum: QuorumRecord | None) -> None:
        self._own_membership.quorum_changed(quorum)
        self._transport.follow(quorum)

    def tick(self) -> None:
        self._transport.tick()
        self._own_membership.tick()

    # --- events from other coordinators ---

    def committed_quorum(self) -> tuple[QuorumRecord | None, int]:
        log = self.driver.node.log
        return log.committed_quorum, log.committed_quorum_index

    async def join(self, cluster_id: str, cluster_epoch: int) -> None:
        await self._formatter.join(cluster_id, cluster_epoch)

    def on_hello(self, hello: RaftHello) -> None:
        self._peer_reports.on_hello(hello)
        self._transport.add_guest(hello)

    def step(self, message: RaftMessage) -> None:
        self._transport.heard(message.sender, message.sender_directory_id)
        self._peer_reports.heard(message.sender, message.sender_directory_id)
        if message.WhichOneof("body") in ("append_request", "heartbeat"):
            self.local.note_member()
        self.driver.step(message)

    def unreachable(self, coordinator_id: int) -> None:
        self.driver.unreachable(coordinator_id)

    def refused(self, member: QuorumMember, refusal: RaftRefusal) -> None:
        self._peer_reports.refused(member, refusal)
        self._own_membership.refused(refusal)

    async def _accept_hello(self, hello: RaftHello) -> None:
        await self._receiver.accept_hello(hello)

    # --- components ---

    def _assemble_membership(self, dependencies: Dependencies) -> None:
        """Create the components that bootstrap a new cluster and that change the quorum's membership."""
        self._formatter = Formatter(
            dependencies.directory,
            dependencies.storage,
            self.local,
            worker=dependencies.log_worker,
            clock=dependencies.clock,
            rng=dependencies.rng,
            on_cluster_created=self._cluster_created,
            on_failure=dependencies.on_failure,
        )
        self._bootstrap = Bootstrap(dependencies.network, dependencies.clock, self.local, self._formatter)
        self.membership_manager = MembershipManager(
            self.driver,
            self.local,
            self._peer_reports,
            self._bootstrap,
            network=dependencies.network,
            clock=dependencies.clock,
            image=lambda: dependencies.image()[0],
            election_ticks=self._times.election_ticks,
            on_failure=dependencies.on_failure,
        )

    def _assemble_messaging(self, dependencies: Dependencies) -> None:
        """Create the components that send snapshots to peers and receive their messages and snapshots."""
        self._sender = SnapshotSender(
            dependencies.network,
            hello_to=self._transport.hello_to,
            image=dependencies.image,
            report=self._snapshot_sent,
        )
        self._snapshot_receiver = SnapshotReceiver(
            dependencies.disk,
            dependencies.directory.path,
            dependencies.snapshot_worker,
            self.local,
            image=lambda: dependencies.image()[0],
            log=lambda: self.driver.node.log,
            accept_hello=self._accept_hello,
            step=self.step,
        )
        self._receiver = RaftReceiver(
            self.local,
            self,
            probe=lambda: describe_self(self.driver, self.local),
            install=self._snapshot_receiver.install,
            on_older_server=dependencies.on_older_server,
        )

    def _cluster_created(self, entry: RaftEntry) -> None:
        self.driver.start_new_cluster(self._node(RaftLog(entries=[entry]), FIRST_STATE))

    def _snapshot_sent(self, coordinator_id: int, succeeded: bool) -> None:  # noqa: FBT001 - a report
        self.driver.snapshot_sent(coordinator_id, succeeded=succeeded)

    def _is_alone(self) -> bool:
        """Return whether this coordinator is the only voter."""
        quorum = self.driver.node.log.quorum
        voters = [] if quorum is None else [each.directory_id for each in quorum.members if each.voter]
        return voters == [self.local.directory_id]

    def _will_be_alone(self) -> bool:
        return self._is_alone() or (self._is_only_initial_member and not self.local.is_formatted)

    def _node(self, log: RaftLog, hard_state: HardState) -> RaftNode:
        config = RaftConfig(
            coordinator_id=self.local.id,
            directory_id=self.local.directory_id,
            election_ticks=self._times.election_ticks,
            heartbeat_ticks=TICKS_PER_HEARTBEAT,
        )
        return RaftNode(
            config, log=log, hard_state=hard_state, rng=self._dependencies.rng, make_no_op=self._no_op
        )

    def _no_op(self, index: int, term: int) -> bytes:
        """Return the serialized no-op entry that starts a term (Raft thesis 3.6.2)."""
        records = [MetadataRecord(no_op=NoOpRecord())]
        entry = MetadataEntry(
            index=index, term=term, time_ms=self._dependencies.clock.now_ms(), records=records
        )
        return entry.SerializeToString()


def _carry_out(storage: Storage, write: Write, arrived: Arrived | None) -> None:
    """Write a received snapshot, log entries and Raft state to disk, and block until they are durable."""
    if arrived is not None:
        storage.install(arrived.file)
    storage.write(hard_state=write.hard_state, truncate_from=write.truncate_from, entries=write.entries)
