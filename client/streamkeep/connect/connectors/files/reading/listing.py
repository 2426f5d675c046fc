"""Lists the files that the files source reads. A file's name tells its format, and whether it is a rotated
version of another file.
"""

from __future__ import annotations

import gzip
import os
import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from io import BufferedIOBase
from pathlib import Path
from stat import S_ISREG
from typing import NamedTuple

_FORMATS = {".csv": "csv", ".tsv": "csv", ".jsonl": "jsonl", ".ndjson": "jsonl", ".parquet": "parquet"}
_ROTATED = re.compile(r"(.+\.[a-z]+)[.-]\d[\d_-]*", re.IGNORECASE)
_HIDDEN = (".", "~$", "_temporary", "_SUCCESS", "__MACOSX", "lost+found")
_UNFINISHED = (".tmp", ".part", ".partial", ".filepart", ".crdownload", "~")


class Signature(NamedTuple):
    """The file metadata that changes when a file is written or replaced."""

    inode: int
    size: int
    modified_ns: int


class File(NamedTuple):
    """A file found in the source's folder, with its metadata at that time. `name` is relative to the
    folder."""

    path: Path
    name: str
    format: str
    signature: Signature

    def is_gzip(self) -> bool:
        """Return whether the file starts with gzip's magic bytes. The extension is unreliable, because
        browsers unpack downloads without renaming them."""
        with open(self.path, "rb") as stream:
            return stream.read(2) == b"\x1f\x8b"

    def open(self) -> BufferedIOBase:
        """Open the file for reading, and decompress it if it is gzipped."""
        return gzip.open(self.path) if self.is_gzip() else open(self.path, "rb")


def signature_of(path: Path) -> Signature | None:
    """Return the file's inode, size and modification time, or None if `path` is not a regular file."""
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    return Signature(status.st_ino, status.st_size, status.st_mtime_ns) if S_ISREG(status.st_mode) else None


def original_name(name: str) -> str:
    """Return the name that a file had before log rotation and compression: `a.jsonl` for `a.jsonl.2.gz`."""
    name = name[:-3] if name.lower().endswith(".gz") else name
    return found[1] if (found := _ROTATED.fullmatch(name)) else name


def is_selected(name: str, pattern: str) -> bool:
    """Return whether the file matches `pattern`, or is a rotated or compressed version of one that does."""
    return fnmatchcase(name, pattern) or fnmatchcase(original_name(name), pattern)


def list_files(root: Path, pattern: str, fixed_format: str | None) -> tuple[list[File], list[str]]:
    """Return the files to read, in order, and the names of the files whose format is unknown."""
    files, unknown = [], []
    for path, name in _walk(root) if root.is_dir() else _with_rotated(root):
        if not is_selected(name, pattern):
            continue
        printable = os.fsencode(name).decode(errors="backslashreplace")
        if not (file_format := fixed_format or _FORMATS.get(Path(original_name(name)).suffix.lower())):
            unknown.append(printable)
        elif (signature := signature_of(path)) and signature.size:
            files.append(File(path, printable, file_format, signature))
    return sorted(files, key=_order), sorted(unknown)


def _order(file: File) -> tuple[object, ...]:
    """Return a sort key that orders files by name, with numbers in numerical order and rotated files before
    their successors."""
    original = original_name(file.name)
    padded = re.sub(r"\d+", lambda digits: digits[0].zfill(20), original)
    return padded, file.name == original, file.signature.modified_ns, file.name


def _walk(folder: Path, prefix: str = "") -> Iterator[tuple[Path, str]]:
    for entry in list(os.scandir(folder)):
        if entry.name.startswith(_HIDDEN) or entry.name.endswith(_UNFINISHED):
            continue
        if entry.is_dir(follow_symlinks=False):
            yield from _walk(Path(entry), f"{prefix}{entry.name}/")
        else:
            yield Path(entry), prefix + entry.name


def _with_rotated(file: Path) -> list[tuple[Path, str]]:
    return [
        (path, path.name)
        for path in file.parent.iterdir()
        if file.name in (path.name, original_name(path.name))
    ]
