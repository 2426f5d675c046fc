"""TierService, which describes this broker's uploads, hurries them and repairs them."""

from __future__ import annotations

from streamkeep_broker.replication.partitions import Partitions
from streamkeep_broker.streaming.limits import MAX_PARTITIONS_PER_REQUEST
from streamkeep_broker.tier.erasure import may_have_removed_records
from streamkeep_broker.tier.jobs import Repair
from streamkeep_broker.tier.leading import Leading
from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_broker.tier.planning import pending_bytes
from streamkeep_broker.tier.state import ONLY_ON_DISK, TierState
from streamkeep_broker.tier.tiers import Tiers
from streamkeep_common.errors import InvalidRequestError, StreamkeepError, to_proto
from streamkeep_common.methods import DESCRIBE_UPLOADS, REPAIR_UPLOADS, TIER_SERVICE, UPLOAD_NOW
from streamkeep_common.seams import CallInfo, RpcError, Service, Status
from streamkeep_proto.v1.tier_pb2 import (
    DescribeUploadsRequest,
    DescribeUploadsResponse,
    FollowerTier,
    PartitionUploads,
    RepairedUploads,
    RepairTarget,
    RepairUploadsRequest,
    RepairUploadsResponse,
    RequestedUpload,
    UploadNowRequest,
    UploadNowResponse,
    UploadTarget,
)


class TierService:
    """Serves DescribeUploads, UploadNow and RepairUploads for the partitions that this broker leads."""

    def __init__(self, tiers: Tiers, partitions: Partitions) -> None:
        self._tiers = tiers
        self._partitions = partitions

    def service(self) -> Service:
        return Service(
            TIER_SERVICE,
            {DESCRIBE_UPLOADS: self.describe, UPLOAD_NOW: self.upload_now, REPAIR_UPLOADS: self.repair},
            {},
        )

    async def describe(self, request: DescribeUploadsRequest, _call: CallInfo) -> DescribeUploadsResponse:
        wanted = set(request.topic_ids)
        uploads = [each for each in describe_uploads(self._tiers) if not wanted or each.topic_id in wanted]
        uploads.sort(key=lambda each: (each.topic, each.partition))
        outage = self._tiers.downloads.outage
        problem = self._tiers.store.problem or (outage and f"readers are waiting: {outage}")
        followers = [
            FollowerTier(
                topic_id=each.log.topic_id,
                partition=each.log.partition,
                local_bytes=each.log.size_bytes,
                read_problem=each.read_problem,
            )
            for each in self._tiers
            if each.leading() is None and (not wanted or each.log.topic_id in wanted)
        ]
        return DescribeUploadsResponse(
            bucket_problem=problem,
            partitions=uploads,
            sweep_problem=self._tiers.sweeper.problem,
            followers=followers,
        )

    async def upload_now(self, request: UploadNowRequest, _call: CallInfo) -> UploadNowResponse:
        _check_size(len(request.partitions))
        self._tiers.wake()
        return UploadNowResponse(partitions=[self._request(each) for each in request.partitions])

    def _request(self, target: UploadTarget) -> RequestedUpload:
        try:
            partition = self._partitions.find(target.topic_id, target.partition)
            partition.check_leads(0)
            if partition.tier is None or not partition.tier.is_on:
                raise InvalidRequestError(
                    f"{partition.name} has tier=off", advice="Set tier=on for the topic."
                )
            if target.end_offset == -1:
                partition.check_watermark_known()
        except StreamkeepError as error:
            return RequestedUpload(error=to_proto(error))
        leading = partition.tier.leading()
        assert leading is not None
        end_offset = partition.high_watermark if target.end_offset == -1 else target.end_offset
        leading.upload.ask_for(min(end_offset, partition.log.log_end_offset))
        is_erasing = target.erases and may_have_removed_records(partition.tier, leading)
        if is_erasing:
            leading.erasure.ask()
        return RequestedUpload(end_offset=end_offset, is_erasing=is_erasing)

    async def repair(self, request: RepairUploadsRequest, _call: CallInfo) -> RepairUploadsResponse:
        _check_size(len(request.partitions))
        self._tiers.wake()
        return RepairUploadsResponse(partitions=[self._repair(request, each) for each in request.partitions])

    def _repair(self, request: RepairUploadsRequest, target: RepairTarget) -> RepairedUploads:
        try:
            partition = self._partitions.find(target.topic_id, target.partition)
            partition.check_leads(0)
        except StreamkeepError as error:
            return RepairedUploads(error=to_proto(error))
        if partition.tier is None or (leading := partition.tier.leading()) is None:
            return RepairedUploads(is_done=True)
        repair = leading.repair.latest
        if repair is None or repair.repair_id != request.repair_id:  # the client polls with the same id
            if not leading.repair.accepts_another:
                return RepairedUploads(problem=leading.upload.problem)  # it waits for its turn
            may_lose = [range(each.start_offset, each.end_offset) for each in target.may_lose]
            repair = Repair(
                request.repair_id, may_lose, request.deep, request.validate_only, RepairedUploads()
            )
            leading.begin_repair(repair)
        if repair.outcome.is_done:
            return repair.outcome
        return RepairedUploads(problem=self._tiers.store.problem or leading.upload.problem)


def _check_size(partitions: int) -> None:
    if partitions > MAX_PARTITIONS_PER_REQUEST:
        raise RpcError(
            Status.INVALID_ARGUMENT, f"a request may name at most {MAX_PARTITIONS_PER_REQUEST} partitions"
        )


def describe_uploads(tiers: Tiers) -> list[PartitionUploads]:
    """Describe the tiered partitions that this broker leads."""
    now_s = tiers.clock.monotonic()
    led = ((tier, tier.leading()) for tier in tiers if tier.is_on or tier.state not in ONLY_ON_DISK)
    return [_described(tier, leading, now_s) for tier, leading in led if leading is not None]


def _described(tier: PartitionTier, leading: Leading, now_s: float) -> PartitionUploads:
    log, pointer, since_s = tier.log, tier.pointer, leading.upload.overdue_since_s
    return PartitionUploads(
        topic=log.topic,
        topic_id=log.topic_id,
        partition=log.partition,
        start_offset=log.start_offset,
        local_start_offset=log.log_start_offset,
        uploaded_end_offset=pointer.end_offset,
        high_watermark=log.high_watermark,
        local_bytes=log.size_bytes,
        uploaded_bytes=pointer.size_bytes,
        pending_bytes=pending_bytes(log, pointer),
        overdue_ms=0 if since_s is None else max(round((now_s - since_s) * 1000), 1),
        problem=leading.problem,
        sweep_problem=leading.sweep.problem,
        read_problem=tier.read_problem,
        recovery_problem=tier.recovery_problem,
        is_moving=tier.state is TierState.MOVING,
    )
