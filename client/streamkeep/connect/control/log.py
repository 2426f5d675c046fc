"""Reads and writes the control topic, which combines the roles of Kafka Connect's config and status
topics."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec

from streamkeep._cluster.client import Client
from streamkeep._topics.compacted import Loader
from streamkeep._topics.hidden_topics import may_be_hidden
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.connect.control.state import Changes, ControlState
from streamkeep.connect.control.topics import CONTROL_TOPIC, topic_exists
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.producer.producer import Producer, close_quietly
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

_PARTITION = TopicPartition(CONTROL_TOPIC, 0)


class ControlLog:
    """Reads the control topic, which holds connector definitions, task assignments and statuses, into
    `state`, and writes to it. `state` changes only within `catch_up` and `write`. Use it from one asyncio
    task."""

    def __init__(self, client: Client, producer: Producer) -> None:
        self.client = client
        self.state = ControlState()
        self.position = 0
        self._loader = Loader(client, self._apply)
        self._producer = producer
        self._is_assigned = False

    async def catch_up(self) -> None:
        """Read the control topic to its end, and update the `state` attribute. Do nothing if the topic is
        missing.
        """
        if not self._is_assigned:
            if not await topic_exists(self.client, CONTROL_TOPIC):
                return
            await self._loader.assign({_PARTITION: None})
            self._is_assigned = True
        self.position = (await self._loader.catch_up())[_PARTITION]

    async def write(self, changes: Changes) -> None:
        """Write the changes to the control topic, and wait until they are stored and visible in `state`."""
        if changes:
            keys = [key.encode() for key in changes]
            values = [None if each is None else msgspec.json.encode(each) for each in changes.values()]
            await (await self._producer.send_many(CONTROL_TOPIC, values, keys=keys, partition=0))
            await self.catch_up()

    async def close(self) -> None:
        await self._loader.close()

    async def warn_if_hidden(self) -> None:
        """Log a warning if ACLs may be hiding the topic that lists the connectors."""
        if not self._is_assigned and await may_be_hidden(ClusterAdmin(self.client), CONTROL_TOPIC):
            await self.catch_up()  # Another process may have just created it.
            if not self._is_assigned:
                _logger.warning(
                    "no connectors are visible: topic '%s' does not exist, or this principal has no access "
                    "to it (the role 'connect' grants it)",
                    CONTROL_TOPIC,
                )

    def _apply(self, batch: ConsumedBatch) -> None:
        for record in batch.records():
            try:
                self.state.apply((record.key or b"").decode(), record.value)
            except (ValueError, msgspec.DecodeError) as error:
                _logger.warning("ignoring offset %d of %s: %s", record.offset, CONTROL_TOPIC, error)


@asynccontextmanager
async def open_control(client: Client) -> AsyncIterator[ControlLog]:
    timeout_ms = round(client.request_timeout_s * 1_000)
    async with Producer(client, delivery_timeout_ms=timeout_ms) as producer:
        log = ControlLog(client, producer)
        try:
            await log.catch_up()
            await log.warn_if_hidden()
            yield log
            await close_quietly(producer)  # Only a write that was cancelled can have failed unseen.
        finally:
            await log.close()
