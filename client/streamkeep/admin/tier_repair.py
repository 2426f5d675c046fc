"""Has the leaders repair their partitions' objects in the bucket, and reports what is gone."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from streamkeep.admin.tier_status import PartitionTier
from streamkeep.client import Client
from streamkeep.routing import Asked, ask_leaders
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError, TimedOutError, UnknownTopicError
from streamkeep_common.findings import Finding, Kind, Severity
from streamkeep_common.limits import ID_BYTES
from streamkeep_common.methods import REPAIR_UPLOADS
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
NOT_REPAIRED: Final = Kind(
    "not-repaired",
    Severity.ERROR,
    "{partitions} stayed as they were, because records would have been given up that the plan did not list",
    advice="Run the repair again.",
)

Spans = Sequence[range]


@dataclass(slots=True)
class TierReport:
    """What a change to tiered storage has done or, with `validate_only`, would do."""

    topics: list[str] = field(default_factory=list)
    """The topics of the registry, Streams, Connect and queues that get `tier=on`."""
    details: list[Finding] = field(default_factory=list)
    """The damaged partitions, and the offsets that are gone."""


def only_in_bucket(partitions: Iterable[PartitionTier]) -> Iterator[Finding]:
    """Yield the records that are gone with the bucket. Without a leader's report, any uploaded may be."""
    for each in partitions:
        end_offset = each.uploaded_end_offset if each.local_start_offset is None else each.local_start_offset
        if offsets := range(each.start_offset or 0, end_offset):
            yield RECORDS_GONE(topic=each.topic, partition=each.partition, offsets=offsets)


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
) -> TierReport:
    """Repair these partitions. Raises TimedOutError if one keeps failing for `patience_s`."""
    template = RepairUploadsRequest(
        repair_id=client.rng.randbytes(ID_BYTES), deep=deep, validate_only=validate_only
    )
    left, outcomes, working_s = dict(may_lose), {}, client.clock.monotonic()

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
        if len(problems) < len(left):
            working_s = client.clock.monotonic()
        elif problems and client.clock.monotonic() - working_s > patience_s:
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
