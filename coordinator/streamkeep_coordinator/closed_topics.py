"""Ends the deletions that no upload will end: of topics that got `tier=off`, or have waited too long."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial

from streamkeep_common.errors import StreamkeepError
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import BackgroundTasks
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.metadata.deletion import due_topics, end_deletions

POLL_S = 5.0
PATIENCE_S = 600.0
"""How long a coordinator sees a topic overdue before it gives up. The whole cluster may have been down, or
its clock may have jumped, so the brokers need a chance to upload."""

_logger = logging.getLogger(__name__)


class ClosedTopics:
    """Runs while this coordinator is the active one. Fatal errors go to `on_failure`."""

    def __init__(
        self, controller: Controller, clock: Clock, *, on_failure: Callable[[Exception], None]
    ) -> None:
        self._controller = controller
        self._clock = clock
        self._tasks = BackgroundTasks("ending the deletions of topics", on_failure)

    def start(self) -> None:
        self._tasks.spawn(self._watch)

    def end(self) -> None:
        self._tasks.cancel()

    async def wait_ended(self) -> None:
        await self._tasks.wait_ended()

    async def _watch(self) -> None:
        controller, none_due_at_s = self._controller, self._clock.monotonic()
        while True:
            await self._clock.sleep(POLL_S)
            now_ms, now_s = controller.now_ms(), self._clock.monotonic()
            if not due_topics(controller.image, now_ms=now_ms, may_give_up=True):
                none_due_at_s = now_s
                continue
            may_give_up = now_s - none_due_at_s >= PATIENCE_S
            if due_topics(controller.image, now_ms=now_ms, may_give_up=may_give_up):
                await self._end_deletions(now_ms, may_give_up=may_give_up)

    async def _end_deletions(self, now_ms: int, *, may_give_up: bool) -> None:
        try:
            done = await self._controller.execute(
                partial(end_deletions, now_ms=now_ms, may_give_up=may_give_up)
            )
        except StreamkeepError as error:
            _logger.warning("could not remove the closed topics, will retry: %s", error)
            return
        for name in done.answer:
            _logger.error("deleted topic %s, although the bucket may lack its last records", name)
