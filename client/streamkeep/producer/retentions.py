"""Looks up how long topics keep their records, and by which timestamps, for due times and job ids."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from streamkeep._cluster.client import Client
from streamkeep._cluster.coordinators import Target
from streamkeep.producer.due import Retention
from streamkeep_common import methods
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError, UnknownTopicError, raise_if_error
from streamkeep_common.waiting import given_names, is_unset
from streamkeep_proto.v1.coordinator_pb2 import DescribeTopicSettingsRequest

FRESH_S = 5.0
LOOKUP_S = 3.0
AFTER_FAILURE_S = 30.0
"""How long a retention stays unknown after a failed lookup, so that jobs flow without the coordinators."""

_logger = get_logger(__name__)


class _Answer(NamedTuple):
    retention: Retention
    lookup: int
    expires_s: float


class Retentions:
    """A cache of topics' retentions. One that cannot be looked up is unknown, and so refuses nothing.

    A topic keeps its jobs indefinitely if its `retain_for` names `queue`. A sender does not know the queue,
    so any name counts for it.
    """

    def __init__(self, client: Client, queue: str | None = None) -> None:
        self._client = client
        self._queue = queue
        self._answers: dict[str, _Answer] = {}
        self._asking = asyncio.Lock()
        self._lookups = 0
        """How many lookups have begun."""

    def known(self, topic: str) -> Retention | None:
        """Return the topic's retention, or None unless it was looked up recently. Any thread may call it."""
        answer = self._answers.get(topic)
        return answer.retention if answer and self._client.clock.monotonic() < answer.expires_s else None

    async def confirmed(self, topic: str, is_enough: Callable[[Retention], bool]) -> Retention:
        """Return the topic's retention. A cached one must be enough, since it may just have been raised."""
        if (retention := self.known(topic)) is not None and is_enough(retention):
            return retention
        earlier_lookups = self._lookups
        async with self._asking:  # Callers that wait together share a lookup.
            retention = self.known(topic)
            if retention and (is_enough(retention) or self._answers[topic].lookup > earlier_lookups):
                return retention
            self._lookups += 1
            retention, valid_s = await self._look_up(topic)
            self._answers[topic] = _Answer(retention, self._lookups, self._client.clock.monotonic() + valid_s)
            return retention

    async def _look_up(self, topic: str) -> tuple[Retention, float]:
        """Return the topic's retention, and for how many seconds to use it."""
        request = DescribeTopicSettingsRequest(names=[topic])
        try:
            response = await self._client.coordinators.ask(
                Target.ANY,
                methods.DESCRIBE_TOPIC_SETTINGS,
                request,
                timeout_s=LOOKUP_S,
                check=lambda each: raise_if_error(each.error),
            )
            raise_if_error(response.topics[0].error)
        except StreamkeepError as error:
            _logger.info("due times are not checked against the retention of topic '%s': %s", topic, error)
            last = self._answers[topic].retention if topic in self._answers else Retention()
            unknown = last._replace(length_ms=None, is_known=False)
            return unknown, 0 if isinstance(error, UnknownTopicError) else AFTER_FAILURE_S
        from streamkeep_common.settings.topic import retained_for  # slow, and most producers send no jobs

        settings = {each.name: each.value for each in response.topics[0].settings}
        length_ms = int(settings["retention_ms"])
        waits = any(self._queue in (None, each) for each in retained_for(settings))
        deletes = length_ms >= 0 and not waits and "delete" in settings.get("cleanup_policy", "delete")
        retention = Retention(
            length_ms if deletes else None,
            counts_from_append=settings.get("timestamp_type") == "append",
            is_unset=is_unset("retention_ms", given_names(response.topics[0].settings)),
        )
        return retention, FRESH_S
