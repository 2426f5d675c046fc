"""What a simulated disk consists of: file systems, directories and files, each with what is durable of it."""

from __future__ import annotations

import random
from collections import deque

SECTOR_BYTES = 512


class Mount:
    """One file system: its room, and what of it is not durable yet (dicts, for their order)."""

    def __init__(self, number: int, capacity: int) -> None:
        self.number = number
        self.capacity = capacity
        self.used = 0
        self.dirty_files: dict[FileNode, None] = {}
        self.dirty_directories: dict[DirectoryNode, None] = {}


class FileNode:
    """Content, and the changes to it since it was last durable, in order."""

    def __init__(self, mount: Mount, modified_ms: int) -> None:
        self.mount = mount
        self.content = bytearray()
        self.durable = bytearray()
        self.changes: deque[tuple[int, bytes | None]] = deque()  # (position, data), or (size, None) for a cut
        self.overwrites: list[tuple[int, bytes]] = []  # their sectors reach the disk in any order
        self.modified_ms = modified_ms
        self.has_lost_pages = False
        self.links = 0
        self.opened = 0

    def append(self, data: bytes) -> None:
        self.changes.append((len(self.content), data))
        self.content += data
        self.mount.used += len(data)
        self.mount.dirty_files[self] = None

    def overwrite(self, position: int, data: bytes) -> None:
        """What goes beyond the end is appended."""
        within = data[: len(self.content) - position]
        self.content[position : position + len(within)] = within
        self.overwrites.append((position, within))
        if len(data) > len(within):
            self.append(data[len(within) :])

    def tear_overwrites(self, rng: random.Random) -> None:
        """Any subset of their sectors is durable, and the others never will be."""
        for position, data in self.overwrites:
            share, end = rng.choice((0.0, 0.5, 0.9, 1.0)), position + len(data)
            for sector in range(position - position % SECTOR_BYTES, end, SECTOR_BYTES):
                start = max(sector, position)
                if rng.random() < share:
                    _apply(self.durable, start, data[start - position : sector + SECTOR_BYTES - position])
        self.overwrites.clear()

    def truncate(self, size: int) -> None:
        self.changes.append((size, None))
        self.mount.used += size - len(self.content)
        _cut(self.content, size)
        self.mount.dirty_files[self] = None

    def sync(self) -> None:
        """In this order, because another thread may append meanwhile."""
        self.mount.dirty_files.pop(self, None)
        while self.changes:
            _apply(self.durable, *self.changes.popleft())
        while self.overwrites:
            _apply(self.durable, *self.overwrites.pop(0))

    def forget_changes(self) -> None:
        """A failed write-back: the kernel calls the pages clean although they never reached the disk."""
        self.changes.clear()
        self.has_lost_pages = True
        self.mount.dirty_files.pop(self, None)

    def drop_cached(self, start: int, end: int) -> None:
        """Clean pages are read from the disk again, as zeros where it has nothing. Dirty ones stay."""
        if self.has_lost_pages:
            stored = bytearray(self.durable)
            for change in (*self.changes, *self.overwrites):
                _apply(stored, *change)
            _cut(stored, len(self.content))
            self.content[start:end] = stored[start:end]

    def cut_power(self, rng: random.Random) -> None:
        """Keep what is durable and, of the changes after it, a prefix that may end within a write."""
        kept = rng.randint(0, len(self.changes)) if self.changes else 0
        for _ in range(kept):
            _apply(self.durable, *self.changes.popleft())
        if self.changes:
            position, data = self.changes[0]
            if data is not None and rng.random() < 0.5:
                _apply(self.durable, position, data[: rng.randint(0, len(data))])
        self.changes.clear()
        self.tear_overwrites(rng)
        self.mount.used += len(self.durable) - len(self.content)
        self.content = bytearray(self.durable)
        self.has_lost_pages = False

    def release_if_unused(self) -> None:
        """A removed file takes room until the last one who has it open closes it.

        What is durable of it stays: a power cut may bring its name back.
        """
        if not self.links and not self.opened:
            self.mount.used -= len(self.content)
            self.mount.dirty_files.pop(self, None)
            self.content = bytearray()
            self.changes.clear()


class DirectoryNode:
    def __init__(self, mount: Mount) -> None:
        self.mount = mount
        self.names: dict[str, FileNode | DirectoryNode] = {}
        self.durable: dict[str, FileNode | DirectoryNode] = {}

    def put(self, name: str, node: FileNode | DirectoryNode) -> None:
        self.names[name] = node
        self.mount.dirty_directories[self] = None

    def take(self, name: str) -> FileNode | DirectoryNode:
        self.mount.dirty_directories[self] = None
        return self.names.pop(name)

    def sync(self) -> None:
        self.mount.dirty_directories.pop(self, None)
        self.durable = dict(self.names)

    def cut_power(self, rng: random.Random) -> None:
        """Each name that changed is as it was or as it became."""
        for name in sorted(self.names.keys() | self.durable.keys()):
            now = self.names.get(name)
            if now is not self.durable.get(name) and rng.random() < 0.3:
                if now is None:
                    del self.durable[name]
                else:
                    self.durable[name] = now
        self.names = dict(self.durable)


def sync_mount(mount: Mount) -> None:
    for file in list(mount.dirty_files):
        file.sync()
    for directory in list(mount.dirty_directories):
        directory.sync()


def _apply(durable: bytearray, position: int, data: bytes | None) -> None:
    if data is None:
        _cut(durable, position)
        return
    _cut(durable, max(position, len(durable)))  # zeros where a failed write-back left a hole
    durable[position : position + len(data)] = data


def _cut(content: bytearray, size: int) -> None:
    if size < len(content):
        del content[size:]
    else:
        content += bytes(size - len(content))
