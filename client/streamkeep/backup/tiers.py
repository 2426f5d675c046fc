"""The calls to a cluster with which a backup is made."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from streamkeep._cluster.broker_choice import preferred_brokers
from streamkeep._cluster.client import Client
from streamkeep._cluster.coordinators import Target
from streamkeep._cluster.routing import Asked, ask_leaders
from streamkeep.mirror.catalog import admin_of
from streamkeep.topic_partition import TopicPartition
from streamkeep_common import methods
from streamkeep_common.errors import StreamkeepError, UnavailableError, raise_if_error
from streamkeep_proto.v1.coordinator_pb2 import DescribeTierRequest, DescribeTierResponse, LeaseBackupRequest
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint, TakeRestorePointRequest
from streamkeep_proto.v1.tier_pb2 import DescribeUploadsRequest, RequestedUpload, UploadNowRequest


async def describe_tier(
    client: Client, topics: Iterable[str] = (), *, all_topics: bool = False
) -> DescribeTierResponse:
    """Return the cluster's bucket, and the pointers of these topics or of all tiered ones."""
    return await client.coordinators.ask(
        Target.ACTIVE,
        methods.DESCRIBE_TIER,
        DescribeTierRequest(names=topics, all_topics=all_topics),
        timeout_s=client.request_timeout_s,
        check=lambda response: raise_if_error(response.error),
    )


async def tier_url(client: Client) -> str:
    """Return the URL of the cluster's bucket, or "" if it has none."""
    return (await describe_tier(client)).store.url


async def lease(client: Client, request: LeaseBackupRequest, *, timeout_s: float | None = None) -> None:
    """Take or end a lease, which suspends retention, compaction and the deletion of records."""
    await client.coordinators.ask(
        Target.ACTIVE,
        methods.LEASE_BACKUP,
        request,
        timeout_s=timeout_s or client.request_timeout_s,
        check=lambda response: raise_if_error(response.error),
    )


async def take_point(client: Client, request: TakeRestorePointRequest) -> RestorePoint:
    """Ask one live broker for a restore point, without retries."""
    if not (live := await _live_brokers(client)):
        raise UnavailableError("the cluster has no live broker")
    response = await client.call_broker(
        client.rng.choice(live), methods.TAKE_RESTORE_POINT, request, timeout_s=client.request_timeout_s
    )
    raise_if_error(response.error)
    return response.point


async def upload_now(
    client: Client, ends: Mapping[TopicPartition, int], *, erases: bool
) -> set[TopicPartition]:
    """Ask the leaders to upload each partition up to its offset in `ends`. This does not wait for them.

    With `erases`, they also replace the objects that have records which must be erased. Returns the
    partitions in which that has yet to be finished.
    """

    async def ask(address: str, asked: list[Asked[int]], call_s: float) -> Sequence[RequestedUpload]:
        request = UploadNowRequest()
        for each in asked:
            number = each.topic_partition.partition
            request.partitions.add(
                topic_id=each.topic_id, partition=number, end_offset=each.question, erases=erases
            )
        return (await client.call_broker(address, methods.UPLOAD_NOW, request, timeout_s=call_s)).partitions

    erasing = set()
    answers = await ask_leaders(client, ends, ask, timeout_s=client.request_timeout_s)
    for partition, answer in answers.items():
        if isinstance(answer, StreamkeepError):
            raise answer
        if answer.is_erasing:
            erasing.add(partition)
    return erasing


async def upload_problems(client: Client, partitions: Iterable[TopicPartition]) -> set[str]:
    """Return the brokers' reasons for not uploading these partitions."""
    wanted, problems = set(partitions), set()
    for address in await _live_brokers(client):
        try:
            uploads = await client.call_broker(
                address,
                methods.DESCRIBE_UPLOADS,
                DescribeUploadsRequest(),
                timeout_s=client.request_timeout_s,
            )
        except StreamkeepError as error:
            problems.add(error.message)
            continue
        problems.add(uploads.bucket_problem)
        problems.update(each.problem for each in uploads.partitions if (each.topic, each.partition) in wanted)
    return problems - {""}


async def _live_brokers(client: Client) -> list[str]:
    return [each.address for each in preferred_brokers((await admin_of(client).describe_cluster()).brokers)]
