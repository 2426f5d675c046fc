"""The methods of `Admin` for tiered storage."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from streamkeep._cluster.advice import raise_advised
from streamkeep._cluster.coordinators import Target
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.admin.settings import has_undecided_tier
from streamkeep.admin.tier_repair import TierReport, give_up, only_in_bucket, planned, repair
from streamkeep.admin.tier_status import TierStatus, tier_status
from streamkeep.topic_partition import TopicPartition
from streamkeep_common import methods
from streamkeep_common.bucket_urls import checked_bucket_url
from streamkeep_common.errors import (
    AuthenticationFailedError,
    AuthorizationFailedError,
    InvalidRequestError,
    StreamkeepError,
)
from streamkeep_common.findings import Finding, Kind, Severity
from streamkeep_common.progress import OnProgress, ignore_progress
from streamkeep_common.tier.names import new_token
from streamkeep_proto.v1.coordinator_pb2 import (
    DescribeTierRequest,
    DescribeTierResponse,
    EnableTierRequest,
    TopicTier,
)
from streamkeep_proto.v1.metadata_pb2 import BUCKET_ADOPTED, BUCKET_IGNORED, BUCKET_LOST, BucketChoice
from streamkeep_proto.v1.tier_pb2 import DescribeUploadsRequest, DescribeUploadsResponse

if TYPE_CHECKING:
    from streamkeep.admin.tier_verification import TierVerification
    from streamkeep_common.seams.bucket import BucketOpener

DELAY_SHORTENED = Kind(
    "delay-shortened",
    Severity.WARNING,
    "the shorter delete delay also applies to the existing backups and deleted topics, so those that are "
    "older can no longer be restored, except with the newest backup; "
    "`streamctl backup copy URL DESTINATION` keeps a backup for longer",
)


class TierAdmin(ClusterAdmin):
    """Adds the methods for tiered storage to the admin client of one cluster."""

    async def enable_tier(
        self,
        url: str,
        *,
        delete_delay_ms: int | None = None,
        backup_interval_ms: int | None = None,
        moved: bool = False,
        lost: bool = False,
        validate_only: bool = False,
        timeout_ms: int | None = None,
    ) -> TierReport:
        """Name the cluster's bucket, and wait until every unfenced broker can use it. The first bucket gets
        all topics, present and future, except for those that are set to `tier=off`.

        `delete_delay_ms` is how long objects outlive their use: 7 days at first, and then unchanged. Once a
        partition has objects, another URL needs `moved`, which says that they have all been copied there, or
        `lost`, which gives up the records that only they had and uploads the rest again. A partition whose
        leader changes meanwhile and would lose more is reported as `not-repaired`, and needs `repair_tier`.
        `backup_interval_ms` tells health how often to expect a backup, or with 0 to expect none.
        Raises ValueError for a URL that is malformed or contains a credential. After TimedOutError, which
        gives the brokers' reasons, the URL stays stored and the brokers keep trying.
        """
        if moved and lost:
            raise ValueError("a bucket's objects are either moved or lost")
        request = EnableTierRequest(
            url=checked_bucket_url(url), delete_delay_ms=delete_delay_ms, is_moved=moved
        )
        report = TierReport()
        before = await self._describe_tier((), all_topics=True)
        if not before.store.url:
            report.topics = sorted(it.name for it in await self.describe_topics() if has_undecided_tier(it))
        if delete_delay_ms is not None and not lost:
            has_restorable = before.store.last_backup_ms or before.deleted_folders
            if has_restorable and delete_delay_ms < before.store.delete_delay_ms:
                report.details.append(DELAY_SHORTENED())
        if backup_interval_ms is not None:
            request.backup_interval_ms = backup_interval_ms
        if lost:
            report.details += await self._lose(request, validate_only=validate_only, timeout_ms=timeout_ms)
        else:
            await self._change_bucket(request, validate_only=validate_only, timeout_ms=timeout_ms)
        return report

    async def adopt_bucket(self, *, validate_only: bool = False, timeout_ms: int | None = None) -> None:
        """After a forced recovery or a rebuild, take over the bucket with its newer records and deletions.

        No other cluster with the same id may still be using it. Returns when the tiered partitions that have
        a leader take writes again. Raises InvalidRequestError if the cluster has chosen otherwise.
        """
        request = self._add_choice(EnableTierRequest(), BUCKET_ADOPTED)
        await self._change_bucket(request, validate_only=validate_only, timeout_ms=timeout_ms)

    async def ignore_bucket(self, *, validate_only: bool = False, timeout_ms: int | None = None) -> None:
        """Like `adopt_bucket`, but ignore what the bucket has got since, and continue in a new folder of it.

        The leaders then copy there the records that their disks lack. Nothing in the old folder is changed.
        """
        request = self._add_choice(EnableTierRequest(), BUCKET_IGNORED)
        await self._change_bucket(request, validate_only=validate_only, timeout_ms=timeout_ms)

    async def repair_tier(
        self,
        topics: Iterable[str] = (),
        *,
        deep: bool = False,
        plan: TierReport | None = None,
        validate_only: bool = False,
        timeout_ms: int | None = None,
        on_progress: OnProgress | None = None,
    ) -> TierReport:
        """Replace the missing and damaged objects of these topics (default: all) from the leaders' disks.

        `deep` has the leaders download every object, to find damage that no reader has met. Records that no
        disk has either are given up only if `plan`, the result of a call with `validate_only`, lists them;
        only its partitions are then repaired. Raises TimedOutError if leaders keep failing for `timeout_ms`.
        `on_progress` gets the number of finished partitions, and their total.
        """
        status = await self.describe_tier(topics)
        if status.is_held:
            raise InvalidRequestError(status.bucket_problems[0], advice="Then run the repair.")
        found = {TopicPartition(each.topic, each.partition): () for each in status.partitions}
        return await repair(
            self._client,
            found if plan is None else planned(plan),
            deep=deep,
            validate_only=validate_only,
            patience_s=self._wait_s(timeout_ms),
            on_progress=on_progress or ignore_progress,
        )

    async def _lose(
        self, request: EnableTierRequest, *, validate_only: bool, timeout_ms: int | None
    ) -> list[Finding]:
        """Replace a lost bucket, and return what is gone. As in a repair, leaders give up nothing else."""
        self._add_choice(request, BUCKET_LOST)
        partitions = (await self.describe_tier()).partitions
        topics = await self._describe(sorted({each.topic for each in partitions}))
        found = list(only_in_bucket(partitions, topics))
        change = partial(self._change_bucket, request, validate_only=validate_only, timeout_ms=timeout_ms)
        if not validate_only and any(each.offsets for each in found):
            await change(awaits_partitions=False)
            found = await give_up(self._client, found, patience_s=self._wait_s(timeout_ms))
        if all(each.severity != Severity.ERROR for each in found):
            await change()
        return found

    def _add_choice(self, request: EnableTierRequest, choice: BucketChoice.ValueType) -> EnableTierRequest:
        request.choice, request.folder_token = choice, new_token(self._client.rng)
        return request

    async def _change_bucket(
        self,
        request: EnableTierRequest,
        *,
        validate_only: bool,
        timeout_ms: int | None,
        awaits_partitions: bool = True,
    ) -> None:
        request.validate_only = validate_only
        store = (await self._ask(Target.ACTIVE, methods.ENABLE_TIER, request)).store
        if validate_only:
            return

        async def obstacles() -> list[str]:
            status = await self.describe_tier()
            if (status.url, status.folder) != (store.url, store.folder or status.cluster_id):
                return ["the change is not in effect yet"]
            waiting = (it for it in status.partitions if it.state == "waiting" and awaits_partitions)
            return status.bucket_problems or [f"{it.topic}-{it.partition}: {it.detail}" for it in waiting]

        await self._until(obstacles, f"{store.url} is stored, but not all brokers could use it", timeout_ms)

    async def describe_tier(self, topics: Iterable[str] = ()) -> TierStatus:
        """Return the bucket, and the sizes and uploads of these topics (default: all that are tiered).

        A broker or leader that does not answer is reported as a problem. Raises UnknownTopicError.
        """
        names = _names(topics)
        described = await self._describe_tier(names, all_topics=not names)
        return await self._tier_status(
            described, [each.topic_id for each in described.topics] if names else []
        )

    async def verify_tier(
        self,
        topics: Iterable[str] = (),
        *,
        deep: bool = False,
        open_bucket: BucketOpener | None = None,
        on_progress: Callable[[int, int], None] | None = None,
    ) -> TierVerification:
        """Check that the bucket has every object of these topics (default: all), with the right size.

        `deep` also downloads the objects and checks their checksums. This process reads the bucket itself, by
        default with the keys in its environment. `on_progress` gets the bytes checked and their total.
        Raises ValueError if the bucket cannot be opened, and UnavailableError if it fails or refuses.
        """
        from streamkeep.admin.tier_verification import Verifier
        from streamkeep_common.seams.buckets import opening

        names = _names(topics)
        described = await self._describe_tier(names, all_topics=not names)
        if not described.store.url:
            raise InvalidRequestError("tiered storage is not enabled; `streamctl tier enable URL` enables it")
        bucket = (open_bucket or opening.open_bucket)(described.store.url)
        try:
            verifier = Verifier(
                bucket,
                described,
                self._current_tier,
                clock=self._client.clock,
                rng=self._client.rng,
                deep=deep,
                on_progress=on_progress or (lambda _done, _total: None),
            )
            return await verifier.run(is_whole_cluster=not names)
        finally:
            await bucket.close()

    async def _describe_tier(self, names: Sequence[str], *, all_topics: bool) -> DescribeTierResponse:
        request = DescribeTierRequest(names=names, all_topics=all_topics)
        described = await self._ask(Target.ANY, methods.DESCRIBE_TIER, request)
        for topic in described.topics:
            raise_advised(topic.error)
        return described

    async def _current_tier(self, topic: TopicTier) -> TopicTier | None:
        described = await self._ask(
            Target.ANY, methods.DESCRIBE_TIER, DescribeTierRequest(names=[topic.name])
        )
        return next((each for each in described.topics if each.topic_id == topic.topic_id), None)

    async def _tier_status(self, described: DescribeTierResponse, topic_ids: Sequence[bytes]) -> TierStatus:
        cluster = await self.describe_cluster()
        may_have_lost_it = cluster.cluster_epoch > 1
        if not described.store.url and not may_have_lost_it:
            return tier_status(described, {})
        request = DescribeUploadsRequest(topic_ids=topic_ids)
        alive = [each.broker_id for each in cluster.brokers if not each.fenced]
        addresses = await self.broker_addresses()

        async def report(address: str) -> DescribeUploadsResponse | StreamkeepError:
            try:
                return await self._client.call_broker(address, methods.DESCRIBE_UPLOADS, request)
            except (AuthenticationFailedError, AuthorizationFailedError):
                raise
            except StreamkeepError as error:
                return error

        asked = [number for number in alive if number in addresses]
        reports = await asyncio.gather(*(report(addresses[number]) for number in asked))
        return tier_status(described, dict(zip(asked, reports, strict=True)))


def _names(topics: Iterable[str]) -> list[str]:
    if isinstance(topics, str):
        raise TypeError(f"topics takes a list of names, such as [{topics!r}]")
    return list(dict.fromkeys(topics))
