"""Counts the jobs of queues that a command is about to drop or repeat, and words the warnings.

A queue's offset is only its oldest unfinished job, so the offsets that a command shows do not reveal these.
Unread jobs are counted by their offsets, which include transaction markers and gaps.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from streamctl.reports.denials import first_names
from streamctl.reports.own_topics import own_topic_warnings
from streamctl.reports.queues import FoundQueues, find_queues
from streamctl.reports.removed_readers import reader_text
from streamctl.reports.retention.readers import Policy, Reader
from streamctl.reports.retention.survey import survey
from streamctl.text import counted, seconds_text
from streamkeep import StreamkeepError, TopicPartition
from streamkeep.admin.queues import count_jobs, dead_letter_end
from streamkeep_common.queues import DEAD_LETTERS, PROTOCOL_TYPE
from streamkeep_common.topics import SCHEDULES_SUFFIX

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
    from streamkeep_proto.v1.queues_pb2 import JobCount, QueueInfo

PATIENCE_S = 6.0
"""How long a deletion waits for the counts. It must work while a queue's host is down."""
RECOUNTS, RECOUNT_S = 10, 0.25
"""How often a host that has only estimates is asked again, and at what interval."""

_Ends = Mapping[TopicPartition, int] | None
"""The offsets before which records are deleted, or None if whole topics are."""


class Affected(NamedTuple):
    """The unfinished jobs before an offset and the finished ones from it on."""

    unfinished: int
    finished: int
    is_estimate: bool = False


async def affected_at(cluster: Cluster, queue: str, offsets: Mapping[int, int]) -> dict[int, Affected]:
    """Count a queue's jobs on both sides of an offset in each of these partitions."""
    counts: Sequence[JobCount] = await count_jobs(cluster.client, queue, offsets)
    for _ in range(RECOUNTS):
        if any(each.is_estimate for each in counts):
            await asyncio.sleep(RECOUNT_S)
            counts = await count_jobs(cluster.client, queue, offsets)
    return {it.partition: Affected(it.unfinished_before, it.finished_from, it.is_estimate) for it in counts}


def amount(counts: Sequence[int], noun: str, qualifier: str = "") -> str:
    """Return the sum of the counts with its noun, or "" if it is 0."""
    return qualifier + counted(total, noun) if (total := sum(counts)) else ""


def unfinished_amount(affected: Collection[Affected], noun: str = "unfinished job") -> str:
    qualifier = "about " if any(each.is_estimate for each in affected) else "up to "
    return amount([each.unfinished for each in affected], noun, qualifier)


async def record_deletion_warnings(cluster: Cluster, before: Mapping[TopicPartition, int]) -> list[str]:
    """Warn of the jobs and dead letters among the records before these offsets."""

    async def of_queue(info: QueueInfo) -> list[str]:
        offsets = {it.partition: at for it, at in before.items() if it.topic == info.definition.topic}
        if letters_end := before.get(TopicPartition(info.definition.dead_letters, 0)):
            offsets[DEAD_LETTERS] = letters_end
        jobs = await affected_at(cluster, info.queue, offsets) if offsets else {}
        letters = [jobs.pop(DEAD_LETTERS)] if letters_end else []
        return _losses(info, unfinished_amount(jobs.values()), unfinished_amount(letters, "dead letter"))

    async def find() -> list[str]:
        queues = await _queues(cluster)
        found = await asyncio.gather(*map(of_queue, queues.described))
        return [*(text for texts in found for text in texts), *_uncounted(queues)]

    return (
        await _with_other_losses(cluster, find(), {each.topic for each in before}, before) if before else []
    )


async def topic_deletion_warnings(cluster: Cluster, topics: Collection[str]) -> list[str]:
    """Warn of the jobs and dead letters in these topics."""

    async def find() -> list[str]:
        queues, found = await _queues(cluster), []
        for info in queues.described:
            jobs = _all_unfinished(info) if info.definition.topic in topics else ""
            letters = amount([info.dead], "dead letter") if info.definition.dead_letters in topics else ""
            found += _losses(info, jobs, letters)
        return [*found, *_uncounted(queues)]

    return await _with_other_losses(cluster, find(), topics, None)


async def _with_other_losses(
    cluster: Cluster, of_queues: Awaitable[list[str]], topics: Collection[str], before: _Ends
) -> list[str]:
    """Add warnings about the cluster's own topics, and about readers other than queues."""
    of_jobs, of_readers = await asyncio.gather(
        _or_why_not(of_queues), _reader_warnings(cluster, topics, before)
    )
    return [*own_topic_warnings(topics), *of_jobs, *of_readers]


async def _reader_warnings(cluster: Cluster, topics: Collection[str], before: _Ends) -> list[str]:
    """Name each topic's `retain_for`, which also has the readers that ACLs hide, and its other readers."""
    described: Sequence[TopicInfo] = []
    try:
        described = await cluster.admin.describe_topics(sorted(topics)) if topics else []
        readers = await asyncio.wait_for(survey(replace(cluster, on_gap=None), described), PATIENCE_S)
    except (StreamkeepError, TimeoutError) as error:
        reason = str(error) or f"there was no answer in {seconds_text(PATIENCE_S)}"
        readers, warnings = (
            [],
            [f"The deletion may drop unread records of groups, which was not checked: {reason}"],
        )
    else:
        warnings = _unread_warnings(readers, before)
    known = {(each.policy.topic, each.name): reader_text(each) for each in readers}
    for topic in described:
        if named := Policy.of(topic).named:
            listed = ", ".join(known.get((topic.name, it), f"{it} (progress unknown)") for it in named)
            warnings.append(
                f"The deletion does not wait for the retain_for of topic '{topic.name}': {listed}."
            )
    return warnings


def _unread_warnings(readers: Sequence[Reader], before: _Ends) -> list[str]:
    losers: dict[str, list[str]] = {}
    for each in readers:
        if (
            each.is_named or each.unfinished is not None or each.has_dead_letters
        ):  # These have other warnings.
            continue
        if len(each.logs) < each.policy.partitions:
            lost = "progress unknown"
        else:
            counts = [
                each.logs[it].records_in(
                    at, each.logs[it].end if before is None else max(at, before.get(it, 0))
                )
                for it, at in each.positions().items()
            ]
            lost = amount(counts, "record", "up to ")
        if lost:
            losers.setdefault(each.policy.topic, []).append(f"{each.name} ({lost})")
    return [
        f"The deletion drops records of topic '{topic}' that are still unread by {first_names(names)}."
        for topic, names in losers.items()
    ]


async def group_deletion_warnings(cluster: Cluster, groups: Collection[str]) -> list[str]:
    """Warn of what the queues among these groups, or those of share groups, will forget."""

    async def find() -> list[str]:
        queues = await _queues(cluster, groups)
        found = _uncounted(queues)
        for info in queues.described:
            found += _losses(info, _all_unfinished(info), amount([info.dead], "dead letter"))
            if finished := amount([info.acknowledged], "finished job", "up to "):
                found.append(f"A new queue on topic '{info.definition.topic}' would run {finished} again.")
        for timers in (await _queues(cluster, [each + SCHEDULES_SUFFIX for each in groups])).described:
            found.append(
                f"The schedules in topic '{timers.queue}' stay, and a new queue would continue them; "
                "`streamctl schedule delete` removes them."
            )
        return found

    return await _or_why_not(find())


async def letters_to_discard(cluster: Cluster, queue: str, until: int | None) -> str:
    """Return how many dead letters a discard would skip, with the noun. A redrive takes the same ones."""
    info, end = await cluster.admin.describe_queue(queue), await dead_letter_end(cluster.client, queue, until)
    if info.definition.share_group:
        return "the records that have reached the delivery limit"
    if end is None or end.offset <= info.redrive_offset:
        return counted(0, "dead letter")
    # The host also counts the jobs of earlier redrives. Those can only become fewer between the two counts.
    total = (await affected_at(cluster, queue, {DEAD_LETTERS: end.offset}))[DEAD_LETTERS]
    redriven = (await affected_at(cluster, queue, {DEAD_LETTERS: info.redrive_offset}))[DEAD_LETTERS]
    qualifier = "up to " if total.is_estimate or redriven.unfinished else ""
    return qualifier + counted(total.unfinished - redriven.unfinished, "dead letter")


async def _queues(cluster: Cluster, groups: Collection[str] | None = None) -> FoundQueues:
    # Without a limit of its own, the listing would outlast PATIENCE_S, and its reason would be lost.
    found = await cluster.admin.list_groups(timeout_ms=round(PATIENCE_S * 1_000 / 3))
    listed = [each for each in found if each.protocol_type == PROTOCOL_TYPE]
    names = [it.group for it in listed if groups is None or it.group in groups or it.share_group in groups]
    return await find_queues(cluster, names)


def _uncounted(queues: FoundQueues) -> list[str]:
    if not queues.denied:
        return []
    names = first_names(queues.denied)
    return [f"The deletion may drop unfinished jobs of queues that you may not describe: {names}."]


def _all_unfinished(info: QueueInfo) -> str:
    counts = info.backlog, info.leased, info.waiting, info.blocked
    return amount(counts, "unfinished job", "at least " if info.is_incomplete else "up to ")


def _losses(info: QueueInfo, *amounts: str) -> list[str]:
    lost = " and ".join(filter(None, amounts))
    return [f"The deletion drops {lost} of queue '{info.queue}'."] if lost else []


async def _or_why_not(warnings: Awaitable[list[str]]) -> list[str]:
    try:
        return await asyncio.wait_for(warnings, PATIENCE_S)
    except StreamkeepError as error:
        reason = error.message or str(error)
    except TimeoutError:
        reason = f"there was no answer in {seconds_text(PATIENCE_S)}"
    return [f"The deletion may drop unfinished jobs of queues, which could not be counted: {reason}"]
