"""The methods of `Admin` for tiered storage."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING

from streamkeep.admin.admin import Admin as ClusterAdmin
from streamkeep.admin.tier_status import TierStatus, tier_status
from streamkeep.coordinators import Target
from streamkeep_common import methods
from streamkeep_common.bucket_urls import checked_bucket_url
from streamkeep_common.errors import (
    AuthenticationFailedError,
    AuthorizationFailedError,
    InvalidRequestError,
    StreamkeepError,
    raise_if_error,
)
from streamkeep_common.image.features import TIER_FEATURE_LEVEL
from streamkeep_proto.v1.coordinator_pb2 import (
    DescribeTierRequest,
    DescribeTierResponse,
    EnableTierRequest,
    TopicTier,
)
from streamkeep_proto.v1.tier_pb2 import DescribeUploadsRequest, DescribeUploadsResponse

if TYPE_CHECKING:
    from streamkeep.admin.tier_verification import TierVerification
    from streamkeep_common.seams.bucket import BucketOpener


class TierAdmin(ClusterAdmin):
    """Adds the methods for tiered storage to the admin client of one cluster."""

    async def enable_tier(
        self,
        url: str,
        *,
        delete_delay_ms: int | None = None,
        moved: bool = False,
        validate_only: bool = False,
        timeout_ms: int | None = None,
    ) -> None:
        """Name the cluster's bucket, and wait until every unfenced broker can use it.

        `delete_delay_ms` is how long objects outlive their use: 7 days at first, and then unchanged. Once a
        partition has objects, another URL needs `moved`, which says that they have all been copied there.
        Raises ValueError for a URL that is malformed or contains a credential. After TimedOutError, which
        gives the brokers' reasons, the URL stays stored and the brokers keep trying.
        """
        request = EnableTierRequest(
            url=checked_bucket_url(url),
            delete_delay_ms=delete_delay_ms,
            is_moved=moved,
            validate_only=validate_only,
        )
        await self._ask(Target.ACTIVE, methods.ENABLE_TIER, request)
        if validate_only:
            return

        async def obstacles() -> list[str]:
            status = await self._tier_status(await self._describe_tier([], all_topics=False), [])
            return status.bucket_problems if status.url == request.url else ["the URL is not in effect yet"]

        await self._until(obstacles, f"{request.url} is stored, but not all brokers could use it", timeout_ms)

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
                deep=deep,
                on_progress=on_progress or (lambda _done, _total: None),
            )
            return await verifier.run(is_whole_cluster=not names)
        finally:
            await bucket.close()

    async def _describe_tier(self, names: Sequence[str], *, all_topics: bool) -> DescribeTierResponse:
        cluster = await self.describe_cluster()
        if cluster.feature_level < TIER_FEATURE_LEVEL:  # The coordinators may not know the request.
            return DescribeTierResponse(cluster_id=cluster.cluster_id)
        request = DescribeTierRequest(names=names, all_topics=all_topics)
        described = await self._ask(Target.ANY, methods.DESCRIBE_TIER, request)
        for topic in described.topics:
            raise_if_error(topic.error)
        return described

    async def _current_tier(self, topic: TopicTier) -> TopicTier | None:
        described = await self._ask(
            Target.ANY, methods.DESCRIBE_TIER, DescribeTierRequest(names=[topic.name])
        )
        return next((each for each in described.topics if each.topic_id == topic.topic_id), None)

    async def _tier_status(self, described: DescribeTierResponse, topic_ids: Sequence[bytes]) -> TierStatus:
        if not described.store.url:
            return tier_status(described, {})
        request = DescribeUploadsRequest(topic_ids=topic_ids)
        alive = [each.broker_id for each in (await self.describe_cluster()).brokers if not each.fenced]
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
