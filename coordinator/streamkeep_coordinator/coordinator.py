"""Builds a coordinator's components, and starts and stops them in order."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from random import Random

from streamkeep_common.access.control import AccessControl
from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.image import ClusterImage
from streamkeep_common.seams import Clock, Disk, Network, Service, Worker, Workers
from streamkeep_common.seams.claimed_disk import ClaimedDisk
from streamkeep_common.seams.names import NO_NAMES, Names
from streamkeep_common.seams.running_time import RunningClock
from streamkeep_common.server.listeners import Listeners
from streamkeep_common.server.metrics import Metrics, event_loop_lag
from streamkeep_common.server.readiness import readiness
from streamkeep_common.settings import COORDINATOR_SETTINGS, CoordinatorSettings, Origin
from streamkeep_coordinator.active_tasks import ActiveTasks
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.images import Images
from streamkeep_coordinator.lost_brokers import Replacing
from streamkeep_coordinator.metadata.defaults import TopicDefaults
from streamkeep_coordinator.metrics import CoordinatorMetrics
from streamkeep_coordinator.quorum.local import LocalCoordinator
from streamkeep_coordinator.quorum.participation import Participation
from streamkeep_coordinator.quorum.shell import Dependencies, InitialMembers, QuorumShell, QuorumTimes
from streamkeep_coordinator.raft import LostEntriesError
from streamkeep_coordinator.recovery import Found, may_create_cluster, recover
from streamkeep_coordinator.services.access import AccessService
from streamkeep_coordinator.services.access_rules import COORDINATOR_RULES
from streamkeep_coordinator.services.admin import AdminService
from streamkeep_coordinator.services.describe import Describer
from streamkeep_coordinator.services.metadata import MetadataService
from streamkeep_coordinator.services.quorum import QuorumService
from streamkeep_coordinator.services.reads import Reads
from streamkeep_coordinator.services.session import SessionService
from streamkeep_coordinator.sessions import SessionTimes
from streamkeep_coordinator.snapshotter import Snapshotter
from streamkeep_coordinator.state_machine import MetadataMachine
from streamkeep_coordinator.storage.directory import DataDirectory
from streamkeep_coordinator.storage.storage import Storage

_logger = logging.getLogger(__name__)

MIN_HEARTBEATS_PER_TIMEOUT = 4
HAND_OVER_S = 0.5
"""How long a stopping coordinator waits to transfer Raft leadership. A transfer is normally much faster."""
MIN_BROKER_HEARTBEATS_PER_TIMEOUT = 2
ALONE_S = 2.0
"""How long `start` waits for a cluster's only voter to become active."""


class Coordinator:
    """One coordinator process.

    `on_failure` is called with any fatal error. `origins` gives the source of each non-default setting, for
    requests that describe the settings.
    """

    def __init__(
        self,
        settings: CoordinatorSettings,
        *,
        clock: Clock,
        rng: Random,
        disk: Disk,
        network: Network,
        workers: Workers,
        metrics: Metrics,
        on_failure: Callable[[Exception], None],
        origins: Mapping[str, Origin] | None = None,
        names: Names = NO_NAMES,
    ) -> None:
        self._settings = settings
        self._origins = origins or {}
        self._clock = clock
        self._event_loop_lag = event_loop_lag(metrics)
        self._running_clock = RunningClock(clock, self._lagged)
        self._rng = rng
        self._disk = ClaimedDisk(disk)
        self._network = network
        self._names = names
        self._workers = workers
        self._registry = metrics
        self._metrics = CoordinatorMetrics(metrics)
        self._report_failure = on_failure
        self._lost: LostEntriesError | None = None
        self._directory = DataDirectory(self._disk, settings.data_dir, rng)
        self._started: list[Worker] = []
        self._storage: Storage | None = None
        self._images: Images | None = None
        self._quorum: QuorumShell | None = None
        self._active_tasks: ActiveTasks | None = None
        self._snapshotter: Snapshotter | None = None
        self._listener: Listeners | None = None
        self._participation: Participation | None = None
        self._is_stopping = False
        self._access = self._make_access(metrics)

    def _lagged(self, seconds: float) -> None:
        self._event_loop_lag.observe(seconds)
        if self._active_tasks is not None:
            self._active_tasks.echoes.lagged(seconds)

    def _make_access(self, metrics: Metrics) -> AccessControl:
        return AccessControl(
            f"coordinator {self._settings.id}",
            self._settings,
            image=lambda: ClusterImage() if self._images is None else self._images.committed,
            is_loaded=lambda: self._participation is not None and self._participation.has_caught_up,
            clock=self._clock,
            disk=self._disk,
            workers=self._workers,
            metrics=metrics,
        )

    @property
    def address(self) -> str:
        """The host:port on which the coordinator listens. Available after `start`."""
        assert self._listener is not None, "the coordinator has not started"
        return self._listener.address

    async def start(self) -> None:
        """Recover from disk, start serving and join the quorum.

        This does not wait for an election, unless this coordinator is the only voter. Raises StreamkeepError
        if the data directory cannot be used, or OSError if the address cannot be bound.
        """
        settings = self._settings
        _check_session_times(settings)
        found = recover(self._disk, self._directory, settings.id)
        self._running_clock.start()
        self._storage = found.storage
        images = self._images = Images(found.image, found.image_term)
        quorum = self._quorum = self._make_quorum(found, images)
        self._participation = Participation(quorum.driver, quorum.local)
        controller = Controller(
            images,
            quorum.driver,
            self._clock,
            planner=self._start_worker("metadata-planner"),
            on_latency=self._metrics.commit_seconds.observe,
        )
        active_tasks = self._active_tasks = self._make_active_tasks(controller, quorum)
        snapshotter = self._snapshotter = self._make_snapshotter(found.storage, images, quorum)
        machine = MetadataMachine(
            images,
            controller,
            active_tasks,
            on_commit=snapshotter.committed,
            on_activate=self._metrics.activations.inc,
            on_elected=lambda kind: self._metrics.elections.labels(kind.value).inc(),
        )
        listeners = self._listener = Listeners(
            self._registry,
            is_another_server=lambda address: self._is_another_server(images.committed, address),
        )
        services = self._services(images, controller, quorum, active_tasks)
        services.append(listeners.settings_service(COORDINATOR_SETTINGS, settings, self._origins))
        await self._listen(listeners, services, images, quorum)
        self._export_metrics(images, quorum, active_tasks)
        quorum.start(machine, controller.execute, self._initial_members(found))
        if settings.names_servers:
            self._participation.retry_in_background(self._clock)
        await quorum.wait_if_only_voter(ALONE_S)

    def _export_metrics(self, images: Images, quorum: QuorumShell, active_tasks: ActiveTasks) -> None:
        self._metrics.watch_image(lambda: images.committed, lambda: active_tasks.open_sessions)
        self._metrics.watch_set_aside(lambda: images.committed, lambda: active_tasks.doubts)
        self._metrics.watch_quorum(
            quorum.driver, quorum.membership_manager, role=lambda: quorum.driver.node.role.value
        )

    async def _listen(
        self, listeners: Listeners, services: Sequence[Service], images: Images, quorum: QuorumShell
    ) -> None:
        self._names.follow(lambda: images.committed)
        self._access.start()
        services = self._access.guard(services, COORDINATOR_RULES)
        await listeners.start(
            self._network, self._settings.all_listeners, services, lambda: images.committed, self._access
        )
        quorum.local.address = self._own_address(listeners.address)
        quorum.local.listeners = listeners.further

    @property
    def is_ready(self) -> bool:
        """Whether this coordinator has rejoined the quorum, so that a rolling restart can move on."""
        return not self._is_stopping and self._participation is not None and self._participation.is_proven

    async def stop(self) -> None:
        """Shut down: transfer Raft leadership, close open streams, and finish the requests in flight.

        Broker sessions end with an error, but the brokers are not fenced.
        """
        self._is_stopping = True
        if self._participation is not None:
            await self._participation.stop()
        if self._quorum is not None:
            await self._quorum.hand_over(HAND_OVER_S)
        if self._images is not None:
            self._images.feed.close()
        if self._active_tasks is not None:
            await self._active_tasks.close()
        if self._quorum is not None:
            self._quorum.hang_up()
        if self._listener is not None:
            await self._listener.stop(self._settings.stop_timeout_ms / 1000)
        if self._quorum is not None:
            await self._quorum.stop()
        if self._snapshotter is not None:
            await self._snapshotter.close()
        await self._access.stop()
        self._running_clock.stop()
        for worker in self._started:
            await worker.close()
        if self._storage is not None:
            self._storage.close()
        if self._lost is not None:
            _logger.error("quarantining the damaged data of coordinator %d", self._settings.id)
            self._directory.quarantine(str(self._lost))
        self._directory.close()

    def _make_quorum(self, found: Found, images: Images) -> QuorumShell:
        settings = self._settings
        self._log_worker = self._start_worker("metadata-log")
        self._snapshot_worker = self._start_worker("metadata-snapshot")
        return QuorumShell(
            LocalCoordinator(found.identity, "", trouble=found.trouble),
            found.log,
            found.hard_state,
            _quorum_times(settings),
            Dependencies(
                directory=self._directory,
                storage=found.storage,
                disk=self._disk,
                network=self._network,
                clock=self._clock,
                running_clock=self._running_clock,
                rng=self._rng,
                log_worker=self._log_worker,
                snapshot_worker=self._snapshot_worker,
                image=lambda: (images.committed, images.committed_term),
                on_older_server=self._older_server_called,
                on_failure=self._on_failure,
            ),
        )

    def _older_server_called(self, server: str) -> None:
        assert self._active_tasks is not None, "the coordinator listens only once it has been assembled"
        self._active_tasks.upgrade.older_server_called(server)

    def _make_active_tasks(self, controller: Controller, quorum: QuorumShell) -> ActiveTasks:
        times = SessionTimes(
            timeout_s=self._settings.session_timeout_ms / 1000,
            grace_s=self._settings.session_grace_ms / 1000,
            reopen_s=self._settings.session_reopen_ms / 1000,
        )
        after_s, rate_bytes = (
            self._settings.replace_broker_after_ms / 1000,
            self._settings.replace_broker_rate_bytes,
        )
        return ActiveTasks(
            controller,
            quorum.driver,
            self._running_clock,
            times,
            balance_s=self._settings.leader_balance_ms / 1000,
            network=self._network,
            replacing=Replacing(after_s, rate_bytes, self._network) if after_s else None,
            defaults=_topic_defaults(self._settings),
            on_failure=self._on_failure,
        )

    def _make_snapshotter(self, storage: Storage, images: Images, quorum: QuorumShell) -> Snapshotter:
        return Snapshotter(
            self._disk,
            self._settings.data_dir,
            storage,
            images,
            worker=self._snapshot_worker,
            log_worker=self._log_worker,
            after_entries=self._settings.snapshot_entries,
            compact=quorum.driver.compact,
            on_failure=self._on_failure,
        )

    def _services(
        self, images: Images, controller: Controller, quorum: QuorumShell, active_tasks: ActiveTasks
    ) -> list[Service]:
        settings = self._settings
        describer = Describer(quorum.driver, settings.id, lambda: quorum.local.address)
        sessions = SessionService(
            controller,
            quorum.driver,
            active_tasks,
            self._running_clock,
            session_timeout_ms=settings.session_timeout_ms,
            heartbeat_interval_ms=settings.heartbeat_interval_ms,
        )
        defaults = _topic_defaults(settings)
        return [
            MetadataService(images, controller, quorum.driver, describer).service(),
            AdminService(
                controller,
                quorum.driver,
                describer,
                self._rng,
                defaults=defaults,
                active_tasks=active_tasks,
                clock=self._clock,
            ).service(),
            AccessService(controller, Reads(controller, quorum.driver), settings).service(),
            sessions.service(),
            quorum.service(),
            QuorumService(quorum.membership_manager, quorum.driver).service(),
            readiness(lambda: self.is_ready),
        ]

    def _is_another_server(self, image: ClusterImage, address: str) -> bool:
        """An address that no server advertises may be a load balancer's, and then stands for this one too."""
        members = () if image.quorum is None else image.quorum.members
        owners = {
            member.coordinator_id
            for member in members
            if address in (member.address, *(each.address for each in member.listeners))
        }
        return self._settings.id not in owners if owners else address in image.server_addresses

    def _own_address(self, listening: str) -> str:
        """Return the address to advertise to other coordinators, or "" if only a wildcard address is known.

        Without an advertised address, the others use the one that they have on record for this coordinator.
        """
        named = dict(self._settings.initial_members).get(self._settings.id, "")
        is_wildcard = listening.rpartition(":")[0] in ("0.0.0.0", "[::]")  # noqa: S104 - only looked at
        return self._settings.advertised or named or ("" if is_wildcard else listening)

    def _initial_members(self, found: Found) -> InitialMembers:
        """Return the configured members with which to create a new cluster.

        Returns no members if this coordinator has lost its data and may have belonged to a cluster before, so
        that it does not create a second one.
        """
        members = self._settings.initial_members
        if (
            not members
            or found.identity.cluster_id
            or may_create_cluster(self._disk, self._settings.data_dir)
        ):
            return members
        _logger.warning(
            "coordinator %d has lost its data and will not create a new cluster automatically: waiting to "
            "be re-added by the other coordinators, or for `streamctl quorum add` or `streamctl cluster "
            "init`",
            self._settings.id,
        )
        return ()

    def _on_failure(self, error: Exception) -> None:
        """Report a fatal error, and note whether the data directory has lost log entries.

        A restart with such a directory would fail again, so its files are later moved aside (quarantined).
        The coordinator then starts with an empty directory, and the other members add it back to the quorum.
        """
        if isinstance(error, LostEntriesError):
            self._lost = error
        self._report_failure(error)

    def _start_worker(self, name: str) -> Worker:
        worker = self._workers.start(name)
        self._started.append(worker)
        return worker


def _topic_defaults(settings: CoordinatorSettings) -> TopicDefaults:
    return TopicDefaults(
        partitions=settings.default_partitions,
        replication_factor=settings.default_replication_factor,
        min_insync_replicas=settings.default_min_insync_replicas,
    )


def _quorum_times(settings: CoordinatorSettings) -> QuorumTimes:
    """Return the Raft timings from the settings.

    Raises InvalidSettingError if the election timeout is so short that a late heartbeat or two would cause an
    election.
    """
    if settings.election_timeout_ms < MIN_HEARTBEATS_PER_TIMEOUT * settings.raft_heartbeat_ms:
        raise InvalidSettingError(
            f"election_timeout_ms is {settings.election_timeout_ms}: it has to be at least "
            f"{MIN_HEARTBEATS_PER_TIMEOUT} times raft_heartbeat_ms, which is {settings.raft_heartbeat_ms}"
        )
    return QuorumTimes(settings.raft_heartbeat_ms, settings.election_timeout_ms)


def _check_session_times(settings: CoordinatorSettings) -> None:
    """Raise InvalidSettingError if the session timeout is too short for the heartbeat interval."""
    if settings.session_timeout_ms < MIN_BROKER_HEARTBEATS_PER_TIMEOUT * settings.heartbeat_interval_ms:
        raise InvalidSettingError(
            f"session_timeout_ms is {settings.session_timeout_ms}: it has to be at least "
            f"{MIN_BROKER_HEARTBEATS_PER_TIMEOUT} times heartbeat_interval_ms, which is "
            f"{settings.heartbeat_interval_ms}"
        )
