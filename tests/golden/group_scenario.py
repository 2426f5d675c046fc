"""Runs a scenario script of a group's host and writes down all that it does: what it stores, and whom it
tells what.

`wait` lets time pass. `hold` keeps what is appended from being stored until `store`. See `Scenario` for the
rest.
"""

from __future__ import annotations

import asyncio
import random

from streamkeep_broker.groups.describe import list_offsets, state_of
from streamkeep_broker.groups.offsets import delete_group, delete_offsets
from streamkeep_broker.groups.records import from_record
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_proto.v1.errors_pb2 import ErrorCode
from streamkeep_proto.v1.group_records_pb2 import GroupRecordKey, GroupRecordValue
from streamkeep_proto.v1.groups_pb2 import (
    CommitFailure,
    GroupState,
    LeaveReason,
    MemberResponse,
    TiedTopics,
    TopicOffsets,
    TopicPartitions,
)
from tests.golden.scripts import traced
from tests.simulator.clock import SimClock
from tests.simulator.loop import SimLoop
from tests.support.group_world import GROUP, GroupWorld, HandMember

Options = dict[str, str]


class _InOrder(random.Random):
    """asyncio's number of callbacks differs between Pythons, and so would a seeded order."""

    def shuffle(self, _callbacks) -> None:
        pass


def run_script(script: str, kind: type[Scenario] | None = None) -> str:
    """The script with the trace that it has now."""
    loop = SimLoop(_InOrder(), max_time_s=1e9, max_steps=10**9)
    try:
        scenario = loop.run_until_complete(_made(kind or Scenario))
        return traced(script, lambda line: loop.run_until_complete(scenario.run(line)))
    finally:
        loop.run_until_complete(_end_tasks())
        loop.close()


async def _made(kind: type[Scenario]) -> Scenario:
    return kind()


async def _end_tasks() -> None:
    for task in asyncio.all_tasks() - {asyncio.current_task()}:
        await cancel_and_wait(task)


class Scenario:
    """The host, and one method a command."""

    def __init__(self) -> None:
        self.world = GroupWorld(SimClock())
        self.world.on_told = self._told
        self.world.on_ended = self._ended
        self.lines: list[str] = []
        self.seen = 0

    async def run(self, line: str) -> str:
        command, *words = line.split()
        names = [word for word in words if "=" not in word]
        options = dict(word.split("=", 1) for word in words if "=" in word)
        self.lines = []
        try:
            await getattr(self, command)(names, options)
        except StreamkeepError as error:
            self.lines.append(f"=> {ErrorCode.Name(error.code)}")
        await asyncio.sleep(0.001)
        self._show_records()
        return "".join(f"{each}\n" for each in self.lines)

    # --- commands ---

    async def topics(self, _names: list[str], options: Options) -> None:
        for name, partitions in options.items():
            self.world.set_topic(name, int(partitions))

    async def drop(self, names: list[str], _options: Options) -> None:
        for name in names:
            self.world.drop_topic(name)

    async def join(self, names: list[str], options: Options) -> None:
        tied = [each.split("+") for each in options.pop("tied", "").split(",") if each]
        member = self.world.members.get(names[0]) or self.world.member(*names, **options)
        member.request.subscription.tied.extend(TiedTopics(topics=each) for each in tied)
        member.join()

    async def reads(self, names: list[str], _options: Options) -> None:
        """It subscribes to something else."""
        member = self.world.members[names[0]]
        member.request.subscription.topics[:] = names[1:]
        member.consumers.subscribe(GROUP, member.member_id, member.request.subscription)

    async def owns(self, names: list[str], _options: Options) -> None:
        """They carry out their newest assignments, and say so."""
        for name in names:
            self.world.members[name].carry_out()

    async def beat(self, names: list[str], _options: Options) -> None:
        for name in names:
            self.world.members[name].beat()

    async def cut(self, names: list[str], _options: Options) -> None:
        """Their streams break."""
        for name in names:
            self.world.members[name].disconnect()

    async def leave(self, names: list[str], options: Options) -> None:
        reason = LeaveReason.Value(options.get("reason", "CLOSED_BY_PROGRAM"))
        for name in names:
            self.world.members[name].leave(reason, keeps_place="keeps" in options)

    async def commit(self, names: list[str], options: Options) -> None:
        """By a member, or by nobody's."""
        member = self.world.members.get(names[0]) if names else None
        epoch = int(options.pop("epoch", str(member.epoch if member else 0)))
        metadata = options.pop("metadata", "")
        offsets = []
        for name, offset in options.items():
            topic_id, number = self._partition(name)
            topic = TopicOffsets(topic_id=topic_id)
            topic.partitions.add(partition=number, offset=int(offset), metadata=metadata)
            offsets.append(topic)
        self.world.commit(
            offsets,
            self._committed,
            member_id=names[0] if names else "",
            member_epoch=epoch,
        )

    async def offsets(self, _names: list[str], _options: Options) -> None:
        group = self.world.group()
        for topic in list_offsets(group.offsets, group.offsets, self.world.host.topics):
            for each in topic.partitions:
                self.lines.append(f"=> {topic.topic}-{each.partition} {each.offset} {each.metadata}".rstrip())

    async def forget(self, names: list[str], _options: Options) -> None:
        """Offsets of partitions, or the whole group."""
        shard = self.world.host.find(GROUP)
        partitions = [self._partition(name) for name in names]
        asked = [TopicPartitions(topic_id=topic_id, partitions=[number]) for topic_id, number in partitions]
        group = self.world.group()
        changes = delete_offsets(group, asked, self.world.host.topics) if names else delete_group(group)
        shard.store.write(changes)

    async def state(self, _names: list[str], _options: Options) -> None:
        group = self.world.host.find(GROUP).store.groups.get(GROUP)
        if group is None:
            self.lines.append("=> there is no such group")
            return
        self.lines.append(f"=> {GroupState.Name(state_of(group))} epoch={group.record.group_epoch}")
        for gone in group.record.departures:
            self.lines.append(f"=> {gone.member_id} went: {LeaveReason.Name(gone.reason)}")

    async def wait(self, names: list[str], _options: Options) -> None:
        """Seconds pass; the host looks after members every half of one, or once if it is long."""
        pause_s = 0.5 if float(names[0]) < 100 else float(names[0])
        end_s = self.world.clock.monotonic() + float(names[0])
        while (left_s := end_s - self.world.clock.monotonic()) > 0:
            await asyncio.sleep(min(left_s, pause_s))
            await self.world.host.tick()

    async def expire(self, _names: list[str], _options: Options) -> None:
        await self.world.host.expire()

    async def hold(self, _names: list[str], _options: Options) -> None:
        self.world.log.is_held = True

    async def store(self, _names: list[str], _options: Options) -> None:
        self.world.log.is_held = False
        self.world.log.store()

    async def takeover(self, _names: list[str], _options: Options) -> None:
        """The host is gone with what was not stored, and the next one has read the log."""
        self.world.lose_host()
        self.seen = min(self.seen, len(self.world.log.batches))
        self.world.take_over()

    # --- what comes of it ---

    def _partition(self, name: str) -> tuple[bytes, int]:
        topic, _, number = name.rpartition("-")
        known = self.world.image.topic(topic)
        return known.topic_id if known else bytes(16), int(number)

    def _told(self, member: HandMember, response: MemberResponse) -> None:
        self._show_records()
        if response.HasField("accepted"):
            self.lines.append(f"{member.member_id} is accepted")
        if response.HasField("assignment"):
            listed = " ".join(
                f"{topic.topic}-{number}" + (f"@{offset}" if offset >= 0 else "")
                for topic in response.assignment.topics
                for number, offset in zip(topic.partitions, topic.committed_offsets, strict=True)
            )
            epoch = response.assignment.member_epoch
            self.lines.append(f"{member.member_id} may read {listed or 'nothing'} (epoch {epoch})")
        if response.heartbeat:
            self.lines.append(f"{member.member_id} is heard")

    def _ended(self, member: HandMember, error: StreamkeepError | None) -> None:
        self._show_records()
        reason = "it has left" if error is None else ErrorCode.Name(error.code)
        self.lines.append(f"{member.member_id} is told to end: {reason}")

    def _committed(self, failures: list[CommitFailure]) -> None:
        self._show_records()
        self.lines.append("=> committed" if not failures else "=> not all is committed")
        for each in failures:
            self.lines.append(f"   {each.partition}: {ErrorCode.Name(each.error.code)}")

    def _show_records(self) -> None:
        for _, records in self.world.log.batches[self.seen :]:
            for key, value in records:
                self.lines.append("  " + self._record_text(*from_record(key, value)))
        self.seen = len(self.world.log.batches)

    def _record_text(self, key: GroupRecordKey, value: GroupRecordValue | None) -> str:
        kind = key.WhichOneof("key")
        assert kind is not None
        who = {"group": "", "offset": ""}.get(kind, f" {getattr(key, kind, key).SerializeToString()!r}")
        if kind in ("member", "assignment"):
            who = f" {getattr(key, kind).member_id}"
        if kind == "offset":
            who = f" {self.world.name((key.offset.topic_id, key.offset.partition))}"
        if value is None:
            return f"[{kind}{who}] gone"
        if kind == "group":
            return f"[group] epoch={value.group.group_epoch} assigned={value.group.assignment_epoch}"
        if kind == "member":
            return f"[member{who}] reads {','.join(value.consumer_member.subscription.topics)}"
        if kind == "offset":
            return f"[offset{who}] {value.offset.offset}"
        held = [
            f"{self.world.name((topic.topic_id, number))}/{since}"
            for topic in value.assignment.held
            for number, since in zip(topic.partitions, topic.since_epochs, strict=True)
        ]
        target = [
            self.world.name((topic.topic_id, number))
            for topic in value.assignment.target
            for number in topic.partitions
        ]
        return f"[assignment{who}] holds {' '.join(held) or '-'}; shall have {' '.join(target) or '-'}"
