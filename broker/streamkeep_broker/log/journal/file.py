"""Creates, reads and writes a journal's file. Blocking; raises OSError."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path

from streamkeep_broker.log.journal.format import (
    BLOCK_BYTES,
    HEADER_COPIES,
    JOURNAL_NAME,
    RETIRED_JOURNAL_NAME,
    RING_START,
    Header,
    Item,
    decode_header,
    encode_entry,
    encode_header,
)
from streamkeep_broker.log.journal.ring import Contents, DamagedJournalError, read_ring, salvage_ring
from streamkeep_broker.log.segment.files import UNREADABLE
from streamkeep_broker.log.segment.frame_walk import Readable
from streamkeep_broker.log.segment.segment_scan import PartlyReadableFile
from streamkeep_common.limits import GIB, MIB
from streamkeep_common.seams import Disk
from streamkeep_common.seams.claimed_disk import check_same_file

MAX_JOURNAL_BYTES = GIB
"""The largest value of the setting `journal_bytes`."""


def ring_blocks(size_bytes: int) -> int:
    """Return the size of the ring in a journal file of at most `size_bytes`."""
    return size_bytes // BLOCK_BYTES - HEADER_COPIES


def create_journal(disk: Disk, directory: Path, header: Header) -> None:
    """Create an empty journal durably, in place of any other. After an OSError, it takes no space."""
    # Zeros are written rather than reserved, so that writing an entry changes none of the file's metadata.
    aside, size = directory / f"{JOURNAL_NAME}.tmp", header.blocks * BLOCK_BYTES
    for path in (aside, directory / JOURNAL_NAME, directory / RETIRED_JOURNAL_NAME):
        disk.remove_file(path)
    try:
        with closing(disk.open(aside, create=True)) as file:
            file.append([encode_header(header)] * HEADER_COPIES)
            for position in range(0, size, MIB):
                file.append([bytes(min(MIB, size - position))])
            file.sync()
            file.drop_cached(0, RING_START + size)
        disk.rename(aside, directory / JOURNAL_NAME)
    except OSError:
        with suppress(OSError):  # the first failure is the one to report
            disk.remove_file(aside)
        raise
    disk.sync_directory(directory)


def retire_journal(disk: Disk, directory: Path) -> None:
    """Remove a closed journal whose items are all durable in their segments. This writes no data block."""
    disk.open(directory / RETIRED_JOURNAL_NAME, create=True).close()
    disk.sync_directory(directory)
    disk.remove_file(directory / JOURNAL_NAME)
    disk.sync_directory(directory)


def is_retired(disk: Disk, directory: Path) -> bool:
    """Return whether the journal is missing because of `retire_journal`."""
    return disk.exists(directory / RETIRED_JOURNAL_NAME) and not disk.exists(directory / JOURNAL_NAME)


def salvage_journal(disk: Disk, path: Path) -> list[Item]:
    """Return what `salvage_ring` finds in a journal's file, however damaged. Raises DamagedJournalError."""
    with closing(disk.open(path)) as opened:
        file = PartlyReadableFile(opened)
        header = _read_header(file)
        size = header.blocks * BLOCK_BYTES
        if size > MAX_JOURNAL_BYTES:
            raise DamagedJournalError(f"its header claims a ring of {size} bytes")
        ring = file.read(RING_START, max(0, min(size, opened.size() - RING_START)))
    return list(salvage_ring(header, ring.ljust(size, b"\0")))


def _read_header(file: Readable) -> Header:
    copies = [decode_header(file.read(at, BLOCK_BYTES)) for at in range(0, RING_START, BLOCK_BYTES)]
    header = max(filter(None, copies), default=None)
    if header is None:
        raise DamagedJournalError("both copies of its header are invalid")
    return header


def read_journal(disk: Disk, directory: Path) -> tuple[Header, Contents]:
    """Return the journal's header and live items. Raises DamagedJournalError."""
    try:
        with closing(disk.open(directory / JOURNAL_NAME)) as file:
            header = _read_header(file)
            size = header.blocks * BLOCK_BYTES
            if file.size() != RING_START + size:
                raise DamagedJournalError(f"it has {file.size()} bytes instead of {RING_START + size}")
            return header, read_ring(header, file.read(RING_START, size))
    except FileNotFoundError as error:
        raise DamagedJournalError("the file is missing") from error
    except OSError as error:
        if error.errno not in UNREADABLE:
            raise
        raise DamagedJournalError(f"it cannot be read: {error.strerror}") from error


class JournalFile:
    """A journal that is open for writing. Each write is durable when it returns. Use it on one thread.

    After a failure every write fails, so that nothing on disk suggests that the failed one was complete.
    """

    def __init__(self, disk: Disk, directory: Path, header: Header) -> None:
        self._disk = disk
        self._directory = directory
        self._file = disk.open_in_place(directory / JOURNAL_NAME)
        self._file_id = disk.file_id(directory / JOURNAL_NAME)
        self._salt = header.salt
        self._ring_bytes = header.blocks * BLOCK_BYTES
        self._failure: OSError | None = None

    def write_entry(self, number: int, items: Sequence[bytes]) -> None:
        """Write an entry of encoded items. Only one that passes the end of the ring takes two writes."""
        entry = encode_entry(self._salt, number, items)
        start = number * BLOCK_BYTES % self._ring_bytes
        fitting = self._ring_bytes - start
        self._write(RING_START + start, entry[:fitting])
        if len(entry) > fitting:
            self._write(RING_START, entry[fitting:])

    def write_header(self, header: Header) -> None:
        """Write both copies, one after the other.

        A power failure leaves one of them intact. If one decays later, the other does not lead back to
        entries that have been given up, whose logs may since have been truncated.
        """
        assert header.head <= header.written <= header.head + header.blocks, "live entries fit in the ring"
        block = encode_header(header)
        for position in range(0, RING_START, BLOCK_BYTES):
            self._write(position, block)

    def check_path(self) -> None:
        """Raise OSError if the next start would not read this file. Usable on any thread."""
        try:
            check_same_file(self._disk, self._directory / JOURNAL_NAME, self._file_id)
        except OSError:
            if not is_retired(self._disk, self._directory):
                raise

    def retire(self) -> None:
        """Close and remove the journal, whose items must all be durable in their segments."""
        self.close()
        retire_journal(self._disk, self._directory)

    def close(self) -> None:
        self._file.close()

    def _write(self, position: int, data: bytes) -> None:
        if self._failure is not None:
            raise self._failure
        try:
            self._file.write_durably(position, data)
        except OSError as error:
            self._failure = error
            raise
