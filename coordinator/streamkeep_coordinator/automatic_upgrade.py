"""Raises the metadata of an older release to the minimum feature level, once no older server is running.

The raise cannot be undone, and an older broker exits when it learns of it. So the active coordinator first
waits for a session timeout in which no older server has called. Until then it serves no broker and commits no
change, so the older release can still open the data.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial

from streamkeep_common.errors import StreamkeepError
from streamkeep_common.image import MIN_FEATURE_LEVEL
from streamkeep_common.image.outdated import new_topic_names
from streamkeep_common.minimum_level import UPGRADE_STEP
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import cancel_and_wait, run_watched
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.metadata.defaults import TopicDefaults
from streamkeep_coordinator.metadata.upgrade import raise_to_minimum

_logger = logging.getLogger(__name__)


class AutomaticUpgrade:
    """Notes the calls of older servers, and raises the level after `quiet_s` without one.

    Older servers keep calling while they are refused: a broker looks for the active coordinator, and a
    coordinator reconnects to every member.
    """

    def __init__(
        self,
        controller: Controller,
        clock: Clock,
        defaults: TopicDefaults,
        *,
        quiet_s: float,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._controller = controller
        self._clock = clock
        self._defaults = defaults
        self._quiet_s = quiet_s
        self._on_failure = on_failure
        self._called_at: dict[str, float] = {}
        self._task: asyncio.Task[None] | None = None

    def older_server_called(self, server: str) -> None:
        """Note that a server such as `broker 2` still runs an older release, which restarts the wait."""
        self._forget_silent_servers()
        if server not in self._called_at:
            _logger.error("%s runs an older release, and is refused. %s", server, UPGRADE_STEP)
        self._called_at[server] = self._clock.monotonic()

    def start(self) -> None:
        """Begin the wait. Called when this coordinator becomes active on outdated metadata."""
        _logger.warning(
            "the cluster's data is at feature level %d: raising it to %d, which cannot be undone, once no "
            "server of an older release has called for %g s",
            self._controller.image.feature_level,
            MIN_FEATURE_LEVEL,
            self._quiet_s,
        )
        self._task = run_watched(self._run(), self._on_failure)

    def end(self) -> None:
        """Give up the wait. The next active coordinator waits for the whole time again."""
        if self._task is not None:
            self._task.cancel()

    async def wait_ended(self) -> None:
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        while True:
            await self._wait_for_silence()
            try:
                return await self._raise_level()
            except StreamkeepError as error:
                _logger.warning("could not raise the feature level, will retry: %s", error)

    async def _wait_for_silence(self) -> None:
        silent_since = self._clock.monotonic()
        while True:
            await self._clock.sleep(silent_since + self._quiet_s - self._clock.monotonic())
            last_call = max(self._called_at.values(), default=silent_since)
            if last_call <= silent_since:
                return
            silent_since = last_call

    async def _raise_level(self) -> None:
        before = self._controller.image
        # These are logged first, because a crash may follow the commit, and nothing else tells of them.
        for name, new_name in new_topic_names(before).items():
            _logger.warning("renaming topic %s to %s, because its name is now reserved", name, new_name)
        await self._controller.execute_upgrade(partial(raise_to_minimum, defaults=self._defaults))
        _logger.warning("raised the feature level from %d to %d", before.feature_level, MIN_FEATURE_LEVEL)

    def _forget_silent_servers(self) -> None:
        since = self._clock.monotonic() - self._quiet_s
        self._called_at = {server: at for server, at in self._called_at.items() if at > since}
