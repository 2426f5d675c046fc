"""Finds out which windows a stopped application has open, for a reset or a step that begins empty."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from streamkeep._cluster.client import Client
from streamkeep._topics.compacted import load
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.offsets import AtTime, confirmed_ends
from streamkeep.streams.engine.offset_metadata import OffsetMetadata, metadata_of
from streamkeep.streams.engine.state.store import split_timed_key
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.exact import PREFIX
from streamkeep.streams.runtime.offset_copies import OffsetCopies, copy_key
from streamkeep.streams.runtime.rollback import partition_counts
from streamkeep.streams.runtime.state_marks import group_offsets, has_records
from streamkeep.streams.times import NO_TIME
from streamkeep.streams.topology.about import About, InternalTopic, OpenWindows, ReadPosition
from streamkeep.streams.topology.graph import Graph
from streamkeep.streams.topology.reprocessing import stream_topics
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.topics import offsets_topic

Offsets = Mapping[TopicPartition, CommittedOffset]


async def find_open_windows(client: Client, app: str, about: About) -> dict[str, OpenWindows]:
    """Return the open windows by step, including those that an earlier reset has yet to rebuild."""
    found = dict(about.reprocessing.open_windows) if about.reprocessing else {}
    windows = {topic: each for topic, each in about.internal.items() if each.kind == "window"}
    if not windows:
        return found
    offsets = await _last_commits(client, app, about)
    for topic, count in (await partition_counts(ClusterAdmin(client), windows)).items():
        step, closed = windows[topic].step, dict.fromkeys(range(count), NO_TIME)
        for each, at in offsets.items():
            if (time := metadata_of(at).records_time(step)) >= 0:
                closed[each.partition] = max(time, closed.get(each.partition, NO_TIME))
        now = OpenWindows(closed, await _first_stored(client, topic, windows[topic], closed))
        found[step] = now.after(found[step]) if step in found else now
    return found


async def find_missed(client: Client, graph: Graph, stored: About, current: About) -> dict[str, int]:
    """Return `About.missed_until`. The windows that had closed by then can no longer be made whole."""
    windows = [it for it in graph.steps if it.role is Role.WINDOW and it.name in current.corrected]
    kept = {it.name for it in windows if it.topic in stored.internal}
    missed = {name: time for name, time in stored.missed_until.items() if name in kept}
    if not (new := [it for it in windows if it.name not in kept]):
        return missed
    commits = await _commits_by_topic(client, graph.app)
    return missed | {it.name: time for it in new if (time := _time_reached(it, commits)) is not None}


async def _commits_by_topic(client: Client, app: str) -> list[tuple[str, OffsetMetadata]]:
    # Only the copies still say which windows a step had published before its repartition topic was reset.
    last = {key: it.committed for key, it in (await OffsetCopies(client, app).all(wait=False)).items()}
    last |= {copy_key(it): at for it, at in (await group_offsets(ClusterAdmin(client), app)).items()}
    return [(key.decode().rpartition("-")[0], metadata_of(at)) for key, at in last.items()]


def _time_reached(step: Step, commits: list[tuple[str, OffsetMetadata]]) -> int | None:
    """Return the latest time of a step or its sources, or None if those have not been read."""
    sources = [it for it in step.upstream() if it.role is Role.SOURCE]
    topics = {it.topic for it in sources if not it.is_table} or {it.topic for it in sources}
    if (read := max((it.time for topic, it in commits if topic in topics), default=NO_TIME)) == NO_TIME:
        return None
    return max(read, *(it.steps.get(step.name, NO_TIME) for _, it in commits))


async def find_positions(client: Client, app: str, about: About) -> dict[str, dict[int, ReadPosition]]:
    """Return how far each stream's partitions have been read, also before earlier resets."""
    earlier = about.reprocessing.positions if about.reprocessing else {}
    counts = await partition_counts(ClusterAdmin(client), [offsets_topic(app), *stream_topics(about)])
    copies = await OffsetCopies(client, app).all(wait=True) if counts.pop(offsets_topic(app), 0) else {}
    found = {topic: dict(earlier.get(topic, {})) for topic in counts}
    for topic, partition in ((topic, each) for topic, count in counts.items() for each in range(count)):
        if copy := copies.get(copy_key(TopicPartition(topic, partition))):
            now = ReadPosition(copy.topic_id, copy.committed.offset, metadata_of(copy.committed).time)
            before = found[topic].get(partition, now)
            if before.origin_id == now.origin_id:
                now.offset, now.time = max(now.offset, before.offset), max(now.time, before.time)
            found[topic][partition] = now
    return found


async def skipped_topics(client: Client, app: str, about: About, since_ms: int) -> list[str]:
    """Return the streams with records before this time that the application has not read yet."""
    if about.reprocessing is not None and since_ms <= about.reprocessing.since_ms:
        return []
    streams = set(stream_topics(about)) - set(about.sinks)
    offsets = {it: at for it, at in (await _last_commits(client, app, about)).items() if it.topic in streams}
    targets = await ClusterAdmin(client).list_offsets(dict.fromkeys(offsets, AtTime(since_ms)))
    ends, skipped = await confirmed_ends(client, offsets), set()
    for each, target in targets.values_or_raise().items():
        first = max(offsets[each].offset, metadata_of(offsets[each]).lead_in_end)
        end = ends[each] if target.offset < 0 else target.offset
        if each.topic not in skipped and await has_records(client, each, range(first, end)):
            skipped.add(each.topic)
    return sorted(skipped)


async def _last_commits(client: Client, app: str, about: About) -> Offsets:
    """Read the copies of the offsets, which keep their event times if the group expires or is reset."""
    keyed = [topic for topic, each in about.internal.items() if each.kind == "keyed"]
    counts = await partition_counts(ClusterAdmin(client), [offsets_topic(app), *about.sources, *keyed])
    if not counts.pop(offsets_topic(app), 0):
        return {}
    inputs = (TopicPartition(topic, each) for topic, count in counts.items() for each in range(count))
    return await OffsetCopies(client, app).fill(dict.fromkeys(inputs))


async def _first_stored(
    client: Client, topic: str, step: InternalTopic, closed: Mapping[int, int]
) -> int | None:
    """Return the earliest time in the stores of those tasks whose event time does not imply it."""
    has_sessions = step.has_sessions
    times = []
    for partition in (each for each, time in closed.items() if has_sessions or time == NO_TIME):
        rows = await load(client, TopicPartition(topic, partition), wait=False)
        times += [_first_start(rows[key]) if has_sessions else split_timed_key(key)[0] for key in rows]
    return min(times, default=None)


def _first_start(sessions: bytes) -> int:
    """Read the start of a key's oldest session, without the program's types."""
    first = 1 if sessions.startswith(PREFIX) else 0  # In that form, each array begins with a type tag.
    return int(msgspec.json.decode(sessions.removeprefix(PREFIX))[first][first])
