"""Leader elections that the active coordinator starts automatically.

Unclean recovery (KIP-966) runs once the candidate replicas have reported their log end offsets. Preferred
leader elections keep leadership balanced. All state is discarded when this coordinator stops being active.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from itertools import islice

from streamkeep_common.errors import StreamkeepError
from streamkeep_common.image import ClusterImage, PartitionImage
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import BackgroundTasks
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.metadata.leadership.elect_leaders import balance_leaders, unbalanced
from streamkeep_coordinator.metadata.leadership.unclean_recovery import (
    Key,
    UncleanRecovery,
    Winner,
    all_live_replicas_reported,
    elect_winners,
    furthest,
)
from streamkeep_proto.v1.coordinator_pb2 import (
    ReportReplicasRequest,
    ReportReplicasResponse,
    TopicPartitionName,
)

POLL_INTERVAL_S = 0.1
"""How often to check whether the replicas of a leaderless partition have reported their log end offsets.

A partition with an empty ISR and ELR needs these reports to elect the replica with the longest log.
"""

REPORTS_TIMEOUT_S = 3.0
"""How long an unclean election waits for replicas to report their log end offsets.

It is long enough for brokers to find a new active coordinator and report to it.
"""

MAX_ELECTIONS_PER_PASS = 1_000

NEXT_PASS_S = 1.0
"""The pause between batches of preferred leader elections, in which clients can find the new leaders."""

PARTITIONS_IN_ONE_GO = 5_000
"""The number of partitions to scan (about 5 ms of work) before yielding to the event loop."""

_logger = logging.getLogger(__name__)


class AutomaticElections:
    """Runs unclean recovery and preferred leader elections.

    `unready` is a live view of the brokers that are shutting down or catching up, and so must not be elected
    as preferred leaders. `on_failure` is called if an election task fails unexpectedly.
    """

    def __init__(
        self,
        controller: Controller,
        clock: Clock,
        *,
        balance_s: float,
        unready: Collection[int],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._controller = controller
        self._clock = clock
        self._balance_s = balance_s
        self._unready = unready
        self._unclean_recovery = UncleanRecovery()
        self._others = UncleanRecovery()
        """The log end offsets reported by replicas that are not candidates for automatic unclean recovery.

        They are used only when an operator requests an unclean election.
        """
        self._is_recovering = False
        self._scanned_image: ClusterImage | None = None
        self._tasks = BackgroundTasks("electing leaders", on_failure)

    def start(self) -> None:
        self._tasks.spawn(self._keep_balanced)

    def end(self) -> None:
        """Cancel the elections. Called when this coordinator stops being active."""
        self._tasks.cancel()

    async def wait_ended(self) -> None:
        """Wait for the tasks that `end` cancelled to finish."""
        await self._tasks.wait_ended()

    def add_reports(self, request: ReportReplicasRequest, response: ReportReplicasResponse) -> None:
        """Store the log end offsets that a broker has reported, for use in unclean leader elections.

        Reports that have an error in `response` are skipped.
        """
        image = self._controller.image
        if len(self._others) > 2 * image.offline_partition_count:  # a partition may stay offline forever
            self._others.forget_led(image)
        for report, outcome in zip(request.replicas, response.outcomes, strict=True):
            if report.damaged or outcome.HasField("error"):
                continue
            partition = image.partition(report.topic_id, report.partition)
            if partition is not None and request.broker_id in partition.last_members:
                self._unclean_recovery.add_report(request.broker_id, request.broker_epoch, report)
                self._scanned_image = None
            else:
                self._others.add_report(request.broker_id, request.broker_epoch, report)
        if self._unclean_recovery.is_waiting and not self._is_recovering:
            self._is_recovering = True
            self._tasks.spawn(self._elect_winners)

    async def wait_for_reports(self, partitions: Iterable[TopicPartitionName]) -> None:
        """Wait up to REPORTS_TIMEOUT_S for all live replicas to report their log end offsets.

        Call this before an unclean election. A newly active coordinator has no reports, so the first replica
        to report would otherwise win, however short its log is.
        """
        give_up_at = self._clock.monotonic() + REPORTS_TIMEOUT_S
        for each in partitions:
            while not self._all_live_replicas_reported(each) and self._clock.monotonic() < give_up_at:
                await self._clock.sleep(POLL_INTERVAL_S)

    def _all_live_replicas_reported(self, name: TopicPartitionName) -> bool:
        image = self._controller.image
        topic = image.topic(name.topic)
        partition = None if topic is None else image.partition(topic.topic_id, name.partition)
        return partition is None or all_live_replicas_reported(
            image, partition, (self._unclean_recovery, self._others)
        )

    def furthest(self, image: ClusterImage, partition: PartitionImage) -> int:
        """Return the live broker that reported the partition's longest log, or 0 if none has reported."""
        return furthest(image, partition, (self._unclean_recovery, self._others))

    async def _elect_winners(self) -> None:
        """Elect leaders until no partition is waiting for unclean recovery."""
        while self._unclean_recovery.is_waiting:
            winners = self._next_winners()
            if winners:
                await self._try(partial(self._elect, winners))
            await self._clock.sleep(POLL_INTERVAL_S)
        self._is_recovering = False

    def _next_winners(self) -> dict[Key, Winner]:
        """Return the next batch of leaders that unclean recovery has chosen, by partition."""
        image = self._controller.image
        if image is self._scanned_image:
            return {}
        winners = dict(islice(self._unclean_recovery.winners(image).items(), MAX_ELECTIONS_PER_PASS))
        # Skip further scans until a replica reports or the metadata changes. If there are winners, keep
        # scanning, because their elections may fail.
        if not winners:
            self._scanned_image = image
        return winners

    async def _elect(self, winners: Mapping[Key, Winner]) -> None:
        done = await self._controller.execute(partial(elect_winners, winners=winners))
        if done.answer:
            _logger.warning(
                "unclean recovery elected the replica with the longest log for %d partitions", done.answer
            )

    async def _keep_balanced(self) -> None:
        pause_s = self._balance_s
        while True:
            await self._clock.sleep(pause_s)
            partitions = await self._unbalanced()
            if partitions:
                await self._try(partial(self._balance, partitions))
            is_more = len(partitions) == MAX_ELECTIONS_PER_PASS
            pause_s = min(NEXT_PASS_S, self._balance_s) if is_more else self._balance_s

    async def _unbalanced(self) -> list[Key]:
        """Return a limited batch of partitions whose preferred replica could lead but does not."""
        image = self._controller.image
        found: list[Key] = []
        seen = 0
        for topic in image.topics.values():
            found += [
                (each.topic_id, each.partition) for each in unbalanced(image, topic, leaving=self._unready)
            ]
            if len(found) >= MAX_ELECTIONS_PER_PASS:
                break
            seen += len(topic.partitions)
            if seen >= PARTITIONS_IN_ONE_GO:
                seen = 0
                await asyncio.sleep(0)
        return found[:MAX_ELECTIONS_PER_PASS]

    async def _balance(self, partitions: Sequence[Key]) -> None:
        command = partial(balance_leaders, partitions=partitions, leaving=self._unready)
        done = await self._controller.execute(command)
        _logger.info("moved leadership of %d partitions back to their preferred replicas", done.answer)

    async def _try(self, elect: Callable[[], Awaitable[None]]) -> None:
        """Run a leader election and log any failure. The caller's loop tries again later."""
        try:
            await elect()
        except StreamkeepError as error:
            _logger.warning("could not elect partition leaders, will retry: %s", error)
