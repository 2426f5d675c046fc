"""Finds what retention and compaction have removed from input that an application has yet to read."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.offsets import AtTime, OffsetQuestion, compacted_end
from streamkeep.streams.engine.step import Role
from streamkeep.streams.runtime.rollback import partition_counts
from streamkeep.streams.times import END_OF_TIME, NO_TIME
from streamkeep.streams.topology.about import ReadPosition, Reprocessing
from streamkeep.streams.topology.changes import time_text
from streamkeep.streams.topology.layout import Layout
from streamkeep.streams.topology.reprocessing import plan_lead_in
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError


async def describe_gaps(client: Client, starts: Mapping[str, int], tables: Container[str] = ()) -> list[str]:
    """Return warnings for the topics that may lack records from these timestamps on. Of `tables`, only the
    latest rows matter, which compaction keeps.
    """
    admin, warnings = ClusterAdmin(client), []
    for topic, count in (await partition_counts(admin, starts)).items():
        partitions, since_ms = [TopicPartition(topic, each) for each in range(count)], starts[topic]
        records = f"Records of {topic}" + (f" from after {time_text(since_ms)}" if since_ms else "")
        try:
            if await _is_trimmed(admin, partitions, since_ms):
                warnings.append(f"{records} may have been deleted, so results may be incomplete.")
            if topic not in tables and await _is_compacted(client, partitions, since_ms):
                warnings.append(
                    f"{records} have been compacted, which keeps only the latest of each key. Results that "
                    "need the others will be incomplete, and replace the earlier ones. To keep those, write "
                    "to new output topics."
                )
        except StreamkeepError as error:
            warnings.append(f"{records} may be missing; the topic could not be checked: {error.message}")
    return warnings


async def describe_lost_history(client: Client, topics: Iterable[str], step: str) -> list[str]:
    """Return warnings for the topics that a new fold cannot read from their first record."""
    admin, warnings = ClusterAdmin(client), []
    for topic, count in (await partition_counts(admin, topics)).items():
        try:
            starts = await _offsets(admin, [TopicPartition(topic, each) for each in range(count)], "earliest")
        except StreamkeepError as error:
            warnings.append(f"could not check whether topic '{topic}' has all its history: {error.message}")
            continue
        if any(starts.values()):
            warnings.append(
                f"the results of the new step '{step}' may be incomplete, because topic '{topic}' has lost "
                "its oldest records to retention or deletion. If the fold needs the whole history, restore "
                "it from a backup, and set the topic's 'retention_ms' and 'retention_bytes' to -1"
            )
    return warnings


async def find_intact_times(client: Client, layout: Layout, reprocessing: Reprocessing) -> dict[str, int]:
    """Return the `intact_from` of a reset to a time."""
    starts, found = plan_lead_in(layout, reprocessing).starts, dict[str, int]()
    graces_ms = (it.config.window.grace_ms for it in layout.graph.steps if it.role is Role.WINDOW)
    disorder_ms = max(graces_ms, default=0)
    for topic, count in (await partition_counts(ClusterAdmin(client), starts)).items():
        for partition in (TopicPartition(topic, each) for each in range(count)):
            read = reprocessing.positions.get(topic, {}).get(partition.partition)
            lost = await _last_lost_time(client, partition, read, starts[topic], disorder_ms)
            if lost >= starts[topic]:
                found[topic] = max(found.get(topic, NO_TIME), min(lost + 1, reprocessing.since_ms))
    return found


async def find_lead_in_starts(
    client: Client, layout: Layout, reprocessing: Reprocessing
) -> dict[str, dict[int, ReadPosition]]:
    """Return the `lead_in_starts` of a reset to a time, whose `intact_from` is set."""
    admin, times, found = ClusterAdmin(client), plan_lead_in(layout, reprocessing).starts, {}
    for topic, count in (await partition_counts(admin, times)).items():
        origin_id = (await client.metadata.topic(topic, timeout_s=client.request_timeout_s)).origin_id
        partitions = [TopicPartition(topic, each) for each in range(count)]
        ends = await _offsets(admin, partitions, "latest")
        found[topic] = {
            each.partition: ReadPosition(origin_id, ends[each] if first < 0 else first, times[topic])
            for each, first in (await _offsets(admin, partitions, AtTime(times[topic]))).items()
        }
    return found


async def _last_lost_time(
    client: Client, partition: TopicPartition, read: ReadPosition | None, since_ms: int, disorder_ms: int
) -> int:
    """Return the latest time that a missing record can have. Compaction counts only from `since_ms` on.

    A log does not remember the times of its removed records. They are taken to be at most `disorder_ms` after
    its first remaining one. If the application has read them all, they are not after its event time either.
    """
    admin = ClusterAdmin(client)
    topic = await client.metadata.topic(partition.topic, timeout_s=client.request_timeout_s)
    is_recreated = read is not None and read.origin_id != topic.origin_id
    lost_end = (await _offsets(admin, [partition], "earliest"))[partition]
    if await _is_compacted(client, [partition], since_ms):
        lost_end, time = max(lost_end, await compacted_end(client, partition)), END_OF_TIME
    elif lost_end or is_recreated:
        first = (await admin.list_offsets({partition: AtTime(0)})).values_or_raise()[partition]
        time = END_OF_TIME if first.offset < 0 else first.timestamp_ms + disorder_ms
    else:
        return NO_TIME
    if read is None or is_recreated or read.offset < lost_end:
        return time
    return min(time, read.time)


async def _is_trimmed(admin: ClusterAdmin, partitions: Sequence[TopicPartition], since_ms: int) -> bool:
    """Return whether a partition has lost records, and has none left from before the time."""
    trimmed = [each for each, start in (await _offsets(admin, partitions, "earliest")).items() if start]
    firsts, found = (
        await _offsets(admin, trimmed, AtTime(0)),
        await _offsets(admin, trimmed, AtTime(since_ms)),
    )
    return any(firsts[each] == found[each] for each in trimmed)


async def _is_compacted(client: Client, partitions: Sequence[TopicPartition], since_ms: int) -> bool:
    for each, first in (await _offsets(ClusterAdmin(client), partitions, AtTime(since_ms))).items():
        if first >= 0 and max(first, 1) <= await compacted_end(client, each):
            return True
    return False


async def _offsets(
    admin: ClusterAdmin, partitions: Sequence[TopicPartition], question: OffsetQuestion
) -> dict[TopicPartition, int]:
    answers = (await admin.list_offsets(dict.fromkeys(partitions, question))).values_or_raise()
    return {each: answer.offset for each, answer in answers.items()}
