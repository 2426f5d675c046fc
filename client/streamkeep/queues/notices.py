"""Tells a worker's operator, through the log, what the worker has found: its queue, and jobs at risk."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from math import inf

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.admin.queues import describe_queue, offsets_of
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.producer.due import Retention, about
from streamkeep.producer.retentions import Retentions
from streamkeep.queues.jobs import AnyJob
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import AuthorizationFailedError, StreamkeepError, UnknownGroupError
from streamkeep_common.tasks import cancel_and_wait, start_task
from streamkeep_proto.v1.queues_pb2 import QueueDefinition, QueueInfo

FAR_AHEAD_MS = 30_000
"""A timestamp that is further ahead was probably meant as a due time."""
QUIET_S = 60.0
"""The pause between two warnings of one kind."""
MAX_NAMED = 5
SURVEY_S = 5.0
"""How long a worker's start waits for the facts about a new queue."""

_logger = get_logger(__name__)


class Notices:
    """The messages of one worker. None of them changes what happens to a job."""

    def __init__(
        self, client: Client, queue: str, definition: QueueDefinition, retentions: Retentions
    ) -> None:
        self._client, self._queue, self._definition, self._retentions = client, queue, definition, retentions
        self._warned_s = {"timestamp": -inf, "delay": -inf, "limit": -inf}
        self._unchecked: dict[str, tuple[int, str]] = {}
        """For each topic, the greatest age at which a delayed job comes again, and which job that is."""
        self._checking: asyncio.Task[None] | None = None

    async def close(self, timeout_s: float) -> None:
        try:
            if self._checking is not None:
                await asyncio.wait([self._checking], timeout=timeout_s)
        finally:
            await cancel_and_wait(self._checking)

    # --- at the start ---

    async def joined(self, info: QueueInfo | None, partition_count: int) -> None:
        """Log the worker's queue and its problems. `info` is None if the queue did not exist before."""
        _logger.info("joined queue '%s' on topic '%s'", self._queue, self._definition.topic)
        if info is not None:
            self._report_problems(info)
            return
        try:
            async with asyncio.timeout(SURVEY_S):
                self._report_problems(await describe_queue(self._client, self._queue))
                await self._report_creation(partition_count)
        except (StreamkeepError, TimeoutError) as error:
            message = "queue '%s' is new, and begins with all existing jobs, which could not be counted: %r"
            _logger.info(message, self._queue, error)

    def _report_problems(self, info: QueueInfo) -> None:
        problems = list(info.problems)
        if info.expired:
            problems.append(f"its topic has so far deleted {info.expired} jobs that it had not finished")
        if info.is_paused:
            problems.append("it is paused until `streamctl queue resume`")
        if info.pace.paused_for_ms:
            problems.append(f"a handler has paused it for another {info.pace.paused_for_ms} ms")
        if info.is_at_limit:
            self.at_limit()
        if problems:
            _logger.warning("queue '%s': %s", self._queue, "; ".join(problems))

    async def _report_creation(self, partition_count: int) -> None:
        topic = self._definition.topic
        partitions = [TopicPartition(topic, number) for number in range(partition_count)]
        starts = [each.offset for each in await offsets_of(self._client, partitions, "earliest")]
        ends = [each.offset for each in await offsets_of(self._client, partitions, "latest")]
        count = sum(ends) - sum(starts)
        facts = (
            f"queue '{self._queue}' is new, and begins at the start of topic '{topic}' with {count} existing"
        )
        facts += " job" if count == 1 else " jobs"
        if count and (other := await self._queue_with_progress()):
            advice = "`streamctl queue alter` changes a queue and keeps its position"
            _logger.warning("%s, including those that queue '%s' has finished; %s", facts, other, advice)
        else:
            _logger.info("%s", facts)

    async def _queue_with_progress(self) -> str | None:
        """Return another queue that has finished some of these jobs, and which this one may be replacing."""
        with suppress(StreamkeepError, TimeoutError):
            async with asyncio.timeout(SURVEY_S / 5):
                names = [
                    each for each in await ClusterAdmin(self._client).list_queues() if each != self._queue
                ]
                for name in names:
                    with suppress(AuthorizationFailedError, UnknownGroupError):
                        info = await describe_queue(self._client, name)
                        if info.definition.topic == self._definition.topic and info.acknowledged:
                            return name
        return None

    # --- about jobs ---

    def at_limit(self) -> None:
        if self._may_warn("limit"):
            _logger.warning(
                "queue '%s' has too many unfinished jobs, so it reads no new ones until some finish, even if "
                "they are due now; give jobs that are retried or postponed for long a queue of their own",
                self._queue,
            )

    def stopping(self, running_count: int) -> None:
        message = "the worker of queue '%s' is stopping, and first finishes its running jobs (%d)"
        _logger.info(message, self._queue, running_count)

    def cut_short(self, jobs: Sequence[AnyJob], timeout_ms: int | None) -> None:
        """Warn that a worker that is stopping has no more time for these running jobs."""
        named = [f"offset {job.offset} of {job.topic}-{job.partition}" for job in jobs[:MAX_NAMED]]
        _logger.warning(
            "the worker of queue '%s' is stopping, and %s not finished within close_timeout_ms=%d, and will "
            "run again: %s; without that limit (--close-timeout in `streamctl queue work`), it would wait",
            self._queue,
            "1 job has" if len(jobs) == 1 else f"{len(jobs)} jobs have",
            timeout_ms,
            ", ".join(named) + (" and others" if len(jobs) > MAX_NAMED else ""),
        )

    def check_timestamps(self, raw: ConsumedBatch[bytes, bytes]) -> None:
        """Warn if jobs are about to run although their timestamps are far in the future."""
        ahead_ms = max(raw.timestamps_ms) - self._client.clock.now_ms()
        if ahead_ms > FAR_AHEAD_MS and self._may_warn("timestamp"):
            _logger.warning(
                "a job of %s has a timestamp %s in the future, but runs now, because queue '%s' has no "
                "delay_ms and so ignores timestamps; to run a job later, send it with due=",
                raw.topic_partition,
                about(ahead_ms),
                self._queue,
            )

    def check_delay(self, job: AnyJob, delay_ms: int) -> None:
        """Warn, once its topic's retention is known, if a job may be deleted before it comes again."""
        age_ms = self._client.clock.now_ms() + delay_ms - job.timestamp_ms
        known = self._retentions.known(job.topic)
        if (known and known.outlives(age_ms)) or self._is_quiet("delay"):
            return
        if job.topic not in self._unchecked or age_ms > self._unchecked[job.topic][0]:
            which = f"offset {job.offset} of {job.topic}-{job.partition} comes again in {about(delay_ms)}"
            self._unchecked[job.topic] = age_ms, which
        if self._checking is None or self._checking.done():
            self._checking = start_task(self._check_delays())

    async def _check_delays(self) -> None:
        while self._unchecked:
            topic, (age_ms, which) = self._unchecked.popitem()
            retention = await self._retentions.confirmed(topic, partial(Retention.outlives, age_ms=age_ms))
            if not retention.outlives(age_ms) and self._may_warn("delay"):
                _logger.warning(
                    "%s, but may be deleted before then, because the topic's retention_ms is %d; raise that "
                    "with `streamctl topic alter %s --set retention_ms=DURATION`, or add the queue to the "
                    "topic's retain_for",
                    which,
                    retention.length_ms,
                    topic,
                )

    def _is_quiet(self, kind: str) -> bool:
        return self._client.clock.monotonic() < self._warned_s[kind] + QUIET_S

    def _may_warn(self, kind: str) -> bool:
        if self._is_quiet(kind):
            return False
        self._warned_s[kind] = self._client.clock.monotonic()
        return True
