"""Manages what the cluster stores for an application: the topology in `<app>.about`, the consumer group, and
the internal topics."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from streamkeep._cluster.client import Client
from streamkeep._topics.compacted import load
from streamkeep._topics.hidden_topics import ADVICE, may_be_hidden
from streamkeep._topics.releases import check_release, needed_release
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.streams.errors import TopologyError
from streamkeep.streams.runtime.earlier_results import note_results, send_record
from streamkeep.streams.runtime.open_windows import find_open_windows, find_positions, skipped_topics
from streamkeep.streams.runtime.rollback import StoredRecords, partition_counts
from streamkeep.streams.topology.about import VERSION, About, Reprocessing, without_topics
from streamkeep.streams.topology.reprocessing import stream_topics
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import (
    AuthorizationFailedError,
    GroupNotEmptyError,
    UnknownGroupError,
    UnknownTopicError,
)
from streamkeep_common.topics import about_topic, offsets_topic
from streamkeep_proto.v1.groups_pb2 import MemberInfo

MEMBERS_LINGER = "A process that ended without leaving its group counts until its session times out."

_TOPOLOGY = b"topology"
_FINISHED = b"finished"
_ADDRESS = b"address "
"""The prefix of the keys under which the processes advertise their addresses. A member id follows."""


class Registry:
    """Reads, records and resets what the cluster stores about an application. Its processes and `streamctl
    streams` both use it."""

    def __init__(self, client: Client, app: str) -> None:
        self.topic = about_topic(app)
        self._client = client
        self._admin = ClusterAdmin(client)
        self.app = app

    async def about(self) -> About | None:
        """Return the topology that the application has recorded, or None if it has never run.

        Raises TopologyError if its state needs a later release. Every start and reset begins here.
        """
        data = await self._read(_TOPOLOGY)
        if data is None:
            return None
        check_release(f"application '{self.app}'", needed_release(data), TopologyError)
        try:
            about = msgspec.json.decode(data, type=About)
        except msgspec.DecodeError as error:
            raise TopologyError(
                f"topic '{self.topic}' does not describe an application: {error}; it should hold the "
                "application's topology, so if another program uses this topic, choose another "
                "application name"
            ) from error
        if about.version != VERSION:
            raise TopologyError(
                f"application '{self.app}' was run by a newer release of Streamkeep: its stored topology "
                f"has format version {about.version}, and this release reads version {VERSION}; upgrade "
                "Streamkeep in this process"
            )
        return about

    async def record(self, about: About) -> None:
        await self.write(_TOPOLOGY, msgspec.json.encode(about))

    async def last_finish(self) -> bytes | None:
        """Return a token that changes each time a process finishes a run with `until="end"`. Other processes
        watch it to learn that the run is over.
        """
        return await self._read(_FINISHED)

    async def record_finish(self) -> None:
        await self.write(_FINISHED, self._client.rng.randbytes(8).hex().encode())

    async def addresses(self) -> dict[str, str]:
        """Return the addresses that processes have advertised, by member id. Some may have stopped since."""
        rows = await load(self._client, TopicPartition(self.topic, 0))
        return {
            key.removeprefix(_ADDRESS).decode(errors="replace"): value.decode(errors="replace")
            for key, value in rows.items()
            if key.startswith(_ADDRESS)
        }

    async def advertise(self, member_id: str, address: str) -> None:
        """Record the address of a member that has joined the group, and delete those of former members."""
        former = set(await self.addresses())  # Read first, or a member that is joining would look former.
        former -= {member_id, *(each.member_id for each in await self.members())}
        await self.write(_ADDRESS + member_id.encode(), address.encode())
        for each in sorted(former):
            await self.write(_ADDRESS + each.encode(), None)

    async def members(self) -> Sequence[MemberInfo]:
        """Return the members of the application's consumer group, which are its running processes."""
        try:
            return (await self._admin.describe_groups([self.app])).values_or_raise()[self.app].members
        except UnknownGroupError:
            return []

    async def reset(
        self,
        about: About,
        steps: Collection[str],
        *,
        since_ms: int | None = None,
        drops_open_windows: bool = False,
        validate_only: bool = False,
    ) -> list[str]:
        """Delete the state of the named steps, or all state and offsets if `steps` is empty. Return the
        deleted topics. With `validate_only`, only return the topics that would be deleted. With `since_ms`
        and no steps, the application then reprocesses from that time instead of from the beginning. It
        also rebuilds its open windows, unless `drops_open_windows` is set or the reset skips unread records.

        Raises GroupNotEmptyError if the application is running. If a reset is interrupted, the application
        refuses to start until the reset is repeated.
        """
        if members := await self.members():
            raise GroupNotEmptyError(
                f"application '{self.app}' is running in {len(members)} process(es)",
                advice=f"Stop it first. {MEMBERS_LINGER}",
            )
        topics = [topic for topic, each in about.internal.items() if not steps or each.step in steps]
        if not steps:
            topics.append(offsets_topic(self.app))
        await self._check_none_hidden([*topics, *_table_outputs(about, topics)])
        if not validate_only:
            await note_results(self._client, self.app, about, steps)
            dropped = steps or [each.step for each in about.internal.values()]
            about = replace(about, reset_steps=sorted({*about.reset_steps, *dropped}))
            if steps:
                await self.delete_topics(topics)
                replaced = {step: each for step, each in about.replaced.items() if step not in steps}
                await self.record(replace(without_topics(about, topics), replaced=replaced))
            elif since_ms is not None:
                await self._reset_to_time(about, topics, since_ms, drops_open_windows=drops_open_windows)
            else:
                await self._delete_progress(topics)
                await self._admin.delete_topic(self.topic)
        return topics if steps or since_ms is not None else [*topics, self.topic]

    async def delete_topics(self, topics: Sequence[str]) -> None:
        for topic in topics:
            with suppress(UnknownTopicError):
                await self._admin.delete_topic(topic)

    async def _reset_to_time(
        self, about: About, topics: Sequence[str], since_ms: int, *, drops_open_windows: bool
    ) -> None:
        own = [topic for topic in stream_topics(about) if topic in about.sinks]
        records = StoredRecords(self._client, self.app, await partition_counts(self._admin, own))
        plan = Reprocessing(since_ms, about.sources, {topic: await records.ends(topic) for topic in own})
        if not (drops_open_windows or await skipped_topics(self._client, self.app, about, since_ms)):
            plan.open_windows = await find_open_windows(self._client, self.app, about)
        if plan.open_windows:
            plan.positions = await find_positions(self._client, self.app, about)
        await self.record(replace(about, reprocessing=replace(plan, is_prepared=False)))
        await self._delete_progress(topics)
        await self.record(replace(about, internal={}, replaced={}, reprocessing=plan))

    async def _delete_progress(self, topics: Sequence[str]) -> None:
        await self.delete_topics(topics)
        with suppress(UnknownGroupError):
            (await self._admin.delete_groups([self.app])).values_or_raise()

    async def _read(self, key: bytes) -> bytes | None:
        try:
            return (await load(self._client, TopicPartition(self.topic, 0))).get(key)
        except UnknownTopicError:
            return None

    async def _check_none_hidden(self, topics: Sequence[str]) -> None:
        """Raise AuthorizationFailedError if an ACL may hide one of the topics. A hidden topic looks already
        deleted, so a reset would appear to succeed and leave state or stale results behind."""
        for topic in await self._admin.describe_topics(topics):
            if topic.HasField("error") and await may_be_hidden(self._admin, topic.name):
                raise AuthorizationFailedError(
                    f"topic '{topic.name}' does not exist, or an ACL hides it from this principal",
                    advice=f"Only a principal that may create the topic can tell which. {ADVICE}",
                )

    async def write(self, key: bytes, value: bytes | None) -> None:
        await send_record(self._client, self.topic, key, value)


def _table_outputs(about: About, changelogs: Collection[str]) -> list[str]:
    """Return the topics that tables with these changelogs write. Earlier releases did not record which."""
    if about.table_outputs is None:
        tables = (it for it, each in about.internal.items() if each.kind in ("table", "table join"))
        return about.sinks if any(each in changelogs for each in tables) else []
    return [topic for topic, it in about.table_outputs.items() if {*it.changelogs} & {*changelogs}]
