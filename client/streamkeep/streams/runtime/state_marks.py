"""Checks that an application's offsets and its state belong together.

One transaction commits both, but a restore or a failover of some of its topics can separate them. So each
offset's metadata marks where the task's changelogs ended, and `<app>.offsets` has a copy of the offset, which
speaks for the tasks beyond a repartition topic. An offset that an operator has set has no metadata, and is
taken as it is. `repartition_marks.py` checks the records that are in flight between tasks.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from contextlib import aclosing
from zlib import crc32

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.consumer.consumer import Consumer
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.streams.engine.fill_work import short_name
from streamkeep.streams.engine.offset_metadata import amended, own_metadata
from streamkeep.streams.engine.task import TaskSpec
from streamkeep.streams.errors import StateError
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import OffsetOutOfRangeError, UnknownGroupError
from streamkeep_proto.v1.metadata_pb2 import MirrorRecord

Offsets = Mapping[TopicPartition, CommittedOffset]


def identity(origin_id: bytes) -> str:
    """Return what tells a topic, its mirrors and its restores from another topic of that name."""
    return f"{crc32(origin_id):08x}"


class StateMarks:
    """Marks the offsets of one session's commits. `added` is as in `About`."""

    def __init__(self, client: Client, added: Mapping[str, str]) -> None:
        self._client = client
        self._added = added
        self._changelogs: dict[TopicPartition, Collection[TopicPartition]] = {}
        self._marks: dict[TopicPartition, tuple[str, int]] = {}

    async def begin(self, spec: TaskSpec, offsets: Offsets, ends: Mapping[TopicPartition, int]) -> str:
        """Start a task whose changelogs have these ends. Returns why its offsets do not fit them, or ""."""
        self._changelogs |= dict.fromkeys(spec.inputs, spec.changelogs)
        marked = [it.state for at in offsets.values() if (it := own_metadata(at)) and it.state]
        problems: list[str] = []
        for each, end in ends.items():
            topic = await self._client.metadata.topic(each.topic, timeout_s=self._client.request_timeout_s)
            self._marks[each] = identity(topic.origin_id), end
            marks = [it[short_name(each.topic)] for it in marked if short_name(each.topic) in it]
            # An input has older marks if the program did not read it for a while, or read it in another task.
            if marks := [it for it in marks if it[0] == identity(topic.origin_id)] or marks:
                problems.append(await self._misfit(each, max(marks), topic.mirror))
        return next(filter(None, problems), "")

    async def _misfit(self, changelog: TopicPartition, mark: tuple[str, int], mirror: MirrorRecord) -> str:
        (marked_id, marked_end), (own_id, end) = mark, self._marks[changelog]
        if marked_id != own_id:
            is_reset = self._added.get(changelog.topic) == own_id
            return "" if is_reset else f"{changelog.topic} is not the topic that had their state"
        if marked_end > end or marked_end in skipped(mirror, changelog.partition):
            return f"{changelog} is older than they are, and lacks records below offset {marked_end}"
        if await has_records(self._client, changelog, range(marked_end, end)):
            return f"{changelog} is newer than they are, with records from offset {marked_end} on"
        return ""

    def marked(self, offsets: Offsets, written: Mapping[TopicPartition, int]) -> Offsets:
        """Return the offsets to commit with state changes that end at `written`."""
        self._marks |= {each: (self._marks[each][0], end) for each, end in written.items()}
        result = {}
        for each, at in offsets.items():
            state = {short_name(it.topic): self._marks[it] for it in self._changelogs[each]}
            result[each] = amended(at, state=state)
        return result


def differs_from_copies(committed: Offsets, copies: Offsets) -> str:
    """Return which of the group's offsets is not the one that the application last committed, or ""."""
    for each, at in committed.items():
        metadata, copy = own_metadata(at), copies.get(each)
        if metadata is None or copy is None or copy.offset == at.offset:
            continue
        if metadata.state is not None or at.offset < copy.offset:  # the first release wrote no copies
            return f"its group is at offset {at.offset} of {each}, but its last commit was at {copy.offset}"
    return ""


def separation_error(app: str, why: str) -> StateError:
    return StateError(
        f"the offsets of application '{app}' do not belong to its state, as after a restore or a failover of "
        f"only some of its topics, or in a copy of the cluster that has adopted its bucket: {why}",
        advice="Going on would repeat or lose results. If only the group was set back, `streamctl group "
        f"delete {app}` continues where the state is. Otherwise restore all its topics from one backup, "
        f"start over with `streamctl streams reset {app}`, or accept the difference by setting all its "
        "offsets with `streamctl group reset`.",
    )


async def has_committed(admin: ClusterAdmin, app: str, topics: Iterable[str]) -> bool:
    """Return whether the group has offsets in these topics that the application itself has committed."""
    wanted = set(topics)
    return any(each.topic in wanted and is_own(at) for each, at in (await group_offsets(admin, app)).items())


async def group_offsets(admin: ClusterAdmin, app: str) -> Offsets:
    try:
        return (await admin.list_group_offsets([app])).values_or_raise()[app]
    except UnknownGroupError:
        return {}


def is_own(at: CommittedOffset) -> bool:
    """Return whether the application has committed this offset, rather than an operator."""
    return own_metadata(at) is not None


def has_marks(at: CommittedOffset | None, identities: Mapping[TopicPartition, str]) -> bool:
    """Return whether a task has committed this offset together with these changelogs."""
    marks = (at and (metadata := own_metadata(at)) and metadata.state) or {}
    return all(marks.get(short_name(each.topic), ("", 0))[0] == own for each, own in identities.items())


def is_unmarked(at: CommittedOffset) -> bool:
    """Return whether an earlier release has committed this offset."""
    return (metadata := own_metadata(at)) is not None and metadata.state is None


def skipped(mirror: MirrorRecord, partition: int) -> range:
    """Return the ends that only a log can have had which the latest restore or failover has replaced."""
    kept = [each.offset for each in mirror.branches if each.partition == partition]
    resumed = [each.offset for each in mirror.promotions if each.partition == partition]
    return range(kept[0] + 1, resumed[0]) if kept and resumed else range(0)


async def has_records(client: Client, partition: TopicPartition, offsets: range) -> bool:
    """Return whether the partition still has a committed record at one of these offsets."""
    if not offsets:
        return False
    try:
        return await _finds_record(client, partition, offsets.start, offsets.stop)
    except OffsetOutOfRangeError:  # The processed records of repartition topics are deleted all the time.
        starts = await ClusterAdmin(client).list_offsets({partition: "earliest"})
        start = starts.values_or_raise()[partition].offset
        if start <= offsets.start:
            raise
        return await has_records(client, partition, range(start, offsets.stop))


async def _finds_record(client: Client, partition: TopicPartition, start: int, end: int) -> bool:
    async with Consumer(client) as consumer:
        await consumer.assign({partition: start})
        async with aclosing(consumer.batches(until={partition: end})) as batches:
            async for batch in batches:
                if len(batch):
                    return True
    return False
