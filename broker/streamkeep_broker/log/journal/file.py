"""Creates, reads and writes a journal's file. Blocking; raises OSError."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path

from streamkeep_broker.log.journal.format import (
    BLOCK_BYTES,
    HEADER_COPIES,
    JOURNAL_NAME,
    RING_START,
    Header,
    decode_header,
    encode_entry,
    encode_header,
)
from streamkeep_broker.log.journal.ring import Contents, DamagedJournalError, read_ring
from streamkeep_broker.log.segment.files import UNREADABLE
from streamkeep_common.limits import MIB
from streamkeep_common.seams import Disk


def ring_blocks(size_bytes: int) -> int:
    """Return the size of the ring in a journal file of at most `size_bytes`."""
    return size_bytes // BLOCK_BYTES - HEADER_COPIES


def create_journal(disk: Disk, directory: Path, header: Header) -> None:
    """Create an empty journal durably, in place of any other. After an OSError, it takes no space."""
    # Zeros are written rather than reserved, so that writing an entry changes none of the file's metadata.
    aside, size = directory / f"{JOURNAL_NAME}.tmp", header.blocks * BLOCK_BYTES
    for path in (aside, directory / JOURNAL_NAME):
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


def read_journal(disk: Disk, directory: Path, *, is_empty: bool) -> tuple[Header, Contents]:
    """Return the journal's header and live items. Raises DamagedJournalError.

    `is_empty` says that a clean shutdown has emptied the journal, so that its ring need not be read.
    """
    try:
        with closing(disk.open(directory / JOURNAL_NAME)) as file:
            copies = [decode_header(file.read(at, BLOCK_BYTES)) for at in range(0, RING_START, BLOCK_BYTES)]
            header = max(filter(None, copies), default=None)
            if header is None:
                raise DamagedJournalError("both copies of its header are invalid")
            size = header.blocks * BLOCK_BYTES
            if file.size() != RING_START + size:
                raise DamagedJournalError(f"it has {file.size()} bytes instead of {RING_START + size}")
            if is_empty:
                return header, Contents({}, header.head)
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
        self._file = disk.open_in_place(directory / JOURNAL_NAME)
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
        block = encode_header(header)
        for position in range(0, RING_START, BLOCK_BYTES):
            self._write(position, block)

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
