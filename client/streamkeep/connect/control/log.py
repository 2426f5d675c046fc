"""Reads and writes the control topic."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager

import msgspec

from streamkeep.client import Client
from streamkeep.connect.control.state import Changes, ControlState
from streamkeep.connect.control.topics import CONTROL_TOPIC, topic_exists
from streamkeep.consumer.consumer import Consumer
from streamkeep.producer.producer import Producer
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

_PARTITION = TopicPartition(CONTROL_TOPIC, 0)


class ControlLog:
    """`state` changes only within `catch_up` and `write`. Use it from one task."""

    def __init__(self, client: Client, consumer: Consumer, producer: Producer) -> None:
        self.client = client
        self.state = ControlState()
        self.position = 0
        self._consumer = consumer
        self._producer = producer
        self._is_assigned = False

    async def catch_up(self) -> None:
        """Apply all that was written before the call. Without the topic, the state is empty."""
        if not self._is_assigned:
            if not await topic_exists(self.client, CONTROL_TOPIC):
                return
            await self._consumer.assign([_PARTITION])
            self._is_assigned = True
        ends = await self._consumer.end_offsets([_PARTITION])
        async with aclosing(self._consumer.records(until=ends)) as records:
            async for record in records:
                try:
                    self.state.apply((record.key or b"").decode(), record.value)
                except (ValueError, msgspec.DecodeError) as error:
                    _logger.warning("ignoring offset %d of %s: %s", record.offset, CONTROL_TOPIC, error)
        self.position = ends[_PARTITION]

    async def write(self, changes: Changes) -> None:
        """Returns when they are stored and applied."""
        if changes:
            keys = [key.encode() for key in changes]
            values = [None if each is None else msgspec.json.encode(each) for each in changes.values()]
            await (await self._producer.send_many(CONTROL_TOPIC, values, keys=keys, partition=0))
            await self.catch_up()


@asynccontextmanager
async def open_control(client: Client) -> AsyncIterator[ControlLog]:
    timeout_ms = round(client.request_timeout_s * 1_000)
    async with Consumer(client) as consumer, Producer(client, delivery_timeout_ms=timeout_ms) as producer:
        log = ControlLog(client, consumer, producer)
        await log.catch_up()
        yield log
