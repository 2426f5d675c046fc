"""Times brokers' absences on the active coordinator, and has the replicas of lost brokers rebuilt."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from typing import NamedTuple

from streamkeep_common.errors import StreamkeepError
from streamkeep_common.image import BrokerImage, ClusterImage
from streamkeep_common.seams import Clock, Network
from streamkeep_common.tasks import BackgroundTasks
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.log_dirs import describe_log_dirs
from streamkeep_coordinator.metadata.placement.replacement import Obstacle, is_copying, replace_lost
from streamkeep_proto.v1.vitals_pb2 import ABSENT_BROKER, Doubt

POLL_S = 1.0
RETRY_S = 10.0
"""The pause after a plan that could begin no move. Each plan asks all brokers for their log directories."""
REPORT_AFTER_S = 60.0
"""An absence that is shorter than this is probably a restart, and needs no advice."""

_logger = logging.getLogger(__name__)


class Replacing(NamedTuple):
    """When a fenced broker counts as lost, how fast its replicas are rebuilt, and how to reach the others."""

    after_s: float
    rate_bytes: int
    network: Network


class LostBrokers:
    """Starts the moves that replace lost brokers, unless `replacing` is None. Errors go to `on_failure`.

    An absence counts from when this coordinator first saw it, so a new active coordinator waits anew.
    """

    def __init__(
        self,
        controller: Controller,
        clock: Clock,
        replacing: Replacing | None,
        *,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._controller, self._clock, self._replacing = controller, clock, replacing
        self._absent: dict[int, tuple[float, BrokerImage]] = {}
        """Since when each fenced broker has been unchanged, and what it was then."""
        self._obstacles: Mapping[int, Counter[Obstacle]] = {}
        self._next_batch_s = 0.0
        self._tasks = BackgroundTasks("replacing lost brokers", on_failure)

    def start(self) -> None:
        self._tasks.spawn(self._run)

    def end(self) -> None:
        """Cancel the task. Called when this coordinator stops being active."""
        self._tasks.cancel()

    async def wait_ended(self) -> None:
        """Wait for the task that `end` cancelled to finish."""
        await self._tasks.wait_ended()

    @property
    def doubts(self) -> list[Doubt]:
        """What happens to the replicas of each broker that has been fenced for some time."""
        wait_s = min(REPORT_AFTER_S, self._replacing.after_s) if self._replacing else REPORT_AFTER_S
        image = self._controller.image
        return [
            Doubt(kind=ABSENT_BROKER, broker_ids=[each], text=self._prospect(each))
            for each in self._absent_for(wait_s)
            if not image.is_live(each) and (self._replacing or each in image.replica_counts)
        ]

    def _prospect(self, broker_id: int) -> str:
        if self._replacing is None:
            return (
                "its replicas are not rebuilt elsewhere; if it is gone for good, run `streamctl broker "
                f"decommission {broker_id}`. With the setting replace_broker_after_ms, the coordinators "
                "rebuild them by themselves"
            )
        if not (left := self._controller.image.replica_counts.get(broker_id)):
            return (
                "has no replicas left (replace_broker_after_ms); if it is gone for good, run "
                f"`streamctl broker decommission {broker_id}`"
            )
        left_s = self._absent[broker_id][0] + self._replacing.after_s - self._clock.monotonic()
        if left_s > 0:
            return f"its replicas will be rebuilt elsewhere in {left_s:.0f} s (replace_broker_after_ms)"
        if obstacles := self._obstacles.get(broker_id):
            reasons = "; ".join(f"for {count}, {each.value}" for each, count in obstacles.items())
            return f"its replicas cannot be rebuilt elsewhere yet (replace_broker_after_ms): {reasons}"
        return f"its replicas are being rebuilt elsewhere (replace_broker_after_ms); {left} to go"

    def _absent_for(self, seconds: float) -> list[int]:
        """Return the brokers that have been fenced for so long, the earliest first."""
        latest_s = self._clock.monotonic() - seconds
        return [number for number, (since_s, _) in self._absent.items() if since_s <= latest_s]

    async def _run(self) -> None:
        while True:
            await self._clock.sleep(POLL_S)
            image = self._controller.image
            self._note_absences(image)
            if self._replacing is None:
                continue
            lost = [
                each for each in self._absent_for(self._replacing.after_s) if each in image.replica_counts
            ]
            if lost and self._clock.monotonic() >= self._next_batch_s and not is_copying(image, lost):
                await self._begin_batch(self._replacing)

    def _note_absences(self, image: ClusterImage) -> None:
        # A broker that has returned and left between two polls is another object in the image.
        self._absent = {
            number: since for number, since in self._absent.items() if image.brokers.get(number) is since[1]
        }
        for number, broker in image.brokers.items():
            if broker.fenced:
                self._absent.setdefault(number, (self._clock.monotonic(), broker))

    async def _begin_batch(self, replacing: Replacing) -> None:
        dirs = await describe_log_dirs(replacing.network, self._controller.image)
        self._note_absences(self._controller.image)
        lost = self._absent_for(replacing.after_s)
        command = partial(replace_lost, lost=lost, dirs=dirs, rate_bytes=replacing.rate_bytes)
        self._next_batch_s = self._clock.monotonic() + RETRY_S
        try:
            batch = (await self._controller.execute(command, is_long=True)).answer
        except StreamkeepError as error:
            _logger.warning("could not rebuild the replicas of lost brokers, will retry: %s", error)
            return
        self._obstacles = batch.obstacles
        if batch.moves:
            # Small replicas are copied at full speed, so the rate must also hold between batches.
            self._next_batch_s = self._clock.monotonic() + batch.size_bytes / replacing.rate_bytes
            _logger.warning(
                "broker %d is lost: rebuilding %d of its replicas elsewhere", batch.broker_id, batch.moves
            )
