"""Copies a journal's live items into their segments, before the logs are recovered. Blocking; raises OSError.

A crash during replay only repeats it: the journal gives up an item only once its segment has it durably.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

from streamkeep_broker.log.compaction.replacement import finish_replacement
from streamkeep_broker.log.full_truncation import finish_full_truncation
from streamkeep_broker.log.journal.file import JournalFile, is_retired, read_journal
from streamkeep_broker.log.journal.format import JOURNAL_NAME, Header, Item, Key, encode_forget
from streamkeep_broker.log.journal.ring import Contents, DamagedJournalError, Ring, Run, runs_of
from streamkeep_broker.log.recovery.cached_pages import drop_cached_pages
from streamkeep_broker.log.segment.file_cache import OUT_OF_DESCRIPTORS
from streamkeep_broker.log.segment.files import INCOMPLETE_NAME, LOG_SUFFIX, OUT_OF_SPACE, offset_path
from streamkeep_broker.log.segment.segment_files import is_sealed
from streamkeep_common.seams import Disk

_logger = logging.getLogger(__name__)


class Replayed(NamedTuple):
    """The outcome of a replay. Logs are given by the names of their directories."""

    floors: dict[str, int]
    """The offset up to which each replayed log was durable."""
    refused: dict[str, OSError]
    """The logs that must stay closed until a replay finds the disk space or file descriptors for them."""
    header: Header | None
    """The header of the emptied journal. It is None if the journal is damaged or retired, or a log was
    refused."""


def replay_journal(disk: Disk, directory: Path, logs: Mapping[Key, str], *, clean: bool) -> Replayed:
    """Replay the directory's journal into these logs, none of which is open, and give up all other items.

    If the journal is damaged, each log is marked as incomplete instead. `clean` says that the last shutdown
    was clean, in which case such damage has lost nothing. Live items are replayed regardless.
    """
    disk.sync_directory(directory)  # a killed process may not have synced the names that entries depend on
    if is_retired(disk, directory):
        return Replayed({}, {}, None)
    with suppress(FileNotFoundError):  # `read_journal` reports that
        drop_cached_pages(disk, directory / JOURNAL_NAME)
    try:
        header, contents = read_journal(disk, directory)
    except DamagedJournalError as damage:
        # Not even its valid entries are replayed, because the lost one may have forgotten their items.
        harm = "it was empty" if clean else "every log in the directory may have lost acknowledged records"
        _logger.error("%s is damaged (%s); %s", directory / JOURNAL_NAME, damage, harm)
        marked = [] if clean else list(logs.values())
        return Replayed({}, _for_each(marked, lambda name: mark_incomplete(disk, directory / name)), None)
    items = {logs[key]: of_log for key, of_log in contents.items.items() if key in logs}
    refused = _for_each(list(items), lambda name: replay_log(disk, directory / name, items[name]))
    floors = {name: of_log[-1].end_offset for name, of_log in items.items()}
    with closing(JournalFile(disk, directory, header)) as file:
        if refused:
            _forget(file, header, contents, [key for key in contents.items if logs.get(key) not in refused])
            return Replayed(floors, refused, None)
        return Replayed(floors, {}, _give_up_entries(file, header, contents))


def _give_up_entries(file: JournalFile, header: Header, contents: Contents) -> Header | None:
    """Empty the journal and return its header, or retire it if the disk is too full even for that."""
    # A whole lap is skipped, so that no new entry gets the number of one that was torn.
    head = contents.tail + header.blocks
    emptied = header._replace(head=head, written=head)
    try:
        file.write_header(emptied)
    except OSError as error:
        if error.errno not in OUT_OF_SPACE:
            raise
        file.retire()
        return None
    return emptied


def replay_log(disk: Disk, path: Path, items: Sequence[Item]) -> None:
    """Make one log's items durable in its segments."""
    finish_full_truncation(disk, path)
    finish_replacement(disk, path)
    for base_offset, runs in groupby(runs_of(items), key=lambda run: run.base_offset):
        if needs_replay(disk, path, base_offset):
            _write_runs(disk, offset_path(path, base_offset, LOG_SUFFIX), list(runs))


def needs_replay(disk: Disk, path: Path, base_offset: int) -> bool:
    """Return whether a segment of the log at `path` may lack its items.

    Retention or compaction may have removed it. If it is sealed, it was synced, and may have been compacted.
    """
    return disk.exists(offset_path(path, base_offset, LOG_SUFFIX)) and not is_sealed(disk, path, base_offset)


def mark_incomplete(disk: Disk, path: Path) -> None:
    """Make every recovery of the log at `path` report that records may be missing from its end."""
    disk.open(path / INCOMPLETE_NAME, create=True).close()
    disk.sync_directory(path)


def _write_runs(disk: Disk, segment: Path, runs: Sequence[Run]) -> None:
    # The bytes are written even if they look the same, because a failed write-back leaves clean pages. The
    # file is never truncated, because a later sync may have made more of it durable.
    with closing(disk.open(segment)) as file:
        file.sync()
    with closing(disk.open_in_place(segment)) as in_place:
        for run in runs:
            if run.position > disk.file_size(segment):  # bytes that were synced are missing
                mark_incomplete(disk, segment.parent)
                return
            in_place.write_durably(run.position, run.data)


def _forget(file: JournalFile, header: Header, contents: Contents, keys: Sequence[Key]) -> None:
    """Give up the items of these logs while the head stays, so that the logs may be changed."""
    ring = Ring(header.blocks, header.head, contents.tail)
    if forgets := [encode_forget(key) for key in keys]:
        file.write_entry(ring.take(sum(map(len, forgets))), forgets)
    file.write_header(header._replace(written=ring.tail))


def _for_each(names: Sequence[str], work: Callable[[str], None]) -> dict[str, OSError]:
    """Do `work` for each log, and return the errors of those that lacked space or file descriptors."""
    refused = {}
    for name in names:
        try:
            work(name)
        except OSError as error:
            if error.errno not in (*OUT_OF_SPACE, *OUT_OF_DESCRIPTORS):
                raise
            refused[name] = error
    return refused
