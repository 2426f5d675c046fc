"""Clients that reach old records in other ways than by offset: by time, and through a group's offsets."""

from __future__ import annotations

import random
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from streamkeep import Admin, AtTime, Client, TopicPartition
from streamkeep.errors import StreamkeepError, UnknownGroupError
from streamkeep_common.topics import OFFSETS_TOPIC
from tests.simulator.faults import note
from tests.simulator.replication.world import ReplicationWorld
from tests.simulator.violation import require

BY_TIME = "a lookup by time skips no record"
COMMIT_KEPT = "a group's last acknowledged commit is kept"
GROUPS = 30
BOOKMARKED = TopicPartition("three", 0)


class Lookups:
    """Both clients of one world."""

    def __init__(self, world: ReplicationWorld) -> None:
        self._world = world
        self._bookmarks = _Bookmarks(world, world.simulation.rng("commits"))

    def start(self, name: str) -> None:
        """They go on until the world's readers are stopped."""
        world = self._world
        rng = world.simulation.rng(f"times/{name}")
        _keep_asking(world, f"reader-of-times-{name}", partial(_look_up_a_time, world, rng))
        _keep_asking(world, f"committer-{name}", self._bookmarks.commit_and_check)


def _keep_asking(world: ReplicationWorld, name: str, ask: Callable[[Admin], Awaitable[None]]) -> None:
    """An error is a right answer."""
    machine = world.simulation.machine(name)

    async def run() -> None:
        seams = {"network": machine.network, "clock": machine.clock, "rng": machine.rng}
        async with Client(world.coordinator_addresses, request_timeout_ms=2_000, **seams) as client:
            admin = Admin(client)
            while True:
                with suppress(StreamkeepError):
                    await ask(admin)
                await machine.clock.sleep(0.25)

    world.add_reader(machine.spawn(run()))


async def _look_up_a_time(world: ReplicationWorld, rng: random.Random, admin: Admin) -> None:
    """That of a committed record. Clocks jump, so an earlier record may have a later time."""
    partition = rng.choice(list(world.ledgers))
    history, ledger = world.history(partition), world.ledgers[partition]
    originals = world.judge.originals_of(history)
    times = {
        offset: record.timestamp_ms
        for frame in history.committed
        if frame.next_offset > history.log_start
        for offset, record in originals.of(frame).records.items()
    }
    if not times:
        return
    time_ms = rng.choice(list(times.values()))
    found = (await admin.list_offsets({partition: AtTime(time_ms)})).values_or_raise()[partition].offset
    note(world, "time looked up", f"{partition} {time_ms}: {found}")
    skipped = [
        offset
        for offset, each_ms in times.items()
        if each_ms >= time_ms and offset >= history.log_start and not ledger.is_removed(offset)
        if found < 0 or offset < found
    ]
    is_right = not skipped and times.get(found, time_ms) >= time_ms
    require(is_right or history.losses, BY_TIME, f"{partition} at {time_ms}: {found}, skipping {skipped}")


class _Bookmarks:
    """Commits often for some groups and seldom for others, whose last offsets are then in old segments."""

    def __init__(self, world: ReplicationWorld, rng: random.Random) -> None:
        self._world = world
        self._rng = rng
        self._commits = 0
        self._acknowledged: dict[str, int] = {}
        self._unanswered: dict[str, set[int]] = defaultdict(set)
        """Such a commit may still arrive after a later one."""

    async def commit_and_check(self, admin: Admin) -> None:
        group = f"group-{int(GROUPS * self._rng.random() ** 3)}"
        self._commits = offset = self._commits + 1
        self._unanswered[group].add(offset)
        (await admin.alter_group_offsets(group, {BOOKMARKED: offset})).values_or_raise()
        self._unanswered[group].remove(offset)
        self._acknowledged[group] = offset
        await self._check(admin, self._rng.choice(list(self._acknowledged)))

    async def _check(self, admin: Admin, group: str) -> None:
        try:
            found = (await admin.list_group_offsets([group])).values_or_raise()[group]
        except UnknownGroupError:
            found = {}
        offset = found[BOOKMARKED].offset if BOOKMARKED in found else -1
        note(self._world, "committed offsets read", f"{group} {offset}")
        histories = self._world.judge.histories.values()
        require(
            offset == self._acknowledged[group]
            or offset in self._unanswered[group]
            or any(each.losses for each in histories if each.name.startswith(OFFSETS_TOPIC)),
            COMMIT_KEPT,
            f"{group} is at {offset}, and has committed {self._acknowledged[group]}",
        )
