"""Plans and applies the reset or deletion of a group's offsets."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Literal

from streamctl.errors import CommandError, ExitCode
from streamctl.reports.affected_jobs import Affected, affected_at, amount, unfinished_amount
from streamctl.reports.groups import PartitionLag, in_records, unknown_group
from streamctl.reports.listings import groups_at_hand
from streamctl.reports.share_groups import names_share_group, progress_in, queues_of
from streamctl.reports.table import Table
from streamctl.selection.offset_grammar import Kind, Position, as_date
from streamctl.selection.partition_offsets import (
    PartitionOffsets,
    check_offsets,
    find_offsets,
    known_offsets,
    named_partitions,
)
from streamctl.text import counted
from streamkeep import CommittedOffset, StreamkeepError, TopicPartition
from streamkeep.admin.queues import rewind_queue
from streamkeep_common.errors import UnknownGroupError
from streamkeep_common.queues import PROTOCOL_TYPE as QUEUE_PROTOCOL_TYPE
from streamkeep_common.topics import application_names

if TYPE_CHECKING:
    from streamctl.cluster import Cluster


@dataclass(frozen=True, slots=True)
class Target:
    """The target of an offset reset: `position` or, if that is None, the committed offset plus `shift`."""

    position: Position | None
    shift: int = 0

    @property
    def skips(self) -> bool:
        """Whether the target says by itself that the reset moves forward."""
        return self.shift > 0 if self.position is None else self.position.kind is Kind.END

    def resolve(self, offsets: PartitionOffsets, committed: int | None) -> int:
        """Return the offset to which to reset one partition, limited to its earliest and latest offsets."""
        if self.position is not None:
            wanted = offsets.resolve(self.position)
        else:
            wanted = (offsets.earliest if committed is None else committed) + self.shift
        return min(max(wanted, offsets.earliest), offsets.latest)


@dataclass(frozen=True, slots=True)
class Reset:
    """The planned change of a group's committed offset in one partition, from `before` to `after`.

    `before` is None if the group has no committed offset there. `end` is the partition's latest offset.
    """

    topic_partition: TopicPartition
    before: int | None
    after: int
    end: int
    jobs: Affected | None = None
    """The jobs that a queue drops and repeats. It is None for other groups."""
    kept: Affected | None = None
    """For a rewind, the counts that include the unfinished jobs which stay."""
    method: Literal["commit", "rewind", "leave"] = "commit"
    start: int = 0
    """The partition's earliest offset."""
    passed: int = 0
    """How many offsets from `after` on are known to hold nothing that the group will read."""
    is_bound: bool = False
    """Whether `lag` is only an upper bound."""

    @property
    def lag(self) -> int:
        """The group's lag in this partition after the reset."""
        return max(0, self.end - self.after - self.passed) + (self.kept.unfinished if self.kept else 0)

    def fields(self) -> dict[str, object]:
        return {
            "topic": self.topic_partition.topic,
            "partition": self.topic_partition.partition,
            "from_offset": self.before,
            "to_offset": self.after,
            "lag": self.lag,
            "dropped_jobs": self.jobs.unfinished if self.jobs else None,
            "repeated_jobs": self.jobs.finished if self.jobs else None,
        }


async def plan_resets(cluster: Cluster, group: str, names: Sequence[str], target: Target) -> list[Reset]:
    """Plan and validate an offset reset in the named partitions, or in all where the group has an offset.

    Raises CommandError if the group has members or there is nothing to reset.
    """
    found = await committed_offsets(cluster, group)
    if isinstance(found, StreamkeepError) and not isinstance(found, UnknownGroupError):
        raise found
    committed = {} if isinstance(found, StreamkeepError) else found
    if names:
        wanted = await named_partitions(cluster, names)
    else:
        existing = {topic.name: topic.partitions for topic in await cluster.admin.list_topics()}
        wanted = sorted(each for each in committed if each.topic in existing)
        if left := sum(existing[topic] for topic in {each.topic for each in wanted}) - len(wanted):
            cluster.warn(
                f"The reset leaves out {counted(left, 'partition')} without a committed offset; "
                "name the topics to reset all their partitions."
            )
    if not wanted:
        raise CommandError(
            f"group '{group}' has no committed offsets; name the topics to reset",
            ExitCode.NOT_FOUND,
        )
    planned = []
    for each, offsets in known_offsets(await find_offsets(cluster, wanted, target.position)).items():
        commit = committed.get(each)
        before = None if commit is None else commit.offset
        planned.append(
            Reset(each, before, target.resolve(offsets, before), offsets.latest, start=offsets.earliest)
        )
    _refuse_date_as_offset(target, planned)
    await _commit(cluster, group, planned, validate_only=True)
    return await _with_lags(cluster, await _with_jobs(cluster, group, planned, target))


async def _with_lags(cluster: Cluster, planned: Sequence[Reset]) -> list[Reset]:
    """Count what is left to read as `describe_group` will after the reset."""
    topics = await cluster.admin.describe_topics(sorted({each.topic_partition.topic for each in planned}))
    offsets = [PartitionLag(*it.topic_partition, None, it.after, it.start, it.end) for it in planned]
    return [
        replace(it, passed=max(it.passed, it.end - it.after - (left.lag or 0)), is_bound=left.is_bound)
        for it, left in zip(planned, await in_records(cluster, offsets, topics), strict=True)
    ]


def _refuse_date_as_offset(target: Target, planned: Sequence[Reset]) -> None:
    """An offset beyond the end stands for the end, so a date such as 20130131 would skip every record."""
    position = target.position
    if position is None or position.kind is not Kind.OFFSET or not (day := as_date(position.value)):
        return
    if all(each.end < position.value for each in planned):
        raise CommandError(
            f"no partition reaches offset {position.value}; if that is a date, give it as the time {day}",
            ExitCode.USAGE,
        )


async def _with_jobs(cluster: Cluster, group: str, planned: list[Reset], target: Target) -> list[Reset]:
    """If the group is a queue or a share group, add what each reset does to its jobs."""
    described = (await cluster.admin.describe_groups([group]))[group]
    if isinstance(described, StreamkeepError) and not isinstance(described, UnknownGroupError):
        raise described
    if not isinstance(described, StreamkeepError) and described.protocol_type == QUEUE_PROTOCOL_TYPE:
        queues = [await cluster.admin.describe_queue(group)]
    else:
        queues = await queues_of(cluster, group) if await names_share_group(cluster, group) else []
    read = {
        TopicPartition(info.definition.topic, each.partition): each.read_offset
        for info in queues
        for each in info.partitions
    }
    is_forward = target.skips or _passes_only_unread(planned, read)
    changed: dict[Reset, Reset] = {}
    for info in queues:
        own = {
            it.topic_partition.partition: it
            for it in planned
            if it.topic_partition.topic == info.definition.topic
        }
        jobs = await affected_at(cluster, info.queue, {number: each.after for number, each in own.items()})
        for number, each in own.items():
            read_offset = read.get(each.topic_partition, each.after)
            changed[each] = _in_queue(each, jobs[number], read_offset, target, is_forward=is_forward)
    return [changed.get(each, each) for each in planned]


def _passes_only_unread(planned: Sequence[Reset], read: Mapping[TopicPartition, int]) -> bool:
    """Return whether the reset moves a queue past unread jobs, and back in no partition.

    The committed offset cannot tell, because it stays at the oldest job that waits. All partitions are judged
    together, because a rewind to a time finds the end of each that has had no job since.
    """
    moves = [each.after - read.get(each.topic_partition, each.after) for each in planned]
    return min(moves) >= 0 and max(moves) > 0


def _in_queue(reset: Reset, jobs: Affected, read_offset: int, target: Target, *, is_forward: bool) -> Reset:
    if target.position is None and not target.shift and (reset.before or 0) <= reset.end:
        # A commit would repeat the finished jobs. The queue passes deleted records by itself.
        return replace(reset, jobs=Affected(0, 0), method="leave", passed=jobs.finished)
    if is_forward:
        return replace(reset, jobs=jobs)
    after = min(reset.after, read_offset)
    return replace(reset, after=after, jobs=jobs._replace(unfinished=0), kept=jobs, method="rewind")


async def reset_warning(cluster: Cluster, group: str, planned: Sequence[Reset]) -> str:
    """Return what the user should know before a reset, or ""."""
    skipped = [max(0, it.after - max(it.before or 0, it.start)) for it in planned if it.jobs is None]
    records = amount(skipped, "unread record", "up to ")
    sentences = (
        records and f"The reset skips {records}.",
        jobs_warning(planned) or await _application_warning(cluster, group),
    )
    return " ".join(filter(None, sentences))


def jobs_warning(planned: Sequence[Reset]) -> str:
    """Return how many jobs the reset of a queue drops, keeps and repeats, or "" if there are none."""
    jobs, sentences = [each.jobs for each in planned if each.jobs], []
    if dropped := unfinished_amount(jobs):
        sentences.append(
            f"The reset drops {dropped} before the new offsets, including any that are due later."
        )
    if kept := unfinished_amount([each.kept for each in planned if each.kept]):
        sentences.append(f"The reset keeps {kept} before the new offsets, because it does not move forward.")
    qualifier = "about " if any(each.is_estimate for each in jobs) else "up to "
    if repeated := amount([each.finished for each in jobs], "finished job", qualifier):
        sentences.append(f"The reset runs {repeated} again.")
    return " ".join(sentences)


async def _application_warning(cluster: Cluster, group: str) -> str:
    """Return what a reset means if the group is that of a Streams application, or ""."""
    if group not in application_names(each.name for each in await cluster.admin.list_topics()):
        return ""
    return (
        f"'{group}' is a Streams application, which keeps its state. If you rewind it, open windows and "
        "totals count records twice, and closed windows drop them as late; to reprocess, use "
        f"`streamctl streams reset {group} --to-datetime TIME`. If you move it forward, it skips every "
        "record since its last commit; to skip only those that fail, use App(errors=...)."
    )


async def apply_resets(cluster: Cluster, group: str, planned: Sequence[Reset]) -> None:
    """Commit the planned offsets. Raises CommandError, naming the first failure, if any partition fails."""
    await _commit(cluster, group, planned, validate_only=False)


async def _commit(cluster: Cluster, group: str, planned: Sequence[Reset], *, validate_only: bool) -> None:
    is_shared = await names_share_group(cluster, group)
    for name, resets in (await _by_queue(cluster, group, planned) if is_shared else {group: planned}).items():
        if offsets := {
            it.topic_partition: CommittedOffset(it.after) for it in resets if it.method == "commit"
        }:
            check_offsets(await cluster.admin.alter_group_offsets(name, offsets, validate_only=validate_only))
        if not validate_only and (rewinds := [each for each in resets if each.method == "rewind"]):
            topic = await cluster.topic(rewinds[0].topic_partition.topic)
            await rewind_queue(
                cluster.client, name, topic, {it.topic_partition.partition: it.after for it in rewinds}
            )


async def _by_queue(cluster: Cluster, group: str, planned: Sequence[Reset]) -> Mapping[str, Sequence[Reset]]:
    """Divide the reset of a share group among its queues."""
    queues = {each.definition.topic: each.queue for each in await queues_of(cluster, group)}
    divided = defaultdict(list)
    for each in planned:
        if (topic := each.topic_partition.topic) not in queues:
            raise CommandError(
                f"share group '{group}' has not read topic '{topic}' yet; choose its start with the group's "
                "share.auto.offset.reset, or with `kafka-share-groups.sh --reset-offsets`",
                ExitCode.NOT_FOUND,
            )
        divided[queues[topic]].append(each)
    return divided


async def committed_offsets(
    cluster: Cluster, group: str
) -> dict[TopicPartition, CommittedOffset] | StreamkeepError:
    """Return a group's committed offsets, or a share group's lowest unfinished ones."""
    if not await names_share_group(cluster, group):
        return (await cluster.admin.list_group_offsets([group]))[group]
    progress = progress_in(await queues_of(cluster, group))
    return {each: CommittedOffset(found.start_offset) for each, found in progress.items()}


def resets_table(planned: Sequence[Reset]) -> Table:
    return Table(
        ("TOPIC", "PARTITION", "FROM", "TO", "LAG"),
        [(*each.topic_partition, each.before, each.after, each.lag) for each in planned],
    )


async def plan_deletion(cluster: Cluster, group: str, names: Sequence[str]) -> dict[TopicPartition, int]:
    """Return the group's committed offsets in the named partitions, after checking that they can be deleted.

    A topic that the group has left before its first commit counts with offset 0, as it does for retention.
    Raises CommandError if the group or a partition does not exist.
    """
    committed = await committed_offsets(cluster, group)
    if isinstance(committed, UnknownGroupError):
        raise await unknown_group(cluster, group)
    if isinstance(committed, StreamkeepError):
        raise committed
    wanted = await named_partitions(cluster, names)
    planned = {each: committed[each].offset for each in wanted if each in committed}
    if others := {each.topic for each in wanted} - {each.topic for each in committed}:
        uncommitted = others.intersection(await _uncommitted_topics(cluster, group))
        planned |= {each: 0 for each in wanted if each.topic in uncommitted}
    if planned:
        await cluster.admin.delete_group_offsets(group, planned, validate_only=True)
    return planned


async def _uncommitted_topics(cluster: Cluster, group: str) -> list[str]:
    """Only a listing has these. It need not be whole as long as it has this group."""
    listed = [each for each in await groups_at_hand(cluster) if each.group == group]
    listed = listed or [each for each in await cluster.admin.list_groups() if each.group == group]
    return [name for each in listed for name in each.uncommitted_topics]
