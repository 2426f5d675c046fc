"""The background work of the active coordinator.

It fences unresponsive brokers, sets sick ones aside, replaces lost ones, elects partition leaders, adds
replicas to growing topics, and removes closed ones.
"""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial

from streamkeep_common.errors import ShuttingDownError, StreamkeepError
from streamkeep_common.minimum_level import is_outdated
from streamkeep_common.seams import Clock, Network
from streamkeep_common.server.echoes import Echoes
from streamkeep_common.tasks import BackgroundTasks
from streamkeep_coordinator.automatic_elections import AutomaticElections
from streamkeep_coordinator.automatic_upgrade import AutomaticUpgrade
from streamkeep_coordinator.closed_topics import ClosedTopics
from streamkeep_coordinator.consensus import Consensus
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.log_dirs import describe_log_dirs
from streamkeep_coordinator.lost_brokers import LostBrokers, Replacing
from streamkeep_coordinator.metadata import Decision
from streamkeep_coordinator.metadata.defaults import NO_DEFAULTS, TopicDefaults
from streamkeep_coordinator.metadata.internal_topics import add_replicas, crowding_a_rack, lacking_replicas
from streamkeep_coordinator.metadata.placement.growth import can_grow, grow_topics
from streamkeep_coordinator.metadata.placement.plans import repair_racks
from streamkeep_coordinator.session_manager import SessionManager
from streamkeep_coordinator.sessions import SessionTimes
from streamkeep_coordinator.triage.rounds import Rounds
from streamkeep_proto.v1.coordinator_pb2 import ReassignPartitionsResponse
from streamkeep_proto.v1.vitals_pb2 import DiskVitals, Doubt

POLL_INTERVAL_S = 5.0
"""How often to check whether topics can get more replicas.

The interval is long so that brokers that join at about the same time are usually all seen by one check.
"""

NO_ROOM_RETRY_S = 60.0

RESIGNING_S = 2.0
"""How long a resignation is attempted, because the transfer has to cross those links too."""
RESIGN_EVERY_S = 60.0
"""The least time between two resignations over broken links, in case the other coordinators have them too."""

_logger = logging.getLogger(__name__)


class ReplicaUpkeep:
    """Extends internal topics, and those with a replica goal, to the brokers that join.

    Fatal errors go to `on_failure`.
    """

    def __init__(
        self,
        controller: Controller,
        clock: Clock,
        network: Network,
        *,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._network = network
        self._grow_at_s = 0.0
        self._controller = controller
        self._clock = clock
        self._tasks = BackgroundTasks("adding replicas to growing topics", on_failure)

    def start(self) -> None:
        self._tasks.spawn(self._keep_replicated)

    def end(self) -> None:
        """Cancel the task. Called when this coordinator stops being active."""
        self._tasks.cancel()

    async def wait_ended(self) -> None:
        """Wait for the task that `end` cancelled to finish."""
        await self._tasks.wait_ended()

    async def _keep_replicated(self) -> None:
        while True:
            await self._clock.sleep(POLL_INTERVAL_S)
            if (topic := lacking_replicas(self._controller.image)) is not None:
                await self._move(add_replicas, topic.name, "more brokers are available: expanding")
            elif (topic := crowding_a_rack(self._controller.image)) is not None:
                await self._move(repair_racks, topic.name, "more racks are available: spreading")
            if self._clock.monotonic() >= self._grow_at_s and can_grow(self._controller.image):
                await self._grow()

    async def _grow(self) -> None:
        dirs = await describe_log_dirs(self._network, self._controller.image)
        try:
            done = await self._controller.execute(partial(grow_topics, dirs=dirs))
        except StreamkeepError as error:
            _logger.warning("could not add replicas to growing topics, will retry: %s", error)
            return
        begun = Counter(each.topic for each in done.answer.outcomes if not each.HasField("error"))
        if not done.answer.outcomes and can_grow(self._controller.image):
            _logger.warning("some topics cannot grow to their replication factor: no other broker has room")
            self._grow_at_s = self._clock.monotonic() + NO_ROOM_RETRY_S
        for name, count in begun.items():
            _logger.info("more brokers are available: adding replicas to %d partitions of %s", count, name)

    async def _move(
        self, command: Callable[..., Decision[ReassignPartitionsResponse]], name: str, doing: str
    ) -> None:
        try:
            done = await self._controller.execute(partial(command, name=name))
        except StreamkeepError as error:
            _logger.warning("could not add replicas to %s, will retry: %s", name, error)
            return
        begun = [each for each in done.answer.outcomes if not each.HasField("error")]
        if begun:
            replicas = len(begun[0].to_replicas)
            _logger.info("%s %d partitions of %s to %d replicas", doing, len(begun), name, replicas)


class ActiveTasks:
    """Runs the background tasks that only the active coordinator may run.

    They manage broker sessions, elect partition leaders and add replicas to growing topics. `balance_s` is
    the interval between preferred leader elections. `on_failure` is called if a task fails unexpectedly.
    """

    def __init__(
        self,
        controller: Controller,
        consensus: Consensus,
        clock: Clock,
        times: SessionTimes,
        *,
        balance_s: float,
        network: Network,
        replacing: Replacing | None = None,
        defaults: TopicDefaults = NO_DEFAULTS,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self.echoes = Echoes()
        self.upgrade = AutomaticUpgrade(
            controller, clock, defaults, quiet_s=times.timeout_s, on_failure=on_failure
        )
        self._rounds: Rounds | None = None
        self._resigned_at = -math.inf
        self._controller = controller
        self._consensus = consensus
        self._clock = clock
        self._times = times
        self._balance_s = balance_s
        self._network = network
        self._replacing = replacing
        self._lost_brokers: LostBrokers | None = None
        self._on_failure = on_failure
        self._session_manager: SessionManager | None = None
        self._elections: AutomaticElections | None = None
        self._upkeep: ReplicaUpkeep | None = None
        self._closed_topics: ClosedTopics | None = None
        self._ended: list[
            ClosedTopics | SessionManager | AutomaticElections | ReplicaUpkeep | Rounds | LostBrokers
        ] = []

    @property
    def open_sessions(self) -> int:
        return 0 if self._session_manager is None else self._session_manager.sessions.open_count

    def session_manager(self) -> SessionManager:
        """Return the manager of broker sessions.

        Raises an error such as NotActiveError if this coordinator is not the active one.
        """
        if self._session_manager is None:
            raise self._controller.refusal()
        return self._session_manager

    async def unheard_brokers(self) -> set[int]:
        """Return the brokers that this coordinator, if it is active, knows to be live only from its log."""
        return set() if self._session_manager is None else await self._session_manager.unheard_brokers()

    def broker_version(self, broker_id: int) -> str:
        """Return the version of a broker that has a session with this coordinator, or an empty string."""
        manager = self._session_manager
        return manager.versions[broker_id] if manager is not None and broker_id in manager.streams else ""

    def broker_disks(self, broker_id: int) -> Sequence[DiskVitals]:
        """Return the flush times of a broker that has a session with this coordinator."""
        manager = self._session_manager
        if manager is None or broker_id not in manager.streams or broker_id not in manager.vitals:
            return ()
        return manager.vitals[broker_id][1].disks

    @property
    def doubts(self) -> Sequence[Doubt]:
        """The trouble for which no broker is set aside, if this coordinator is the active one."""
        if self._rounds is None or self._lost_brokers is None:
            return ()
        return [*self._rounds.doubts, *self._lost_brokers.doubts]

    def judge_afresh(self) -> None:
        """Forget the evidence against all brokers, and their relapses."""
        if self._rounds is not None:
            self._rounds.start_afresh()

    def automatic_elections(self) -> AutomaticElections:
        """Return the task that runs automatic leader elections.

        Raises an error such as NotActiveError if this coordinator is not the active one.
        """
        if self._elections is None:
            raise self._controller.refusal()
        return self._elections

    def begin(self) -> None:
        """Start the tasks. Called when this coordinator becomes active.

        On outdated metadata this starts only its upgrade, and must be called again when that is committed.
        """
        assert self._session_manager is None, "the active tasks are already running"
        if is_outdated(self._controller.image.feature_level):
            self.upgrade.start()
            return
        self._session_manager = SessionManager(
            self._controller,
            self._clock,
            self._times,
            transfer_leadership=self._transfer_leadership,
            on_failure=self._on_failure,
        )
        self._elections = AutomaticElections(
            self._controller,
            self._clock,
            balance_s=self._balance_s,
            unready=self._session_manager.unready,
            on_failure=self._on_failure,
        )
        self._upkeep = ReplicaUpkeep(
            self._controller, self._clock, self._network, on_failure=self._on_failure
        )
        self._rounds = Rounds(
            self._controller,
            self._session_manager,
            self._clock,
            timeout_s=self._times.timeout_s,
            lag_s=lambda: self.echoes.lag_s,
            resign=self._resign,
            on_failure=self._on_failure,
        )
        self._lost_brokers = LostBrokers(
            self._controller, self._clock, self._replacing, on_failure=self._on_failure
        )
        self._closed_topics = ClosedTopics(self._controller, self._clock, on_failure=self._on_failure)
        self._closed_topics.start()
        self._lost_brokers.start()
        self._rounds.start()
        self._session_manager.start()
        self._elections.start()
        self._upkeep.start()

    def end(self, error: StreamkeepError) -> None:
        """Stop the tasks, if they are running, and end all broker sessions with `error`."""
        self.upgrade.end()
        if (
            self._session_manager is not None
            and self._elections is not None
            and self._upkeep is not None
            and self._rounds is not None
            and self._lost_brokers is not None
            and self._closed_topics is not None
        ):
            self._session_manager.end(error)
            self._elections.end()
            self._upkeep.end()
            self._rounds.end()
            self._lost_brokers.end()
            self._closed_topics.end()
            self._ended = [
                self._closed_topics,
                self._session_manager,
                self._elections,
                self._upkeep,
                self._rounds,
                self._lost_brokers,
            ]
            self._session_manager = self._elections = self._upkeep = self._rounds = None
            self._lost_brokers = self._closed_topics = None

    async def close(self) -> None:
        """Stop the tasks and wait for them to finish. Called at shutdown."""
        self.end(ShuttingDownError())
        self.echoes.close()
        await self.upgrade.wait_ended()
        for ended in self._ended:
            await ended.wait_ended()

    def _resign(self, successor: int) -> None:
        if self._clock.monotonic() - self._resigned_at >= RESIGN_EVERY_S:
            self._resigned_at = self._clock.monotonic()
        if self._clock.monotonic() - self._resigned_at <= RESIGNING_S:
            self._transfer_leadership(
                "the links of half of the machines to this coordinator are failing", successor
            )

    def _transfer_leadership(self, reason: str = "lost contact with all brokers", to: int = 0) -> None:
        _logger.warning("%s; transferring leadership to another coordinator", reason)
        try:
            self._consensus.transfer(to)
        except StreamkeepError as error:
            _logger.warning("could not transfer leadership: %s", error)
