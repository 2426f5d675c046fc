"""Tracks how far each file has been read, and recognises a file again after it has grown or been renamed,
copied or compressed.

Name, inode or content alone cannot identify a file: names and inodes are reused, and two files may have the
same content. A file is therefore recognised only if it begins with the bytes that were read before and its
metadata also links it to the file that was read.
"""

from __future__ import annotations

import gzip
import zlib
from collections import defaultdict
from collections.abc import Callable, Hashable, Mapping
from io import BufferedIOBase

import msgspec
from msgspec.structs import replace

from streamkeep.connect.connectors.files.reading.csv_options import Table
from streamkeep.connect.connectors.files.reading.listing import File, Signature, original_name
from streamkeep_common.limits import KIB, MIB

GZIP_ERRORS = (EOFError, zlib.error, gzip.BadGzipFile)
FULL_CHECK_BYTES = 16 * MIB
"""The size limit for rereading a growing file to check that the data already read has not changed.

Beyond it, only the end of that data is checked. Checking all of it after every append would take quadratic
time.
"""
HEAD_BYTES = 4 * KIB
_TAIL_BYTES = 64 * KIB
_RELATIONS: tuple[Callable[[File | Progress], Hashable], ...] = (
    lambda each: (each.name, each.signature),  # untouched
    lambda each: (each.signature.size, each.signature.modified_ns),  # moved
    lambda each: (original_name(each.name), each.signature.inode),  # appended to, perhaps rotated
    lambda each: each.name,  # saved again
    lambda each: original_name(each.name),  # rotated by copying, or compressed
    lambda each: each.signature.inode,  # appended to and renamed
)


class Progress(msgspec.Struct, frozen=True, omit_defaults=True):
    """The read position in one file. The source's offset has one such entry per file. Positions count
    uncompressed bytes.
    """

    name: str
    signature: Signature
    position: int = 0
    checksum: int = 0
    """CRC-32 of the bytes before `position`."""
    tail_position: int = 0
    tail_checksum: int = 0
    """The CRC-32 of the file's first `tail_position` bytes.

    It lets the reader check the last bytes that it read for changes, without rereading the whole file.
    """
    lines: int = 0
    """The number of lines read, or of rows for a Parquet file."""
    done: bool = False
    """Whether the file was read to its end, at the size and modification time that this entry records."""
    replaced: bool = False
    """Whether another file has taken over this file's name, as happens in log rotation."""
    table: Table | None = None
    head: tuple[int, int] = (0, 0)
    """The length and the CRC-32 of the file's first bytes, which rule out most other files cheaply."""
    origin: str = ""
    """The name that the file had before it was renamed or rotated."""
    has_grown: bool = False
    """Whether the file has grown between two scans, as a log does."""

    def after(self, data: bytes, lines: int) -> Progress:
        """Return a copy whose position and checksums are advanced past `data`, and whose line count is
        increased by `lines`.
        """
        before_tail = data[:-_TAIL_BYTES]
        tail = (self.position + len(before_tail), zlib.crc32(before_tail, self.checksum))
        if len(data) < _TAIL_BYTES and self.position - self.tail_position < MIB:
            tail = (self.tail_position, self.tail_checksum)
        return replace(
            self,
            position=self.position + len(data),
            checksum=zlib.crc32(data, self.checksum),
            tail_position=tail[0],
            tail_checksum=tail[1],
            lines=self.lines + lines,
            head=self.head if self.position else (len(data[:HEAD_BYTES]), zlib.crc32(data[:HEAD_BYTES])),
        )

    def has_head(self, head: bytes) -> bool:
        """Return whether the file may be one that begins with `head`."""
        size, checksum = self.head
        return bool(head) and zlib.crc32(head[:size]) == checksum

    def is_prefix_of(self, file: File) -> bool:
        """Return whether `file` begins with the bytes that have been read so far."""
        grew = file.signature.inode == self.signature.inode and file.signature.size > self.signature.size
        by_tail = grew and self.position > FULL_CHECK_BYTES
        start, checksum = (self.tail_position, self.tail_checksum) if by_tail else (0, 0)
        try:
            with file.open() as stream:
                stream.seek(start)
                return _checksum(stream, self.position - start, checksum) == self.checksum
        except GZIP_ERRORS:
            return False


def _checksum(stream: BufferedIOBase, size: int, checksum: int) -> int | None:
    while size and (data := stream.read(min(size, MIB))):
        checksum, size = zlib.crc32(data, checksum), size - len(data)
    return None if size else checksum


def match_files(files: list[File], entries: Mapping[str, Progress]) -> dict[File, str]:
    """Recognise the files that were read before. Map each such file to the key of its stored read position in
    `entries`. Each stored position matches at most one file.
    """
    matched: dict[File, str] = {}
    unclaimed = set(entries)
    for relation in _RELATIONS:
        related = defaultdict(list)
        for key in sorted(unclaimed, key=int, reverse=True):
            related[relation(entries[key])].append(key)
        for file in [file for file in files if file not in matched]:
            for key in related.get(relation(file), ()):
                if key in unclaimed and continues(file, entries[key]):
                    matched[file] = key
                    unclaimed.remove(key)
                    break
    return matched


def continues(file: File, progress: Progress) -> bool:
    """Return whether a file whose metadata links it to a position is the file that was read."""
    if progress.replaced and file.name == progress.name:
        return False
    if (file.name, file.signature) == (progress.name, progress.signature):
        return True
    now, then = file.signature, progress.signature
    is_redelivery = now.size == then.size and now.modified_ns != then.modified_ns
    if is_redelivery and original_name(file.name) != original_name(progress.name):
        return False  # the inode of a deleted file was reused
    return progress.is_prefix_of(file)
