"""Writes the jobs that a queue consumer gives up on to the dead-letter topic, using the consumer's own
credentials.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Literal

from streamkeep._cluster.client import Client
from streamkeep._topics.dead_letters import (
    PREFIX,
    TOPIC_SETTINGS,
    TRUNCATED,
    UNSENDABLE,
    fact_headers,
    send_dead_letter,
)
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.producer.producer import Producer, close_quietly
from streamkeep.queues.copies import RawJob
from streamkeep.queues.jobs import AnyJob, Reject, Retry, raw_job
from streamkeep.queues.tracebacks import traceback_of
from streamkeep_common.errors import (
    BatchTooLargeError,
    RecordDecodeError,
    StreamkeepError,
    TopicExistsError,
    UnknownTopicError,
)
from streamkeep_common.limits import KIB, MAX_BATCH_BYTES, MAX_RECORDS_BYTES

Cause = Literal["rejected", "undecodable", "failures", "losses"]

_ORIGIN = ("topic", "part", "offset")
_LARGE_BYTES = MAX_BATCH_BYTES - 64 * KIB
"""Records larger than this may need compression to fit into a batch once dead-letter headers are added."""
_EXCERPTS = ((64 * KIB, 4_000), (4 * KIB, 400), (64, 40))
"""Ever smaller letters for a record that does not fit: the bytes of its key and value, and the characters of
its error.
"""
_SETTINGS_S = 1.0
"""How long a letter waits for the topic's settings."""


class LetterWriter:
    """Writes failed jobs to partition 0 of the queue's dead-letter topic. It creates that topic when it is
    first needed.
    """

    def __init__(self, client: Client, queue: str, topic: str, *, tracebacks: bool = True) -> None:
        self._client = client
        self._queue = queue
        self._topic = topic
        self._has_tracebacks = tracebacks
        self._producer: Producer | None = None
        self._preparing = asyncio.Lock()
        self._has_topic = False
        self._keeps_timestamps = False
        self._lookups = 0
        """How many lookups of the topic's settings have begun."""

    async def write(self, job: AnyJob, cause: Cause, error: BaseException) -> None:
        """Write the job to the dead-letter topic and wait for the acknowledgement. Raises StreamkeepError on
        failure.
        """
        record = raw_job(job)
        facts = {
            "queue": self._queue,
            **dict(zip(_ORIGIN, record.origin, strict=True)),
            "cause": cause,
            "deliveries": str(job.delivery_count),
            "type": type(error).__name__,
            "message": error_message(error),
            "id": record.id,
            "timestamp": str(record.timestamp_ms),
        }
        if record.is_redriven:  # A letter that fails again keeps the timestamp of the first record too.
            if first_ms := dict(record.headers).get(f"{PREFIX}timestamp"):
                facts["timestamp"] = first_ms.decode(errors="replace")
            replaced = {PREFIX + name for name in (*facts, "traceback")}
            record = record._replace(headers=[each for each in record.headers if each[0] not in replaced])
        try:
            await self._send(record, facts, traceback_of(error) if self._has_tracebacks else "")
        except UnknownTopicError:
            self._has_topic = False
            raise

    async def _send(self, record: RawJob, facts: dict[str, str], traceback: str) -> None:
        producer = await self._prepare()
        if not self._keeps_timestamps:
            record = record._replace(timestamp_ms=self._client.clock.now_ms())
        if len(record.key or b"") + len(record.value or b"") <= _LARGE_BYTES:
            if traceback:
                with suppress(*UNSENDABLE):  # The letter then goes without it.
                    await self._deliver_whole(producer, record, facts | {"traceback": traceback})
                    return
            with suppress(BatchTooLargeError):
                await self._deliver(producer, record, facts)
                return
        # A producer of its own sends the letter in a batch of its own.
        async with Producer(self._client, compression="zstd", buffer_bytes=MAX_RECORDS_BYTES) as alone:
            *attempts, last = (record, facts), *(_excerpt(record, facts, *each) for each in _EXCERPTS)
            for attempt in attempts:
                with suppress(BatchTooLargeError):
                    await self._deliver(alone, *attempt)
                    return
            await self._deliver(alone, *last)

    async def _deliver(self, producer: Producer, record: RawJob, facts: dict[str, str]) -> None:
        await (await send_dead_letter(producer, self._topic, record, facts, partition=0))  # type: ignore[arg-type]

    async def _deliver_whole(self, producer: Producer, record: RawJob, facts: dict[str, str]) -> None:
        await producer.send_and_wait(
            self._topic,
            record.value,
            key=record.key,
            headers=[*record.headers, *fact_headers(facts)],
            timestamp_ms=record.timestamp_ms,
            partition=0,
        )

    async def close(self) -> None:
        if self._producer is not None:
            await close_quietly(self._producer, timeout_ms=0)

    async def _prepare(self) -> Producer:
        earlier_lookups = self._lookups
        async with self._preparing:
            if not self._has_topic:
                await self._create_if_missing()
                self._has_topic = True
            if self._lookups == earlier_lookups:  # Letters that have waited together share one.
                self._lookups += 1
                self._keeps_timestamps = False
                self._keeps_timestamps = await self._is_timeless()
            if self._producer is None:
                self._producer = Producer(self._client)
            await self._producer.start()
            return self._producer

    async def _is_timeless(self) -> bool:
        """Return whether the topic is known to accept any timestamp, and to delete nothing by age.

        Otherwise a letter needs the current time, so that it stays for the topic's whole retention.
        """
        try:
            async with asyncio.timeout(_SETTINGS_S), ClusterAdmin(self._client) as admin:
                settings = await admin.describe_topic_settings(self._topic)
        except (StreamkeepError, TimeoutError):
            return False
        names = ("retention_ms", "timestamp_before_max_ms", "timestamp_after_max_ms")
        return all(name in settings and settings[name].value == "-1" for name in names)

    async def _create_if_missing(self) -> None:
        """Create the dead-letter topic unless it exists. Its existence is checked first, because a worker may
        be allowed to write to the topic but not to create it.
        """
        async with ClusterAdmin(self._client) as admin:
            try:
                await admin.describe_topic(self._topic)
            except UnknownTopicError:
                with suppress(TopicExistsError):
                    await admin.create_topic(
                        self._topic, partitions=1, settings=TOPIC_SETTINGS, prefer_tier=True
                    )


def error_message(error: BaseException) -> str:
    """Return the text of a job's error, even if its `__str__` fails."""
    if isinstance(error, RecordDecodeError):
        return error.message  # Omit the error's advice, which applies only to a `Consumer`.
    try:
        if isinstance(error, Retry | Reject) and (cause := error.__cause__) is not None and not str(error):
            return f"{type(cause).__name__}: {cause}"
        return str(error)
    except Exception as failure:
        return f"<str() raised {type(failure).__name__}>"


def is_truncated_letter(job: AnyJob) -> bool:
    """Return whether a redriven job's record was cut short to fit into the dead-letter topic."""
    return any(name == TRUNCATED for name, _ in job.headers)


def _excerpt(
    record: RawJob, facts: dict[str, str], size_bytes: int, characters: int
) -> tuple[RawJob, dict[str, str]]:
    key, value = (each and each[:size_bytes] for each in (record.key, record.value))
    shorter = {"message": facts["message"][:characters], TRUNCATED.removeprefix(PREFIX): "true"}
    return record._replace(key=key, value=value, headers=()), facts | shorter
