"""Small connectors of each kind. They write to files, so tests can look from another process."""

import asyncio
import os
import sqlite3
import tempfile
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from streamkeep.connect import (
    Batch,
    Batching,
    PlannedSink,
    Record,
    Rejected,
    Secret,
    Sink,
    Source,
    TransactionalSink,
    Unavailable,
)


@dataclass(frozen=True)
class Counter(Source[int]):
    """Writes the numbers below `count`, with the part as the key."""

    topic: str
    """Where they go."""
    count: int = 10**9
    pause_s: float = 0
    names: tuple[str, ...] = ("",)

    async def parts(self):
        return self.names

    async def read(self, part, offset):
        for number in range(offset or 0, self.count):
            yield Batch([Record(self.topic, b"%d" % number, part.encode())], number + 1)
            if self.pause_s:
                await asyncio.sleep(self.pause_s)


@dataclass(frozen=True, kw_only=True)
class Guarded(Counter):
    """Needs a password, and has state to delete."""

    password: Secret
    slot: Path

    async def check(self):
        if self.password != "correct-horse":
            raise PermissionError(f"wrong password {self.password!r}")

    async def open(self):
        await self.check()
        self.slot.write_text(self.context.id)

    async def delete(self):
        self.slot.unlink(missing_ok=True)


@dataclass(frozen=True, kw_only=True)
class Blocker(Counter):
    """Starts a process, and then blocks its event loop."""

    pids: Path

    async def open(self):
        print("this is no reply")
        helper = await asyncio.create_subprocess_exec("sleep", "120")
        self.pids.write_text(f"{os.getpid()} {helper.pid}")
        os.read(os.pipe()[0], 1)


def lines_of(records):
    if named := [index for index, each in enumerate(records) if each.value == b"bad"]:
        raise Rejected("it says so", *named)
    return [int(each.value) for each in records]


@dataclass(frozen=True)
class Appender(Sink):
    folder: Path

    def batching(self):
        return Batching(max_records=4)

    async def write(self, records):
        with (self.folder / "lines").open("a") as file:
            file.writelines(f"{each}\n" for each in lines_of(records))
        await asyncio.sleep(0)

    @staticmethod
    def written(folder):
        return [int(line) for path in sorted(folder.glob("lines*")) for line in path.read_text().split()]


@dataclass(frozen=True)
class Archiver(PlannedSink[list[int]]):
    folder: Path
    suffix: str = "txt"
    max_records: int = 4
    max_wait_s: float = 0
    buffer_bytes: int = 1 << 20
    breaks: bool = False

    layout_settings = ("suffix",)
    written = staticmethod(Appender.written)

    def batching(self):
        return Batching(self.max_records, max_wait_s=self.max_wait_s, buffer_bytes=self.buffer_bytes)

    async def encode(self, span, records):
        return lines_of(records)

    async def store(self, span, encoded):
        path = self.folder / f"lines-{span.partition.number}-{span.start:06}-{span.end:06}.{self.suffix}"
        if not path.exists():
            with tempfile.NamedTemporaryFile("w", dir=self.folder, delete=False) as file:
                file.writelines(f"{each}\n" for each in encoded)
            (self.folder / file.name).replace(path)
        await asyncio.sleep(0)
        if self.breaks:
            raise ConnectionResetError("the answer was lost")


@dataclass
class Inserter(TransactionalSink):
    folder: Path

    batching = Appender.batching

    async def open(self):
        self.db = sqlite3.connect(self.folder / "db")
        self.db.executescript(
            "pragma synchronous = off; create table if not exists lines (n);"
            "create table if not exists offsets (key primary key, at)"
        )

    async def close(self):
        self.db.close()

    async def stored_offset(self, partition):
        found = self.db.execute("select at from offsets where key = ?", [f"{self.context.id}{partition}"])
        return (found.fetchone() or [0])[0]

    async def write_range(self, span, records):
        with self.db:
            self.db.execute("begin immediate")
            if await self.stored_offset(span.partition) != span.start:
                raise Unavailable("another task has written")
            self.db.execute(
                "replace into offsets values (?, ?)", [f"{self.context.id}{span.partition}", span.end]
            )
            self.db.executemany("insert into lines values (?)", [[each] for each in lines_of(records)])
        await asyncio.sleep(0)

    @staticmethod
    def written(folder):
        with closing(sqlite3.connect(folder / "db")) as db:
            return [n for (n,) in db.execute("select n from lines order by rowid")]


def doubled(record):
    return [record, Record(record.topic, record.value + b"0")]


def inverted(record):
    record.value, number = b"changed", int(record.value)
    return Record(record.topic, b"%d" % (6 // number))
