"""Accounts for the space that moves take on each file system, which several brokers may share. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from heapq import nlargest

from streamkeep_common.balance import Broker, siblings
from streamkeep_common.limits import default_min_free_bytes
from streamkeep_proto.v1.broker_pb2 import LogDir, LogDirState

USABLE_SHARE = 0.9
"""The share of the free space above `min_free_bytes` that moves may use."""

Key = tuple[str, int]


@dataclass(slots=True)
class FileSystem:
    """The space that moves may use on one file system, and what those that were counted take."""

    path: str
    usable_bytes: int
    brokers: dict[int, None] = field(default_factory=dict)
    arriving: list[int] = field(default_factory=list)
    growth_bytes: int = 0

    def peak_bytes(self, at_once: int) -> int:
        """Return the most space that the moves take. A replica leaves only after its copy is complete."""
        return min(sum(self.arriving), max(self.growth_bytes, 0) + sum(nlargest(at_once, self.arriving)))


class Room:
    """The space that is left as moves are added. A broker missing from `dirs` is assumed to have room.

    `topic_minimums` are the topics' own values of `min_free_bytes`.
    """

    def __init__(
        self,
        brokers: Sequence[Broker],
        dirs: Mapping[int, Sequence[LogDir]],
        topic_minimums: Collection[int] = (),
    ) -> None:
        self._systems: dict[object, FileSystem] = {}
        self._online: dict[int, dict[bytes, FileSystem]] = {each: {} for each in dirs}
        self._counts: Counter[bytes] = Counter()
        self._held: dict[tuple[int, Key], tuple[FileSystem, int]] = {}
        shards = siblings(brokers)
        for number, log_dir in ((broker, each) for broker, listed in dirs.items() for each in listed):
            # If a broker cannot name them, file systems of one size on one machine count as one.
            name = log_dir.file_system or (min({number, *shards.get(number, ())}), log_dir.total_bytes)
            found = FileSystem(log_dir.path, _usable_bytes(log_dir, topic_minimums))
            system = self._systems.setdefault(name, found)
            system.usable_bytes = min(system.usable_bytes, found.usable_bytes)
            system.brokers[number] = None
            if log_dir.state == LogDirState.ONLINE:
                self._online[number][log_dir.directory_id] = system
            self._counts[log_dir.directory_id] = len(log_dir.replicas)
            for each in log_dir.replicas:
                self._held[number, (each.topic, each.partition)] = system, each.size_bytes

    @property
    def file_systems(self) -> Iterable[FileSystem]:
        return self._systems.values()

    def knows(self, broker_id: int) -> bool:
        return broker_id in self._online

    def is_writable(self, broker_id: int) -> bool:
        return broker_id not in self._online or bool(self._online[broker_id])

    def fits(self, broker_id: int, size_bytes: int) -> bool:
        systems = self._online.get(broker_id)
        return systems is None or any(_left_bytes(each) >= size_bytes for each in systems.values())

    def move(
        self, key: Key, size_bytes: int, adding: Iterable[int], removing: Iterable[int]
    ) -> dict[int, bytes]:
        """Count a move, and return the log directory for each new replica whose broker has several disks."""
        for system, held_bytes in (self._held[each, key] for each in removing if (each, key) in self._held):
            system.growth_bytes -= held_bytes
        directories = {}
        for broker_id in adding:
            if (broker_id, key) in self._held:  # The copy has begun.
                system, held_bytes = self._held[broker_id, key]
            elif systems := self._online.get(broker_id):
                directory_id = self._directory(systems, size_bytes)
                system, held_bytes = systems[directory_id], 0
                if any(each is not system for each in systems.values()):
                    directories[broker_id] = directory_id
            else:
                continue
            system.arriving.append(max(size_bytes - held_bytes, 0))
            system.growth_bytes += system.arriving[-1]
        return directories

    def _directory(self, systems: Mapping[bytes, FileSystem], size_bytes: int) -> bytes:
        """Choose the directory with the fewest replicas among those with room, or else the roomiest."""
        chosen = min(
            systems, key=lambda it: (max(size_bytes - _left_bytes(systems[it]), 0), self._counts[it])
        )
        self._counts[chosen] += 1
        return chosen


def _left_bytes(system: FileSystem) -> int:
    return system.usable_bytes - system.growth_bytes


def _usable_bytes(log_dir: LogDir, topic_minimums: Collection[int]) -> int:
    """Return the space that can be used before a topic that takes writes now would refuse them."""
    own_bytes = log_dir.min_free_bytes if log_dir.file_system else default_min_free_bytes(log_dir.total_bytes)
    reserve_bytes = max([own_bytes, *(each for each in topic_minimums if each <= log_dir.free_bytes)])
    return max(int(USABLE_SHARE * (log_dir.free_bytes - reserve_bytes)), 0)
