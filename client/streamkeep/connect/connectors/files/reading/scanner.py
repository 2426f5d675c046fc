"""Scans a folder to decide which files to read, and from which position. It also works out which entries of
the connector's stored offset have to change."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from streamkeep.connect.connectors.files.reading.csv_options import CsvOptions
from streamkeep.connect.connectors.files.reading.listing import (
    File,
    Selection,
    is_selected,
    original_name,
    signature_of,
)
from streamkeep.connect.connectors.files.reading.progress import GZIP_ERRORS, Progress
from streamkeep.connect.connectors.files.reading.rotation import Search, possible_copies, unread_rotations
from streamkeep.connect.connectors.files.reading.rows import Row, UnreadableError
from streamkeep.connect.connectors.files.reading.text_reader import TextReader
from streamkeep_common.limits import MIB

log = logging.getLogger(__name__)

_MAX_LISTINGS = 10
"""A folder from which files are removed all the time must still be read."""


class Identified(NamedTuple):
    """The files to read, in order, and the key of each one that has a position."""

    files: list[File]
    keys: dict[File, str]
    selection: Selection


class Step(NamedTuple):
    """One result of scanning the source's folder: a chunk of rows from the file `name`, or the reason why the
    rest of that file is unreadable. `changes` are the entries of the source's offset to update with it.
    """

    name: str
    rows: list[Row]
    changes: dict[str, Progress | None]
    error: str | None = None


class Scanner:
    """Reads the data that was added to files since the last scan. Its methods do blocking disk I/O."""

    def __init__(self, entries: dict[str, Progress], encoding: str, csv: CsvOptions, settle_s: float) -> None:
        self._entries = entries
        self._last_key = max(map(int, entries), default=0)
        self._encoding = encoding
        self._csv = csv
        self._settle_s = settle_s
        self._unchanged_since: dict[File, float] = {}
        self._missing_since: dict[str, float] = {}
        self.waiting: set[File] = set()
        """The files that have not been read to their end, because another program may still be writing them.
        """
        self.unreadable: set[File] = set()
        """The files that could not be parsed.

        They are retried when they change, or after a restart, because the settings may then differ.
        """
        self.losses: dict[str, str] = {}
        """A notice for each file that is gone with lines that may be unread. The caller empties it."""
        self.suspicions: dict[str, str] = {}
        """A notice for a log that may have rotations that are not read. The caller empties it."""

    def identify(self, list_files: Callable[[], tuple[list[File], Selection]]) -> Identified:
        """List the files, and match them with their positions.

        A rotation meanwhile can hide a file, or show it under two names, so the listing is then repeated.
        """
        for _ in range(_MAX_LISTINGS):
            listed, selection = list_files()
            files, keys = Search(listed, self._entries, selection).run()
            if len(files) == len(keys) == len(self._entries) or not selection.is_outdated():
                break
        return Identified(files, keys, selection)

    def scan(self, identified: Identified, now_s: float) -> Iterator[Step]:
        """Yield the files' new rows. Data that may still be half-written is left for a later scan."""
        files, keys, selection = identified
        if (name := selection.only_name) and (unread := unread_rotations(files, self._entries, selection)):
            self.suspicions[name] = (
                f"{name!r} may have been rotated to files that are not read. To have one read, give it a "
                f"free name such as {name + '.1'!r}, uncompressed or in gzip: {unread}"
            )
        since = self._unchanged_since
        self._unchanged_since = {
            file: since.get(file, min(now_s, file.signature.modified_ns / 1e9)) for file in files
        }
        self.unreadable &= set(files)
        self.waiting = possible_copies(files, set(files) - keys.keys() - self.unreadable)
        for file in files:
            settled = now_s - self._unchanged_since[file] >= self._settle_s
            if file not in self.unreadable and (settled or file not in self.waiting):
                yield from self._visit(file, keys, settled=settled)
        missing = self._entries.keys() - keys.values()
        self._missing_since = {key: self._missing_since.get(key, now_s) for key in missing}
        yield from self._mark_replaced(missing)

    def forget(self, missing_before_s: float, pattern: str, selection: Selection) -> Iterator[Step]:
        """Yield the offset changes that delete the read positions of files that have been missing since
        `missing_before_s` or earlier. Files that do not match `pattern` keep their positions, because the
        scan did not look for them.
        """
        rewritten = {original_name(file.name) for file in self.waiting | self.unreadable}
        for key, since in list(self._missing_since.items()):
            name = self._entries[key].name
            if (
                since <= missing_before_s
                and is_selected(self._entries[key].origin or name, pattern)
                and original_name(name) not in rewritten
            ):
                del self._missing_since[key]
                progress = self._entries.pop(key)
                self._report_loss(progress, is_replaced=selection.exists(progress.name))
                yield Step(progress.name, [], {key: None})

    def _report_loss(self, progress: Progress, *, is_replaced: bool) -> None:
        name, lines = progress.name, progress.lines
        advice = "If it was rotated, keep rotated files in its folder, uncompressed or in gzip"
        if not progress.done:
            self.losses[name] = (
                f"{name!r} was removed or replaced after only {lines} of its lines had been read"
            )
        elif is_replaced and not progress.origin and name == original_name(name):
            problem = (
                f"{name!r} was replaced, and any lines that it had after line {lines} are unread. {advice}"
            )
            if progress.has_grown and not progress.table:  # CSV files are often delivered again.
                self.losses[name] = problem
            else:
                log.warning("%s", problem)

    def _mark_replaced(self, missing: set[str]) -> Iterator[Step]:
        taken = {progress.name for key, progress in self._entries.items() if key not in missing}
        for key in missing:
            if (progress := self._entries[key]).name in taken and not progress.replaced:
                self._entries[key] = replace(progress, replaced=True)
                yield Step(progress.name, [], {key: self._entries[key]})

    def _visit(self, file: File, keys: dict[File, str], *, settled: bool) -> Iterator[Step]:
        known = self._entries.get(keys.get(file, ""))
        if known and known.done and (known.name, known.signature) == (file.name, file.signature):
            return
        self.waiting.add(file)
        if file.has_rotated():
            return
        if known is None:
            self._last_key += 1
            keys[file], known = str(self._last_key), Progress(file.name, file.signature)
        try:
            start = replace(known, name=file.name, signature=file.signature, done=False, replaced=False)
            has_grown = known.has_grown or (known.done and file.signature.size > known.signature.size)
            start = replace(start, origin=file.origin, has_grown=has_grown)
            yield from self._read(file, keys[file], start, settled=settled)
        except UnreadableError as error:
            if settled and signature_of(file.path) == file.signature:
                self.waiting.discard(file)
                self.unreadable.add(file)
                yield Step(file.name, [], {}, str(error))

    def _read(self, file: File, key: str, before: Progress, *, settled: bool) -> Iterator[Step]:
        for rows, progress in self._chunks(file, before, settled=settled):
            if not _is_intact(file, before, progress, settled=settled):
                return
            if progress != self._entries.get(key):
                self._entries[key] = before = progress
                yield Step(file.name, rows, {key: progress})
            if progress.done:
                self.waiting.discard(file)

    def _chunks(self, file: File, start: Progress, *, settled: bool) -> Iterator[tuple[list[Row], Progress]]:
        try:
            with file.open() as stream:
                if file.is_gzip():  # verify gzip's trailing checksum before any damaged row is yielded
                    while stream.read(MIB):
                        pass
                    stream.seek(0)
                if file.format == "parquet":
                    from streamkeep.connect.connectors.files.reading.parquet_reader import parquet_chunks

                    yield from parquet_chunks(stream, start)
                else:
                    csv = self._csv if file.format == "csv" else None
                    yield from TextReader(stream, start, self._encoding, csv).chunks(settled=settled)
        except GZIP_ERRORS as error:
            raise UnreadableError(
                f"line {start.lines + 1}: the gzip data is cut off or damaged: {error}"
            ) from None


def _is_intact(file: File, before: Progress, after: Progress, *, settled: bool) -> bool:
    """Return whether a chunk that was just read is unaffected by concurrent changes to the file.

    `before` and `after` are the read positions at the chunk's start and end. `settled` means that the chunk
    was parsed on the assumption that the file had stopped changing.
    """
    signature = signature_of(file.path)
    if signature is None or signature == file.signature:  # a renamed or removed file is still open
        return True
    if signature.inode != file.signature.inode:  # the chunk may be of the file that has taken the name
        return False
    now = file._replace(signature=signature)
    return not (settled and after.done) and before.is_prefix_of(now) and after.is_prefix_of(now)
