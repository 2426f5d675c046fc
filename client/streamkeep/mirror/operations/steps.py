"""The building blocks that switchover, failover, failback and the drill share, such as closing topics to
writes and waiting for mirrors to catch up.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import aclosing, suppress
from typing import Final, Self

from streamkeep._cluster.client import Client
from streamkeep._topics.compacted import Loader
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.admin.mirror_topics import alter_mirrors
from streamkeep.mirror import codes
from streamkeep.mirror.catalog import admin_of, describe_topics, for_each, offsets_of, with_retries
from streamkeep.mirror.logs.appending import Appender
from streamkeep.mirror.logs.diverged import DivergedWriter, LogReader, diverged_topic
from streamkeep.mirror.logs.exposure import exposure
from streamkeep.mirror.operations.plans import MirrorOperationError, change_to, cut_label, refuse
from streamkeep.mirror.operations.truncation import DemotionPlan, PromotionPlan
from streamkeep.mirror.progress.points import partitions_in, partitions_of
from streamkeep.mirror.progress.state import LinkState, read_state, state_name
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import (
    StaleMirrorVersionError,
    TimedOutError,
    TopicExistsError,
    UnknownTopicError,
)
from streamkeep_common.findings import Finding, listed
from streamkeep_common.progress import OnProgress, ignore_progress
from streamkeep_proto.v1.coordinator_pb2 import MirrorChange, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_FROZEN, TOPIC_WRITABLE

TRANSACTION_WAIT_S: Final = 10.0
"""How long open transactions may take to end after their topic has been frozen (closed to new writes). They
are then aborted.
"""
POLL_S: Final = 0.05
LOG_START_WAIT_S: Final = 3.0

Progress = Callable[[str], None]
"""A callback that receives a progress message for the operator whenever an operation begins a step."""


def silently(_message: str) -> None:
    """Discard a progress message."""


async def reaches_log_start(client: Client, appender: Appender, offset: int) -> bool:
    """Have a mirror delete its records below `offset`, and return whether it did so within a short wait.

    A tiered partition's start moves only when the quorum commits it, which a backup's lease prevents. Its
    leader forgets the request when the topic's state changes.
    """
    deadline_s = client.clock.monotonic() + LOG_START_WAIT_S
    while (await appender.flush()).log_start_offset < min(offset, appender.end_offset):
        if client.clock.monotonic() > deadline_s:
            return False
        await client.clock.sleep(POLL_S)
        appender.set_limits(log_start_offset=offset)
    return True


async def exposure_of_tails(
    client: Client, planned: Mapping[TopicPartition, PromotionPlan | DemotionPlan]
) -> list[Finding]:
    """Report who gains access to the records that `save_tails` copies."""
    topics = (each.topic for each, plan in planned.items() if plan.tail.records)
    return await exposure(client, {diverged_topic(each): each for each in topics})


async def save_tails(
    client: Client,
    operation: str,
    topics: Iterable[TopicInfo],
    planned: Mapping[TopicPartition, PromotionPlan | DemotionPlan],
    on_progress: OnProgress = ignore_progress,
) -> None:
    """Copy the committed records that the planned truncations remove to `<topic>.diverged`."""
    labels = {each.name: cut_label(operation, each) for each in topics}

    async def save(each: TopicPartition) -> None:
        await writer.save(each, planned[each].tail, planned[each].change.end_offset, label=labels[each.topic])

    async with aclosing(LogReader(client, on_progress=on_progress)) as logs, DivergedWriter(logs) as writer:
        await for_each(client, [each for each, plan in planned.items() if plan.tail.records], save)


async def namesakes(client: Client, topics: Iterable[TopicInfo]) -> dict[str, TopicInfo]:
    """Describe the cluster's topics that have the same names as these topics of another cluster."""
    names = {each.name for each in topics}
    return await describe_topics(client, lambda each: each.name in names)


async def apply(
    client: Client, topics: Sequence[TopicInfo], changes: Iterable[MirrorChange]
) -> list[TopicInfo]:
    """Change the mirror state of topics atomically, and return their new descriptions.

    `changes` has one change for each topic. The call waits until the client's metadata has the new leader
    epochs. A broker that has not learned of the change then rejects the client's requests instead of
    answering from its old state.
    """
    if not topics:
        return []
    records = await alter_mirrors(client, changes)

    async def describe() -> list[TopicInfo]:
        await client.metadata.refresh(at_once=True)
        described, views = (
            await namesakes(client, topics),
            await client.metadata.topics([each.name for each in topics], timeout_s=client.request_timeout_s),
        )
        for topic, record in zip(topics, records, strict=True):
            known = described.get(topic.name), views[topic.name]
            if any(getattr(each, "mirror", topic.mirror).version < record.version for each in known):
                raise TimedOutError(
                    f"timed out confirming the change to the mirroring state of topic {topic.name}; "
                    "run the command again"
                )
            # Keep our own version, so that the caller's next change fails if someone else has made one since.
            described[topic.name].mirror.CopyFrom(record)
        return [described[each.name] for each in topics]

    return await with_retries(client, describe)


async def check_may_change(client: Client, topics: Sequence[TopicInfo], link: str) -> None:
    """Raise the error, such as a missing permission, that would stop a later change to these topics' mirror
    state or the creation of the link's state topic. Nothing is changed.
    """
    with suppress(StaleMirrorVersionError):  # The link may have cut a mirror. Permissions are checked first.
        await alter_mirrors(
            client, [change_to(each.mirror.state, each) for each in topics], validate_only=True
        )
    try:
        await admin_of(client).describe_topic(state_name(link))
    except UnknownTopicError:
        with suppress(TopicExistsError):
            await admin_of(client).create_topic(state_name(link), partitions=1, validate_only=True)


async def open_transactions(client: Client, topics: Iterable[TopicInfo]) -> list[Finding]:
    """Return a dry run's findings about the transactions that `end_transactions` may have to abort."""
    return [
        codes.TRANSACTIONS_OPEN(topic=topic, partition=number, seconds=f"{TRANSACTION_WAIT_S:g}")
        for topic, number in await _with_open_transactions(client, list(partitions_in(topics)))
    ]


async def freeze(client: Client, topics: Sequence[TopicInfo], link: str, peer: Client) -> list[TopicInfo]:
    """Freeze the writable ones among these topics, so that they reject new records, and return the
    descriptions of all the topics.

    `peer` is a client of the cluster to which the writers move.
    """
    writable = [each for each in topics if each.mirror.state == TOPIC_WRITABLE]
    changes = [change_to(TOPIC_FROZEN, each) for each in writable]
    peer_cluster_id = (await admin_of(peer).describe_cluster()).cluster_id
    for change in changes:
        change.link, change.peer_cluster_id = link, peer_cluster_id
    frozen = {each.name: each for each in await apply(client, writable, changes)}
    return [frozen.get(each.name, each) for each in topics]


async def end_transactions(client: Client, frozen: Iterable[TopicInfo], progress: Progress) -> list[Finding]:
    """Wait until these topics, which no longer accept writes, have no open transaction. Returns findings
    about those that had to be aborted.
    """
    clock, partitions = client.clock, list(partitions_in(frozen))
    began_s, is_announced = clock.monotonic(), False
    aborted: dict[str, None] = {}
    while partitions := await _with_open_transactions(client, partitions):
        waited_s = clock.monotonic() - began_s
        if waited_s > TRANSACTION_WAIT_S + client.request_timeout_s:
            raise MirrorOperationError(
                f"transactions are still open in {listed(partitions)}",
                advice="`streamctl transaction list` shows them. End them, and run the command again.",
            )
        if waited_s > TRANSACTION_WAIT_S:
            aborted |= dict.fromkeys(await _abort_transactions(admin_of(client), partitions))
        elif waited_s > 1 and not is_announced:
            progress(f"waiting up to {TRANSACTION_WAIT_S:g} s for open transactions in {listed(partitions)}")
            is_announced = True
        await clock.sleep(POLL_S * (4 if is_announced else 1))
    return [codes.TRANSACTIONS_ABORTED(item=each) for each in aborted]


async def _with_open_transactions(client: Client, partitions: list[TopicPartition]) -> list[TopicPartition]:
    stable = await offsets_of(client, partitions, "latest", "read_committed")
    ends = await offsets_of(client, partitions, "latest")
    return [each for each in partitions if stable[each] < ends[each]]


async def _abort_transactions(admin: ClusterAdmin, partitions: list[TopicPartition]) -> list[str]:
    aborted = []
    for each in await admin.list_open_transactions(partitions):
        if each.transactional_id is None:
            await admin.abort_hanging_transaction(each)
            aborted.append(f"producer {each.producer_id}")
        elif each.transactional_id and await admin.abort_transaction(each.transactional_id):
            aborted.append(each.transactional_id)
    return aborted


async def stored_state(client: Client, link: str) -> LinkState:
    """Read what a link has stored in a cluster, which is nothing if it has never copied to that cluster."""
    try:
        return await read_state(client, link, wait=False)
    except UnknownTopicError:
        return LinkState()


class StoredPoints:
    """Reads the snapshots of the source's offsets that mirroring saves in the destination cluster. Use it
    with `async with`.
    """

    def __init__(self, destination: Client, link: str) -> None:
        self.state = LinkState()
        self._clock = destination.clock
        self._link = link
        self._loader = Loader(destination, self.state.apply)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._loader.close()

    async def read(self) -> None:
        """Read any new records of the mirror link's state topic into `self.state`."""
        if not self._loader.partition_count:
            try:
                await self._loader.assign({TopicPartition(state_name(self._link), 0): None})
            except UnknownTopicError:  # The link has never run, which the comparison shows.
                return
        await self._loader.catch_up(wait=False)

    async def wait(
        self, mirrors: Sequence[TopicInfo], is_behind: Callable[[TopicInfo], bool], timeout_s: float
    ) -> None:
        """Keep reloading the saved mirroring progress until `is_behind` is false for every mirror. Raises
        MirrorOperationError after `timeout_s`.
        """
        deadline_s = self._clock.monotonic() + timeout_s
        await self.read()
        while behind := [each.name for each in mirrors if is_behind(each)]:
            if self._clock.monotonic() > deadline_s:
                seconds = f"{timeout_s:g}"
                refuse([codes.LINK_BEHIND(topic=each, link=self._link, seconds=seconds) for each in behind])
            await self._clock.sleep(POLL_S)
            await self.read()

    async def wait_for_source(
        self, source: Client, topics: Iterable[TopicInfo], mirrors: Sequence[TopicInfo], timeout_s: float
    ) -> None:
        """Wait until `mirrors`, the copies of the source's `topics`, have every record that is now in those
        topics. Each mirror must show this with a new restore point (a consistent snapshot of the source's
        offsets).
        """
        await self.wait_for_ends(
            await offsets_of(source, partitions_in(topics), "latest"), mirrors, timeout_s
        )

    async def wait_for_ends(
        self, ends: Mapping[TopicPartition, int], mirrors: Sequence[TopicInfo], timeout_s: float
    ) -> None:
        """Wait until each of `mirrors` has a new restore point that has reached `ends`."""
        await self.read()
        before = {each.name: self.state.point_of(each) for each in mirrors}

        def is_behind(mirror: TopicInfo) -> bool:
            point = self.state.point_of(mirror)
            reached = {} if point is None else {at: it.end_offset for at, it in partitions_of(point.point)}
            return point is before[mirror.name] or any(
                reached.get(each, -1) < ends.get(each, -1) for each in partitions_in([mirror])
            )

        await self.wait(mirrors, is_behind, timeout_s)
