"""Judges the brokers' reports a few times a second on the active coordinator, and commits the verdicts."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from functools import partial

from streamkeep_common.errors import StreamkeepError
from streamkeep_common.image import ClusterImage
from streamkeep_common.image.set_aside import is_needed, sets_aside
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import BackgroundTasks
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.metadata.set_aside import mark_broker, stand_in
from streamkeep_coordinator.session_manager import SessionManager
from streamkeep_coordinator.triage.evidence import Patient, Patients
from streamkeep_coordinator.triage.verdicts import Triage
from streamkeep_proto.v1.metadata_pb2 import SetAside
from streamkeep_proto.v1.vitals_pb2 import Doubt, Vitals

ROUND_S = 0.25

_UNHEARD = (-math.inf, Vitals())

_logger = logging.getLogger(__name__)


class Rounds:
    """Sets brokers aside and takes them back. `doubts` holds the trouble that has no verdict.

    `lag_s` returns this coordinator's lag, and `resign` hands its leadership to the given one, or to any for
    0. `on_failure` is called with any unexpected error.
    """

    def __init__(
        self,
        controller: Controller,
        sessions: SessionManager,
        clock: Clock,
        *,
        timeout_s: float,
        lag_s: Callable[[], float],
        resign: Callable[[int], None],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self.doubts: list[Doubt] = []
        self._controller, self._sessions, self._clock = controller, sessions, clock
        self._timeout_s, self._lag_s, self._resign = timeout_s, lag_s, resign
        self._triage = Triage(timeout_s)
        self._tasks = BackgroundTasks("setting brokers aside", on_failure)

    def start(self) -> None:
        self._tasks.spawn(self._run)

    def end(self) -> None:
        """Cancel the task. Called when this coordinator stops being active."""
        self._tasks.cancel()

    async def wait_ended(self) -> None:
        """Wait for the task that `end` cancelled to finish."""
        await self._tasks.wait_ended()

    def start_afresh(self) -> None:
        """Forget the evidence and the relapses, because an operator has stepped in."""
        self._triage, self.doubts = Triage(self._timeout_s), []

    async def _run(self) -> None:
        while True:
            await self._clock.sleep(ROUND_S)
            if sets_aside(self._controller.image):
                try:
                    await self._judge()
                    await self._find_stand_ins()
                except StreamkeepError as error:
                    _logger.warning("could not change which brokers are set aside, will retry: %s", error)

    async def _judge(self) -> None:
        image = self._controller.image
        verdicts = self._triage.decide(
            self._patients(image), self._clock.monotonic(), own_lag_s=self._lag_s()
        )
        self.doubts = verdicts.doubts
        may_hand_over = verdicts.successor and not any(is_needed(image, each) for each in verdicts.stranded)
        if verdicts.suspects_coordinator or may_hand_over:
            self._resign(verdicts.successor)
        for broker_id, mark in verdicts.changes.items():
            await self._mark(broker_id, mark)

    def _patients(self, image: ClusterImage) -> Patients:
        return {
            key: Patient(
                each.machine,
                *self._sessions.vitals.get(key, _UNHEARD),
                mark=each.set_aside,
                leaders=image.leader_counts.get(key, 0),
            )
            for key, each in image.brokers.items()
            if not each.fenced and key not in self._sessions.leaving
        }

    async def _mark(self, broker_id: int, mark: SetAside | None) -> None:
        if mark is not None:
            mark.since_ms = self._controller.now_ms()
        command = partial(mark_broker, broker_id=broker_id, mark=mark, leaving=self._sessions.leaving)
        if (await self._sessions.execute_for(command, broker_id)).answer:
            if mark is None:
                _logger.info("broker %d is no longer set aside", broker_id)
            else:
                _logger.warning("broker %d is set aside: %s", broker_id, mark.reason)

    async def _find_stand_ins(self) -> None:
        """Let the brokers that are set aside rejoin the ISRs that are about to lose a stopping broker."""
        image = self._controller.image
        stopping = sorted(filter(image.is_live, self._sessions.stopping))
        for broker_id, broker in image.brokers.items():
            others = [each for each in stopping if each != broker_id]
            if broker.set_aside is not None and list(broker.set_aside.stands_in_for) != others:
                command = partial(
                    stand_in, broker_id=broker_id, others=others, leaving=self._sessions.leaving
                )
                await self._sessions.execute_for(command, broker_id)
