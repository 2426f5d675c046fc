"""Warns of acknowledged records that are already older than a retention that somebody has set."""

from __future__ import annotations

import asyncio
from math import inf

from streamkeep._cluster.client import Client
from streamkeep.producer.batch import Batch
from streamkeep.producer.retentions import Retentions
from streamkeep_common.client_log import get_logger
from streamkeep_common.tasks import start_task

OLD_MS = 10_000
"""Only a record that was this old when it was sent makes the producer look its topic's retention up."""
RECHECK_S = 600.0
FINISH_S = 1.0
"""How long closing the producer waits for a lookup."""

_logger = get_logger(__name__)


class BackfillWatch:
    """Warns once for each topic, and never delays a delivery."""

    def __init__(self, client: Client) -> None:
        self._clock = client.clock
        self._retentions = Retentions(client)
        self._safe: dict[str, tuple[float, float]] = {}
        """For each topic, the age in ms that needs no warning, and until when that is assumed."""
        self._ages_ms: dict[str, int] = {}
        self._checks: dict[str, asyncio.Task[None]] = {}

    def acknowledged(self, topic: str, batch: Batch) -> None:
        age_ms = self._clock.now_ms() - batch.timestamps.range()[0]
        if age_ms < OLD_MS:
            return
        now_s = self._clock.monotonic()
        safe_ms, until_s = self._safe.get(topic, (0, 0))
        if age_ms - (now_s - batch.opened_s) * 1_000 < OLD_MS or (age_ms <= safe_ms and now_s < until_s):
            return
        self._ages_ms[topic] = max(age_ms, self._ages_ms.get(topic, 0))
        if topic not in self._checks:
            self._checks[topic] = start_task(self._check(topic), name="streamkeep-backfill-check")

    async def finish(self) -> None:
        if self._checks:
            await asyncio.wait(self._checks.values(), timeout=FINISH_S)

    def cancel(self) -> list[asyncio.Task[None]]:
        """Cancel the lookups, and return their tasks for the caller to wait for."""
        return [each for each in self._checks.values() if each.cancel()]

    async def _check(self, topic: str) -> None:
        retention = await self._retentions.confirmed(topic, lambda _: False)
        del self._checks[topic]
        is_kept = retention.length_ms is None or retention.counts_from_append or retention.is_unset
        kept_ms = inf if is_kept else retention.length_ms or 0
        self._safe[topic] = kept_ms, self._clock.monotonic() + RECHECK_S
        if (age_ms := self._ages_ms.pop(topic)) > kept_ms:
            self._safe[topic] = inf, inf
            _logger.warning(
                "topic '%s' has accepted a record whose timestamp is %d ms old, but its retention_ms is %d, "
                "so such records may be deleted before they are read; name the topic's readers in its "
                "retain_for, or raise its retention_ms",
                topic,
                age_ms,
                kept_ms,
            )
