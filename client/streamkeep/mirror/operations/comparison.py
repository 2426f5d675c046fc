"""Compares a link's mirrors with their source: topics, settings, records, group offsets and users."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import aclosing
from hashlib import blake2b
from itertools import groupby
from operator import itemgetter
from typing import Final

from streamkeep.client import Client
from streamkeep.compacted import Loader
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.diverged import LogReader
from streamkeep.mirror.group_offsets import COPY_GROUPS
from streamkeep.mirror.operations.plans import listed
from streamkeep.mirror.operations.steps import POLL_S, admin_of, groups_with_members, offsets_of, stored_state
from streamkeep.mirror.planning import acls_of_link
from streamkeep.mirror.points import first_offsets
from streamkeep.mirror.source import Source, SourceTopic
from streamkeep.mirror.state import LinkState
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import OffsetOutOfRangeError, StreamkeepError, UnknownGroupError
from streamkeep_common.mirroring import LOCAL_SETTINGS, state_name
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR, TOPIC_WRITABLE
from streamkeep_proto.v1.restore_points_pb2 import GroupPoint, PartitionPoint, RestorePoint

GROUP_DELAY_S: Final = 5.0
"""How long a check waits for consumer group offsets to be copied to the destination cluster."""

_ATTEMPTS: Final = 3

GroupOffsets = dict[tuple[str, TopicPartition], int]


def topic_problem(link: str, source: TopicInfo | None, mirror: TopicInfo | None) -> str:
    """Return why a topic is not being mirrored properly, as a phrase to follow its name, or "" if there is no
    problem.
    """
    if source is None:
        return "exists only in the destination cluster" if mirror else "does not exist, or ACLs hide it"
    if mirror is None or mirror.mirror.link != link:
        return "has no mirror in the destination cluster"
    for side, topic, expected in (("destination", mirror, TOPIC_MIRROR), ("source", source, TOPIC_WRITABLE)):
        if topic.mirror.state != expected:
            return f"is in the state {state_name(topic.mirror.state)} in the {side} cluster"
    if mirror.mirror.peer_topic_id != source.topic_id:
        return "was deleted and created again in the source cluster"
    if len(source.partitions) != len(mirror.partitions):
        return f"has {len(source.partitions)} partitions, but its mirror has {len(mirror.partitions)}"
    return ""


def setting_differences(source: TopicInfo, mirror: TopicInfo) -> Iterator[str]:
    """Yield a message for each mirrored setting whose value differs between a topic and its mirror. The cause
    may be that the two clusters have different defaults.
    """
    copied = {each.name: each.value for each in mirror.settings}
    for each in source.settings:
        if each.name not in LOCAL_SETTINGS and (value := copied.get(each.name, each.value)) != each.value:
            yield f"topic {source.name} has {each.name}={each.value}, but its mirror has {value}"


async def has_same_records(
    source: LogReader,
    destination: LogReader,
    topic: TopicInfo,
    partition: TopicPartition,
    point: PartitionPoint,
) -> bool:
    """Return whether a partition and its mirror have the same records up to the offsets in `point`.

    The two sides are compacted independently, so for a compacted topic only each key's last value counts.
    """
    policy = next((each.value for each in topic.settings if each.name == "cleanup_policy"), "")
    compare = _has_same_values if "compact" in policy else _has_same_batches
    for attempts_left in reversed(range(_ATTEMPTS)):
        start = (await offsets_of(source.client, [partition], "earliest"))[partition]
        start = max(start, first_offsets(topic).get(partition.partition, 0))
        copied_start = (await offsets_of(destination.client, [partition], "earliest"))[partition]
        try:
            # A mirror's log start follows the source's, so a higher one means that records are missing.
            if copied_start <= start:
                return await compare(source, destination, partition, start, point)
        except OffsetOutOfRangeError:  # Retention has deleted records during the comparison.
            if not attempts_left:
                raise
    return False


async def _has_same_batches(
    source: LogReader, destination: LogReader, partition: TopicPartition, start: int, point: PartitionPoint
) -> bool:
    async def digest(logs: LogReader) -> bytes:
        total = blake2b()
        async with aclosing(logs.frames(partition, start, point.end_offset)) as frames:
            async for header, frame in frames:
                if header.base_offset >= start and header.records_bytes:
                    total.update(repr(header._replace(leader_epoch=0, header_crc32c=0)).encode())
                    total.update(memoryview(frame)[-header.records_bytes :])
        return total.digest()

    return await digest(source) == await digest(destination)


async def _has_same_values(
    source: LogReader, destination: LogReader, partition: TopicPartition, start: int, point: PartitionPoint
) -> bool:
    # The source is read last, so it has every record that may have replaced an older one in the mirror.
    copied = await _last_values(destination.client, partition, start)
    original = await _last_values(source.client, partition, start)

    def settled(values: Mapping[bytes | None, tuple[int, bytes]]) -> dict[bytes | None, tuple[int, bytes]]:
        """Return the entries of `values` that both clusters should agree on. This omits deleted keys, and
        keys that the source has written since the snapshot that is being compared.
        """
        return {
            key: last
            for key, last in values.items()
            if last[1] and original.get(key, last)[0] < point.stable_offset
        }

    return settled(copied) == settled(original)


async def _last_values(
    client: Client, partition: TopicPartition, start: int
) -> dict[bytes | None, tuple[int, bytes]]:
    """Return the offset and a hash of each key's last committed value. A tombstone's hash is empty."""
    values: dict[bytes | None, tuple[int, bytes]] = {}

    def apply(batch: ConsumedBatch) -> None:
        for key, value, offset in zip(batch.keys or (), batch.values, batch.offsets, strict=False):
            values[key] = offset, b"" if value is None else blake2b(value, digest_size=16).digest()

    async with Loader(client, apply) as loader:
        await loader.assign({partition: start})
        await loader.catch_up(wait=False)
    return values


async def group_problems(
    config: LinkConfig, source: Source, destination: Client, topics: Collection[SourceTopic]
) -> tuple[list[str], list[str]]:
    """Return findings about the groups and work queues whose state in the destination is not the source's,
    and warnings about the groups that have moved there and read further.
    """
    point = await source.take_point(topics)
    first = _offsets_in(point, config)
    groups = sorted({group for group, _ in first})
    active = await groups_with_members(destination, groups)
    selected = (each for each in point.groups if config.selects_group(each.group))
    queues = [each for each in selected if each.HasField("queue_state")]
    busy = {each.group for each in point.groups if each.HasField("queue") and each.group in active}
    differing, found = list(first), GroupOffsets()
    deadline_s = destination.clock.monotonic() + GROUP_DELAY_S
    while (differing or queues) and destination.clock.monotonic() < deadline_s:
        await destination.clock.sleep(10 * POLL_S)
        found = await _committed_offsets(destination, groups)
        latest = _offsets_in(await source.take_point(topics), config)
        differing = [it for it in differing if not _is_between(found.get(it), first[it], latest.get(it))]
        queues = [it for it in queues if it.group not in busy and await _queue_differs(destination, it)]
    followed = _followed_offsets(await stored_state(destination, config.name), config)
    ahead = [each for each in differing if each in followed and found.get(each, -1) > first[each]]
    behind = _by_group(set(differing).difference(ahead))
    findings = [
        f"group {group} has members in the destination cluster, so its offsets are not copied"
        if group in active
        else f"group {group} does not have the restore point's offsets in {behind[group]}"
        for group in sorted({*behind, *busy})
    ]
    findings += (f"queue {it.group} is missing, or differs in its pause or its dead letters" for it in queues)
    if hidden := point.hidden_groups:
        findings.append(f"{hidden} of the source's groups cannot be compared: you may not describe them")
    return findings, list(_moved_warnings(_by_group(ahead), set(active).difference(behind, busy)))


def _moved_warnings(ahead: Mapping[str, str], active: set[str]) -> Iterator[str]:
    for group, partitions in ahead.items():
        yield f"group {group} has read further in the mirrors of {partitions}, and would continue from there"
    for group in sorted(active.difference(ahead)):
        yield f"group {group} has members in the destination cluster, so its next offsets are not copied"


def _followed_offsets(state: LinkState, config: LinkConfig) -> set[tuple[str, TopicPartition]]:
    """Return the offsets that the link commits. Only the group's own commit keeps one of them ahead."""
    if any(each.startswith(f"cannot {COPY_GROUPS}") for each in state.status.errors):
        return set()
    return {each for stored in state.points.values() for each in _offsets_in(stored.point, config)}


def _by_group(offsets: Collection[tuple[str, TopicPartition]]) -> dict[str, str]:
    """Return each group's partitions, listed for a message."""
    grouped = groupby(sorted(offsets), key=itemgetter(0))
    return {group: listed(partition for _, partition in each) for group, each in grouped}


def _is_between(found: int | None, first: int, latest: int | None) -> bool:
    return latest is None or (found is not None and min(first, latest) <= found <= max(first, latest))


def _offsets_in(point: RestorePoint, config: LinkConfig) -> GroupOffsets:
    return {
        (group.group, TopicPartition(topic.topic, each.partition)): each.offset
        for group in point.groups
        if config.selects_group(group.group)
        for topic in group.topics
        for each in topic.partitions
    }


async def _queue_differs(destination: Client, original: GroupPoint) -> bool:
    try:
        copy = await admin_of(destination).describe_queue(original.group)
    except UnknownGroupError:
        return True
    state = original.queue_state
    return copy.is_paused != state.is_paused or copy.redrive_offset < state.redrive_offset


async def _committed_offsets(client: Client, groups: Collection[str]) -> GroupOffsets:
    found: GroupOffsets = {}
    for group, offsets in (await admin_of(client).list_group_offsets(groups)).items():
        if not isinstance(offsets, StreamkeepError):
            found |= {(group, partition): each.offset for partition, each in offsets.items()}
        elif not isinstance(offsets, UnknownGroupError):
            raise offsets
    return found


async def missing_users(config: LinkConfig, source: Client, destination: Client) -> list[str]:
    """Return the source's users that have no password in the destination cluster. A user whose ACLs are all
    for other topics and groups than the link's is left out.
    """
    there, here = admin_of(source), admin_of(destination)
    acls = await there.list_acls()
    concerned = {each.principal for each in (*acls_of_link(config, acls), *await here.list_acls())}
    unrelated = set() if "User:*" in concerned else {each.principal for each in acls} - concerned
    missing = set(await there.list_users()).difference(await here.list_users())
    return sorted(each for each in missing if f"User:{each}" not in unrelated)


async def acl_problems(config: LinkConfig, source: Client, destination: Client) -> list[str]:
    """Return messages about the ACLs for the link's topics and groups that only one of the clusters has."""
    deadline_s = destination.clock.monotonic() + (GROUP_DELAY_S if config.acls else 0)
    while True:
        theirs, ours = [
            acls_of_link(config, await admin_of(each).list_acls()) for each in (source, destination)
        ]
        if theirs == ours or destination.clock.monotonic() >= deadline_s:
            sides = (("source", theirs - ours), ("destination", ours - theirs))
            return [f"only the {side} has these ACLs: {listed(acls)}" for side, acls in sides if acls]
        await destination.clock.sleep(10 * POLL_S)
