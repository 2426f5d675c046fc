"""Has the leaders repair their partitions' objects in the bucket, and reports what is gone."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from streamkeep._cluster.client import Client
from streamkeep._cluster.routing import Asked, ask_leaders
from streamkeep.admin.tier_status import PartitionTier
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError, TimedOutError, UnknownTopicError
from streamkeep_common.findings import Finding, Kind, Severity
from streamkeep_common.limits import ID_BYTES
from streamkeep_common.methods import REPAIR_UPLOADS
from streamkeep_common.mirroring import MIRROR_STATES, skipped_offsets, without_skipped
from streamkeep_common.progress import OnProgress, ProgressDeadline, ignore_progress
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.tier_pb2 import OffsetSpan, RepairedUploads, RepairUploadsRequest

POLL_S: Final = 0.2

OBJECTS_DAMAGED: Final = Kind(
    "objects-damaged",
    Severity.NOTICE,
    "objects of {partitions} are missing or damaged; what the disks have is uploaded again",
)
RECORDS_GONE: Final = Kind(
    "tier-records-gone",
    Severity.WARNING,
    "{count} offsets are neither in the bucket nor on a leader's disk, and are given up: {ranges}",
    advice="A backup's copy may still have them.",
)
LOSS_UNKNOWN: Final = Kind(
    "tier-loss-unknown",
    Severity.WARNING,
    "no leader has reported what {partitions} had only in the bucket, so nothing of theirs is given up",
    advice="Run `streamctl tier repair` once they have leaders.",
)
NOT_REPAIRED: Final = Kind(
    "not-repaired",
    Severity.ERROR,
    "{partitions} stayed as they were, because records would have been given up that the plan did not list",
    advice="Run `streamctl tier repair` for a new plan.",
)

Spans = Sequence[range]


@dataclass(slots=True)
class TierReport:
    """What a change to tiered storage has done or, with `validate_only`, would do."""

    topics: list[str] = field(default_factory=list)
    """The existing topics whose uploads begin, because the cluster gets its first bucket."""
    details: list[Finding] = field(default_factory=list)
    """The damaged partitions, and the offsets that are gone."""


def only_in_bucket(partitions: Iterable[PartitionTier], topics: Iterable[TopicInfo]) -> Iterator[Finding]:
    """Yield the records that are gone with the bucket, and the partitions of which that is unknown."""
    writable = (each for each in topics if each.mirror.state not in MIRROR_STATES)
    gaps = {each.name: skipped_offsets(each.mirror, len(each.partitions)) for each in writable}
    for each in partitions:
        if each.start_offset is None or each.local_start_offset is None:
            yield LOSS_UNKNOWN(topic=each.topic, partition=each.partition)
            continue
        lost = range(each.start_offset, each.local_start_offset)
        gap = gaps.get(each.topic, {}).get(each.partition, range(0))
        for offsets in without_skipped(lost, gap, end_offset=each.high_watermark or 0):
            yield RECORDS_GONE(topic=each.topic, partition=each.partition, offsets=offsets)


async def give_up(client: Client, listed: Sequence[Finding], *, patience_s: float) -> list[Finding]:
    """Have the leaders give up what `only_in_bucket` has listed, and return the list as it has turned out."""
    may_lose = planned(TierReport(details=[each for each in listed if each.offsets]))
    done = await repair(client, may_lose, deep=False, validate_only=False, patience_s=patience_s)
    answered = planned(done)
    # A leader that is elected after the change has nothing to report.
    found = [each for each in listed if (each.topic, each.partition) not in answered]
    found += (each for each in done.details if each.kind is not OBJECTS_DAMAGED)
    return sorted(found, key=lambda each: (each.topic, each.partition))


def planned(plan: TierReport) -> dict[TopicPartition, list[range]]:
    """Return the partitions that a dry run has found damaged, each with the offsets that are gone."""
    found: dict[TopicPartition, list[range]] = {}
    for each in plan.details:
        if each.topic is not None and each.partition is not None:
            spans = found.setdefault(TopicPartition(each.topic, each.partition), [])
            spans += [each.offsets] if each.offsets else []
    return found


async def repair(
    client: Client,
    may_lose: Mapping[TopicPartition, Spans],
    *,
    deep: bool,
    validate_only: bool,
    patience_s: float,
    on_progress: OnProgress = ignore_progress,
) -> TierReport:
    """Repair these partitions. Raises TimedOutError if one keeps failing for `patience_s`."""
    template = RepairUploadsRequest(
        repair_id=client.rng.randbytes(ID_BYTES), deep=deep, validate_only=validate_only
    )
    left, outcomes, deadline = dict(may_lose), {}, ProgressDeadline(patience_s, client.clock)

    async def ask(address: str, asked: list[Asked[Spans]], call_s: float) -> Sequence[RepairedUploads]:
        request = RepairUploadsRequest()
        request.CopyFrom(template)
        for each in asked:
            spans = [OffsetSpan(start_offset=it.start, end_offset=it.stop) for it in each.question]
            request.partitions.add(
                topic_id=each.topic_id, partition=each.topic_partition.partition, may_lose=spans
            )
        return (await client.call_broker(address, REPAIR_UPLOADS, request, timeout_s=call_s)).partitions

    while left:
        problems = []
        for each, answer in (await ask_leaders(client, left, ask, timeout_s=patience_s)).items():
            if isinstance(answer, UnknownTopicError):  # it has been deleted
                del left[each]
            elif isinstance(answer, StreamkeepError):
                raise answer
            elif answer.is_done:
                outcomes[each] = answer
                del left[each]
            elif answer.problem:
                problems.append(f"{each}: {answer.problem}")
        on_progress(len(may_lose) - len(left), len(may_lose))
        if len(problems) < len(left):
            deadline.advance()
        elif problems and deadline.has_passed:
            raise TimedOutError(
                f"{len(left)} partitions could not be checked or repaired, such as {problems[0]}",
                advice="If the whole bucket is gone, run `streamctl tier enable URL --lost`.",
            )
        await client.clock.sleep(POLL_S if left else 0)
    ordered = sorted(outcomes.items(), key=lambda each: each[0])
    return TierReport(details=[it for each in ordered for it in _findings(*each, is_dry=validate_only)])


def _findings(partition: TopicPartition, outcome: RepairedUploads, *, is_dry: bool) -> Iterator[Finding]:
    topic, number = partition
    if outcome.is_damaged and not (is_dry or outcome.is_repaired):
        yield NOT_REPAIRED(topic=topic, partition=number)
    elif outcome.is_damaged:
        yield OBJECTS_DAMAGED(topic=topic, partition=number)
        for each in outcome.gone:
            yield RECORDS_GONE(
                topic=topic, partition=number, offsets=range(each.start_offset, each.end_offset)
            )
