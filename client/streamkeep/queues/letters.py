"""Writes the jobs that a queue consumer gives up on to the dead-letter topic, using the consumer's own
credentials.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import Sequence
from contextlib import suppress
from typing import Literal, NamedTuple

from streamkeep.admin.admin import Admin
from streamkeep.client import Client
from streamkeep.dead_letters import PREFIX, TOPIC_SETTINGS, TRUNCATED, send_dead_letter
from streamkeep.producer.producer import Producer
from streamkeep.queues.jobs import AnyJob
from streamkeep_common.errors import (
    BatchTooLargeError,
    RecordDecodeError,
    TopicExistsError,
    UnknownTopicError,
)
from streamkeep_common.limits import KIB, MAX_BATCH_BYTES, MAX_RECORDS_BYTES
from streamkeep_common.queues import DEAD_LETTERS

Cause = Literal["rejected", "undecodable", "failures", "losses"]

_ORIGIN = ("topic", "part", "offset")
_LARGE_BYTES = MAX_BATCH_BYTES - 64 * KIB
"""Records larger than this may need compression to fit into a batch once dead-letter headers are added."""


class _Original(NamedTuple):
    key: bytes | None
    value: bytes | None
    headers: Sequence[tuple[str, bytes]]
    timestamp_ms: int


class LetterWriter:
    """Writes failed jobs to partition 0 of the queue's dead-letter topic. It creates that topic when it is
    first needed.
    """

    def __init__(self, client: Client, queue: str, topic: str) -> None:
        self._client = client
        self._queue = queue
        self._topic = topic
        self._producer: Producer | None = None
        self._preparing = asyncio.Lock()
        self._has_topic = False

    async def write(self, job: AnyJob, cause: Cause, error: BaseException) -> None:
        """Write the job to the dead-letter topic and wait for the acknowledgement. Raises StreamkeepError on
        failure.
        """
        facts = {
            "queue": self._queue,
            **dict(zip(_ORIGIN, (job.topic, str(job.partition), str(job.offset)), strict=True)),
            "cause": cause,
            "deliveries": str(job.delivery_count),
            "type": type(error).__name__,
            "message": error_message(error),
        }
        original = _original(job)
        # A replayed dead letter that fails again keeps the topic, partition and offset of the first record.
        if job._lease.partition == DEAD_LETTERS:
            earlier = dict(original.headers)
            facts |= {
                name: earlier[PREFIX + name].decode(errors="replace")
                for name in _ORIGIN
                if PREFIX + name in earlier
            }
            kept = [
                each
                for each in original.headers
                if each[0].removeprefix(PREFIX) not in facts or not each[0].startswith(PREFIX)
            ]
            original = original._replace(headers=kept)
        try:
            await self._send(original, facts)
        except UnknownTopicError:
            self._has_topic = False
            raise

    async def _send(self, original: _Original, facts: dict[str, str]) -> None:
        producer = await self._prepare()
        if len(original.key or b"") + len(original.value or b"") > _LARGE_BYTES:
            with suppress(BatchTooLargeError):
                async with Producer(
                    self._client, compression="zstd", buffer_bytes=MAX_RECORDS_BYTES
                ) as large:
                    await (await send_dead_letter(large, self._topic, original, facts, partition=0))
                return
        await (await send_dead_letter(producer, self._topic, original, facts, partition=0))

    async def close(self) -> None:
        if self._producer is not None:
            await self._producer.close(timeout_ms=0)

    async def _prepare(self) -> Producer:
        async with self._preparing:
            if not self._has_topic:
                await self._create_if_missing()
                self._has_topic = True
            if self._producer is None:
                self._producer = Producer(self._client)
            await self._producer.start()
            return self._producer

    async def _create_if_missing(self) -> None:
        """Create the dead-letter topic unless it exists. Its existence is checked first, because a worker may
        be allowed to write to the topic but not to create it.
        """
        async with Admin(self._client) as admin:
            try:
                await admin.describe_topic(self._topic)
            except UnknownTopicError:
                with suppress(TopicExistsError):
                    await admin.create_topic(self._topic, partitions=1, settings=TOPIC_SETTINGS)


def error_message(error: BaseException) -> str:
    """Return the text of a job's error, even if its `__str__` fails."""
    if isinstance(error, RecordDecodeError):
        return error.message  # Omit the error's advice, which applies only to a `Consumer`.
    try:
        return str(error)
    except Exception as failure:
        return f"<str() raised {type(failure).__name__}>"


def is_truncated_letter(job: AnyJob) -> bool:
    """Return whether the job comes from the dead-letter topic, and its record was cut short to fit there."""
    return job._lease.partition == DEAD_LETTERS and any(name == TRUNCATED for name, _ in job.headers)


def _original(job: AnyJob) -> _Original:
    """Return the job's record as stored in the topic, unaffected by the serializers and the handler."""
    raw = job._lease.raw
    index = bisect_left(raw.offsets, job.offset)
    key = None if raw.keys is None else raw.keys[index]
    return _Original(key, raw.values[index], job.headers, raw.timestamps_ms[index])
