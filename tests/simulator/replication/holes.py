"""Closed segments and their indexes are cut, emptied and removed while their brokers are down.

Each record keeps one intact copy, so nothing that happens here excuses a loss. These faults draw from a
random stream of their own.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from streamkeep_broker.log.segment import files
from streamkeep_common.image import PartitionImage
from streamkeep_common.settings import TopicSettings
from tests.simulator.faults import down_for, note
from tests.simulator.replication.history import PartitionHistory
from tests.simulator.replication.hosts import BrokerHost
from tests.simulator.replication.recovery import out_of_sync
from tests.simulator.replication.world import ReplicationWorld
from tests.simulator.seed_run import until
from tests.simulator.violation import require
from tests.simulator.whole_cluster import DATA

MENDED = "a partition mends itself while each record has one intact copy"
COPY_KEPT = "the last intact copy of a record is never discarded"
MENDED_WITHIN_S = 40
INDEXES = (files.INDEX_SUFFIX, files.TIME_INDEX_SUFFIX)


class Closed(NamedTuple):
    """A sealed segment on the disk of a broker."""

    path: Path
    offsets: range


@asynccontextmanager
async def losing_segments(world: ReplicationWorld) -> AsyncIterator[None]:
    """All brokers lose some first. Then, among the other faults, one does now and then, or all do again."""
    rng = world.simulation.rng("holes")
    await until(lambda: not out_of_sync(world), 30, "all are in sync before segments are lost")
    await _outage(world, list(world.brokers.values()), rng)
    if rng.random() < 0.5:
        await require_mended(world)
    is_over = False

    async def again_and_again() -> None:
        while not is_over:
            await asyncio.sleep(rng.uniform(2.0, 8.0))
            free = [host for host in world.brokers.values() if host.is_up and host.name not in world.busy]
            if len(free) == len(world.brokers) and rng.random() < 0.3:
                await _outage(world, free, rng)
            elif free:
                await _outage(world, [rng.choice(free)], rng)

    task = asyncio.create_task(again_and_again())
    yield
    is_over = True
    await task


async def require_mended(world: ReplicationWorld, *, only: str = "") -> None:
    """Whether or not anybody reads there. `only` names a kind of topic."""
    for _ in range(MENDED_WITHIN_S * 10):
        if not _with_holes(world, only):
            return
        await asyncio.sleep(0.1)
    require(False, MENDED, f"after {MENDED_WITHIN_S} s, there are holes in {_with_holes(world, only)}")


async def lose_in_every_table(world: ReplicationWorld) -> None:
    """The last thing that happens, since a compacted partition may have to stop rather than mend itself.

    It must then keep what it has. If it goes on, the judge sees whether a deleted key has come back.
    """
    await _outage(world, list(world.brokers.values()), world.simulation.rng("last holes"), in_tables=True)
    world.read_again("reader-of-tables")
    await asyncio.sleep(10.0)
    await require_mended(world, only="plain")
    await world.stop_readers()
    for history in world.judge.histories.values():
        for frame in history.committed:
            is_kept = any(replica.has_intact(frame) for replica in history.replicas.values())
            require(
                is_kept or frame.base_offset < history.log_start, COPY_KEPT, f"{history.name} {frame[:3]}"
            )


def _with_holes(world: ReplicationWorld, only: str) -> list[str]:
    return [
        f"{replica.name} {replica.hole}"
        for partition in _partitions(world)
        for replica in world.judge.histories[partition.topic_id, partition.partition].replicas.values()
        if replica.hole and not replica.is_retired and only in {"", _kind_of(world, partition)}
    ]


async def _outage(
    world: ReplicationWorld, hosts: Sequence[BrokerHost], rng: random.Random, *, in_tables: bool = False
) -> None:
    """The brokers go down, and come back with less.

    Only with `in_tables` do several replicas of a compacted log lose records.
    """
    in_sync = [each for each in _partitions(world) if set(each.isr) == set(each.replicas)]
    world.busy.update(host.name for host in hosts)
    await asyncio.gather(*(_take_down(world, host, rng) for host in hosts))
    for before in in_sync:
        partition = world.judge.metadata.image.partition(before.topic_id, before.partition)
        victims = [host for host in hosts if host.number in partition.replicas and not host.is_up]
        rng.shuffle(victims)
        is_table = _kind_of(world, partition) != "plain"
        if partition.replicas == before.replicas and _may_lose(world, partition):
            _lose_in(world, partition, victims[:1] if is_table and not in_tables else victims, rng)
    await asyncio.gather(*(down_for(world, host, rng.uniform(0.0, 2.0)) for host in hosts))


async def _take_down(world: ReplicationWorld, host: BrokerHost, rng: random.Random) -> None:
    """After a clean shutdown, recovery reads the least."""
    if rng.random() < 0.5:
        note(world, "shut down", host.name)
        await host.shut_down()
    else:
        note(world, "killed", host.name)
        host.kill()


def _partitions(world: ReplicationWorld) -> list[PartitionImage]:
    return [each for topic in world.judge.metadata.image.topics.values() for each in topic.partitions]


def _kind_of(world: ReplicationWorld, partition: PartitionImage) -> str:
    topic = world.judge.metadata.image.topics[partition.topic_id]
    if topic.internal:
        return "internal"
    return "compacted" if TopicSettings.of(topic.settings).compacts else "plain"


def _may_lose(world: ReplicationWorld, partition: PartitionImage) -> bool:
    """Its other copies can be relied on: no power cut, other damage or reassignment takes them."""
    settings = TopicSettings.of(world.judge.metadata.image.topics[partition.topic_id].settings)
    history = world.judge.histories[partition.topic_id, partition.partition]
    return (
        settings.durability != "os"
        and not (partition.adding_replicas or partition.removing_replicas or history.losses)
        and all(history.replica(number).is_trusted for number in partition.replicas)
    )


def _lose_in(
    world: ReplicationWorld, partition: PartitionImage, hosts: Sequence[BrokerHost], rng: random.Random
) -> None:
    history, holes = world.judge.histories[partition.topic_id, partition.partition], 0
    for host in hosts:
        closed = _closed_segments(host, history.name)
        # Without these names, a cut looks like a torn write and takes the later segments too, which may be
        # the last intact copies of other replicas' holes. See `test_lost_seals`.
        seals = {each.path.with_suffix(files.INDEX_SUFFIX) for each in closed[-2:]}
        if closed and rng.random() < 0.4:
            index = rng.choice(closed).path.with_suffix(rng.choice(INDEXES))
            note(world, f"index {_spoil(host, index, seals, rng)}", f"{host.name} {index}")
        others = [number for number in partition.replicas if number != host.number]
        spare = [each for each in closed if _is_elsewhere(history, others, each.offsets)]
        if spare:
            segment = rng.choice(spare)
            note(world, f"segment {_spoil(host, segment.path, seals, rng)}", f"{host.name} {segment.path}")
            history.make_hole(host.number, segment.offsets)
            holes += 1
    if holes:
        where = "every replica" if holes == len(partition.replicas) else "some replicas"
        note(world, f"holes in {where}, {_kind_of(world, partition)}", history.name)


def _closed_segments(host: BrokerHost, name: str) -> list[Closed]:
    """None if recovery is about to replace some of them."""
    disk, found = host.disk, []
    for folder in disk.list_directory(Path(DATA)) if disk.exists(Path(DATA)) else ():
        if folder.rpartition(".")[0] != name:
            continue
        names = disk.list_directory(directory := Path(DATA, folder))
        if files.REPLACE_NAME in names or files.FULL_TRUNCATION_NAME in names:
            continue
        bases = sorted(
            base for each in names if (base := files.offset_of(each, files.LOG_SUFFIX)) is not None
        )
        for base, end in pairwise(bases):
            path = files.offset_path(directory, base, files.LOG_SUFFIX)
            if disk.exists(path.with_suffix(files.INDEX_SUFFIX)):
                found.append(Closed(path, range(base, end)))
    return found


def _is_elsewhere(history: PartitionHistory, others: Sequence[int], offsets: range) -> bool:
    frames = [each for each in history.committed if each.base_offset in offsets]
    return (
        history.log_start < offsets.stop <= history.committed_end
        and bool(frames)
        and all(any(history.replica(number).has_intact(frame) for number in others) for frame in frames)
    )


def _spoil(host: BrokerHost, path: Path, kept: Collection[Path], rng: random.Random) -> str:
    """Return what was done to the file. A segment may take its other files with it, but not those `kept`."""
    disk = host.disk
    if not disk.exists(path):
        return "removed"
    size = disk.file_size(path)
    how = rng.choice(("cut", "emptied") if path in kept else ("cut", "emptied", "removed"))
    if how == "removed":
        disk.remove_file(path)
    else:
        disk.cut_short(path, lost_bytes=size if how == "emptied" else rng.randint(min(1, size), size))
    if path.suffix == files.LOG_SUFFIX and rng.random() < 0.5:
        for suffix in (*INDEXES, files.SNAPSHOT_SUFFIX):
            if path.with_suffix(suffix) not in kept:
                disk.remove_file(path.with_suffix(suffix))
    disk.sync_directory(path.parent)
    return how
