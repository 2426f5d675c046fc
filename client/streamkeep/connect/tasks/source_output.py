"""Sends a source's records to their topics, creating those that are missing."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple

from streamkeep._topics.dead_letters import UNSENDABLE
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.connect.connector import Source
from streamkeep.connect.control.topics import ensure_topic
from streamkeep.connect.records import Record, TopicSpec
from streamkeep.connect.tasks.dead_letters import FailedRecord
from streamkeep.connect.tasks.runtime import Runtime
from streamkeep.producer.arguments import check_size, record_size
from streamkeep.producer.producer import Producer
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import InvalidTopicNameError, UnknownPartitionError
from streamkeep_common.limits import MAX_BATCH_BYTES
from streamkeep_common.records import FRAME_HEADER_BYTES
from streamkeep_common.settings.topic import RETAIN_FOR
from streamkeep_common.topics import check_topic_name, is_internal
from streamkeep_common.waiting import given_names, is_unset

_logger = get_logger(__name__)


class TopicRules(NamedTuple):
    """A topic's limits on keys, sizes and timestamps. Records are checked against them before they are sent,
    because a broker's rejection would abort the whole transaction."""

    needs_key: bool
    max_batch_bytes: int
    before_ms: float
    after_ms: float
    retention_ms: float

    def check(self, records: Sequence[Record], times_ms: Sequence[int], now_ms: int) -> None:
        if self.needs_key and any(each.key is None for each in records):
            raise ValueError("a record of a compacted topic needs a key")
        if min(times_ms) < now_ms - self.before_ms or max(times_ms) > now_ms + self.after_ms:
            raise ValueError(
                "the timestamp is further from the current time than the topic's "
                "timestamp_before_max_ms or timestamp_after_max_ms allows"
            )
        if self.max_batch_bytes < MAX_BATCH_BYTES:
            largest = max(record_size(each.value, each.key, each.headers) for each in records)
            check_size(largest, self.max_batch_bytes - FRAME_HEADER_BYTES)


class SourceOutput:
    def __init__(self, runtime: Runtime, source: Source[Any], producer: Producer) -> None:
        self._client = runtime.client
        self._new_topics = runtime.definition.new_topics
        self._source = source
        self._producer = producer
        self._rules: dict[str, TopicRules] = {}

    async def prepare(self, topic: str, origin: str | None = None, *, has_own_times: bool = False) -> None:
        """Create the topic if it is missing, and load the rules that its records must meet, such as their
        size.

        `origin` is the topic name that the source used, before a transform changed it. `has_own_times` means
        that the source sets record timestamps; a new topic then has unlimited retention by default.
        """
        if topic in self._rules:
            return
        check_topic_name(topic)
        if is_internal(topic):
            raise InvalidTopicNameError(f"a source cannot write to the internal topic '{topic}'")
        asked, given = self._source.topic_spec(origin or topic), self._new_topics
        settings = {**asked.settings, **{name: str(value) for name, value in given.settings.items()}}
        if has_own_times:  # Time-based retention would delete imported history immediately.
            settings.setdefault("retention_ms", "-1")
        spec = TopicSpec(given.partitions or asked.partitions, settings)
        await ensure_topic(self._client, topic, spec, given.replication_factor or 0)
        self._rules[topic] = await self._read_rules(topic)

    async def send(self, records: Sequence[Record], origin: str | None = None) -> list[FailedRecord]:
        """Send the records to their topics, and return those that could not be sent, with their errors."""
        groups: defaultdict[tuple[str, int | None], list[Record]] = defaultdict(list)
        for record in records:
            groups[record.topic, record.partition].append(record)
        bad = []
        for (topic, _), group in groups.items():
            try:
                await self.prepare(topic, origin, has_own_times=group[0].timestamp_ms is not None)
            except InvalidTopicNameError as error:
                bad += [FailedRecord(record, error) for record in group]
            else:
                bad += await self._send_bisecting(group)
        return bad

    async def _send_bisecting(self, records: Sequence[Record]) -> list[FailedRecord]:
        try:
            await self._send_all_or_none(records)
        except (*UNSENDABLE, UnknownPartitionError) as error:
            if len(records) == 1:
                return [FailedRecord(records[0], error)]
        else:
            return []
        half = len(records) // 2
        return await self._send_bisecting(records[:half]) + await self._send_bisecting(records[half:])

    async def _send_all_or_none(self, records: Sequence[Record]) -> None:
        first, now_ms = records[0], self._client.clock.now_ms()
        times_ms = [now_ms if each.timestamp_ms is None else each.timestamp_ms for each in records]
        self._rules[first.topic].check(records, times_ms, now_ms)
        if min(times_ms) < now_ms - self._rules[first.topic].retention_ms:
            self._warn_of_retention(first.topic)
        await self._producer.send_many(
            first.topic,
            [each.value for each in records],
            keys=[each.key for each in records],
            headers=[each.headers for each in records],
            timestamps_ms=times_ms[0] if len(set(times_ms)) == 1 else times_ms,
            partition=first.partition,
        )

    def _warn_of_retention(self, topic: str) -> None:
        context = self._source.context
        if "retention" not in context.details:
            warning = f"records are older than the retention_ms of '{topic}' and may be deleted soon"
            context.details["retention"] = warning
            _logger.warning("%s: %s", context.name, warning)

    async def _read_rules(self, topic: str) -> TopicRules:
        settings = await ClusterAdmin(self._client).describe_topic_settings(topic)
        policy = settings["cleanup_policy"].value
        waits = settings[RETAIN_FOR].value or is_unset("retention_ms", given_names(settings.values()))

        def bound_ms(name: str) -> float:
            bound = int(settings[name].value)
            return bound if bound >= 0 and settings["timestamp_type"].value == "create" else math.inf

        return TopicRules(
            needs_key="compact" in policy,
            max_batch_bytes=int(settings["max_batch_bytes"].value),
            before_ms=bound_ms("timestamp_before_max_ms"),
            after_ms=bound_ms("timestamp_after_max_ms"),
            retention_ms=bound_ms("retention_ms") if "delete" in policy and not waits else math.inf,
        )
