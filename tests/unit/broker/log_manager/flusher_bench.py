"""A flusher on a simulated disk, and logs for it that are as small as can be."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

from streamkeep_broker.log.directories.flush_timer import FlushTimer
from streamkeep_broker.log.directories.flusher import Flusher
from streamkeep_broker.log.segment.file_cache import CachedFile, FileCache
from streamkeep_broker.log.segment.page_cache import Unread
from tests.simulator.disk import SimDisk
from tests.unit.broker.log_manager.hand_worker import HandWorker

ROOT = Path("/data")


class Target(NamedTuple):
    files: list[CachedFile]
    directories: list[Path]
    end_offset: int
    unread: Sequence[Unread] = ()


class Log:
    """One file; an offset is a byte."""

    def __init__(self, cache: FileCache, name: str) -> None:
        self.path = ROOT / name
        self.file = cache.open(self.path, create=True)
        self.end = 0
        self.flushed_end = 0
        self.new = True
        self.needs_flush = False
        self.heard = 0
        self.owner = SimpleNamespace(log_advanced=self._hear)

    def append(self) -> None:
        self.file.append([b"x"])
        self.end += 1

    def flush_target(self) -> Target:
        directories = [ROOT] if self.new else []
        self.new = False
        return Target([self.file], directories, self.end)

    def flushed(self, end_offset: int) -> None:
        self.flushed_end = end_offset

    def _hear(self) -> None:
        self.heard += 1


class Observer:
    def __init__(self) -> None:
        self.heard: list[str] = []
        self.spoken = asyncio.Event()

    def flush_is_late(self) -> None:
        self.heard.append("late")
        self.spoken.set()

    def flush_answered(self) -> None:
        self.heard.append("answered")

    def flush_took(self, seconds: float) -> None:
        assert seconds >= 0

    def flush_lacks_descriptors(self) -> None:
        self.heard.append("no descriptor")

    def flush_lacks_room(self) -> None:
        self.heard.append("full")

    def flush_failed(self, error: OSError) -> None:
        self.heard.append(f"failed: {error.strerror}")


class Bench:
    """A flusher on a simulated disk, with its worker in the test's hand."""

    def __init__(self, *, stall_ms: int = 60_000, threads: int = 1) -> None:
        self.disk = SimDisk(random.Random(1))
        self.disk.make_directories(ROOT)
        self.disk.sync_directory(Path("/"))
        self.cache = FileCache(self.disk, capacity=512)
        self.worker = HandWorker()
        self.observer = Observer()
        self.flusher = Flusher(
            disk=self.disk,
            workers=[self.worker] * threads,
            timer=FlushTimer(self.observer, stall_ms=stall_ms),
            observer=self.observer,
        )

    def log(self, name: str = "log") -> Log:
        return Log(self.cache, name)

    def produce(self, log: Log) -> None:
        log.append()
        self.flusher.request(log)
