"""Lists the files that the files source reads. A file's name tells its format, and whether it is a rotated
version of another file.
"""

from __future__ import annotations

import gzip
import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from io import BufferedIOBase
from pathlib import Path
from stat import S_ISREG
from typing import NamedTuple

from streamkeep.connect.errors import Refused
from streamkeep.connect.policy import Policy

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
    origin: str = ""
    """The name that the file is known to have had before it was renamed or rotated."""

    def is_gzip(self) -> bool:
        """Return whether the file starts with gzip's magic bytes. The extension is unreliable, because
        browsers unpack downloads without renaming them."""
        with open(self.path, "rb") as stream:
            return stream.read(2) == b"\x1f\x8b"

    def has_rotated(self) -> bool:
        """Return whether the file has been renamed, removed or truncated since it was listed."""
        now = signature_of(self.path)
        return now is None or now.inode != self.signature.inode or now.size < self.signature.size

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


def format_by_name(name: str) -> str:
    return _FORMATS.get(Path(original_name(name)).suffix.lower(), "")


def is_selected(name: str, pattern: str) -> bool:
    """Return whether the file matches `pattern`, or is a rotated or compressed version of one that does."""
    return fnmatchcase(name, pattern) or fnmatchcase(original_name(name), pattern)


class Selection:
    """The files that a source's settings select, and the others beside them, at the time of one scan."""

    def __init__(self, root: Path, pattern: str, fixed_format: str | None, policy: Policy) -> None:
        self._pattern, self._format, self._policy = pattern, fixed_format, policy
        self._only = None if root.is_dir() else root.name
        self._root = root
        found = list(self._list())
        self._paths = {_printable(name): Path(entry) for entry, name in found}
        self._inodes = {(name, entry.inode()) for entry, name in found}

    def is_outdated(self) -> bool:
        """Return whether a file has been renamed, replaced or removed since the folder was listed."""
        return not self._inodes <= {(name, entry.inode()) for entry, name in self._list()}

    def format_of(self, name: str) -> str:
        """Return the format in which a file of this name is read, or "" if it is not read."""
        if not self._selects(name):
            return ""
        return self._format or format_by_name(name)

    @property
    def is_empty(self) -> bool:
        """Whether there is no file to read, not even an empty one."""
        return not any(map(self.format_of, self._paths))

    @property
    def only_name(self) -> str | None:
        """The file's name, if `path` or `pattern` names a single one."""
        if self._only:
            return _printable(self._only)
        return None if re.search(r"[*?\[]", self._pattern) else self._pattern

    def exists(self, name: str) -> bool:
        return name in self._paths

    def files(self) -> tuple[list[File], list[str]]:
        """Return the files to read, and the names of the files whose format is unknown."""
        formats = {name: self.format_of(name) for name in filter(self._selects, self._paths)}
        files = (self._file(name, each) for name, each in formats.items() if each)
        return in_order(filter(None, files)), sorted(name for name, each in formats.items() if not each)

    def others(self, names: re.Pattern[str] | None = None) -> Iterator[File]:
        """Yield the files that are not selected, but that the worker may read. They have no format."""
        for name, path in self._paths.items():
            if names and not names.fullmatch(name):
                continue
            if not (self.format_of(name) or _is_ignored(path.name) or path.is_symlink()):
                with suppress(Refused):
                    if self._only:
                        self._policy.checked_file(str(path))
                    yield from filter(None, [self._file(name, "")])

    def _list(self) -> Iterable[tuple[os.DirEntry[str], str]]:
        if self._only:
            return [(entry, entry.name) for entry in os.scandir(self._root.parent)]
        return _walk(self._root)

    def _selects(self, name: str) -> bool:
        is_named = self._only is None or _printable(self._only) in (name, original_name(name))
        return is_named and is_selected(name, self._pattern)

    def _file(self, name: str, file_format: str) -> File | None:
        signature = signature_of(path := self._paths[name])
        return File(path, name, file_format, signature) if signature and signature.size else None


def in_order(files: Iterable[File]) -> list[File]:
    return sorted(files, key=_order)


def _order(file: File) -> tuple[object, ...]:
    """Return a sort key that orders files by name, with numbers in numerical order and rotated files before
    their successors."""
    original = original_name(file.origin or file.name)
    padded = re.sub(r"\d+", lambda digits: digits[0].zfill(20), original)
    return padded, file.name == original, file.signature.modified_ns, file.name


def _walk(folder: Path, prefix: str = "") -> Iterator[tuple[os.DirEntry[str], str]]:
    for entry in list(os.scandir(folder)):
        if _is_ignored(entry.name):
            continue
        if entry.is_dir(follow_symlinks=False):
            yield from _walk(Path(entry), f"{prefix}{entry.name}/")
        else:
            yield entry, prefix + entry.name


def _is_ignored(name: str) -> bool:
    return name.startswith(_HIDDEN) or name.endswith(_UNFINISHED)


def _printable(name: str) -> str:
    return os.fsencode(name).decode(errors="backslashreplace")
