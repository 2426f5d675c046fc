"""Finds a file that has vanished or shrunk by its inode or its content, whatever its new name is.

Equal content alone may be another delivery, which must be read. It counts as rotation only if the file was
compressed, or if its name now belongs to another file.
"""

from __future__ import annotations

import logging
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cache
from pathlib import PurePosixPath

from streamkeep.connect.connectors.files.reading.listing import File, Selection, in_order, original_name
from streamkeep.connect.connectors.files.reading.progress import (
    GZIP_ERRORS,
    HEAD_BYTES,
    Progress,
    continues,
    match_files,
)
from streamkeep_common.limits import MIB

log = logging.getLogger(__name__)

_COARSEST_TIME_NS = 2 * 10**9


class Search:
    """Matches the files of one scan with the stored positions. It does blocking disk I/O."""

    def __init__(self, files: list[File], entries: Mapping[str, Progress], selection: Selection) -> None:
        self._entries = entries
        self._selection = selection
        self._listed = set(files)
        matched = match_files(files, entries)
        self._found = {key: file for file, key in matched.items()}
        self._free = self._listed - matched.keys()
        self._head_of = cache(_head_of)
        self._names = {each.name for each in entries.values()}

    def run(self) -> tuple[list[File], dict[File, str]]:
        """Return the files to read, in order, and the key of each one that has a position."""
        if sought := [key for key in sorted(self._entries, key=int, reverse=True) if self._is_sought(key)]:
            self._free.update(self._selection.others())
            self._find_renamed(sought)
            self._find_copied([key for key in sought if key not in self._found])
        keys = {self._as(file, _origin(file, self._entries[key])): key for key, file in self._found.items()}
        return in_order([*keys, *self._new_files(keys)]), keys

    def _is_sought(self, key: str) -> bool:
        entry, file = self._entries[key], self._found.get(key)
        # A successor may begin with the same bytes, such as a CSV header.
        if file and (file.name != entry.name or file.signature.inode == entry.signature.inode):
            return False
        return bool(entry.position and self._selection.format_of(entry.origin or entry.name))

    def _find_renamed(self, sought: list[str]) -> None:
        by_inode = {file.signature.inode: file for file in sorted(self._free)}
        for key in sought:
            entry, successor = self._entries[key], self._found.get(key)
            file = by_inode.get(entry.signature.inode)
            if file is None or file not in self._free or not self._may_follow(file, entry):
                continue
            if successor and (file.signature == entry.signature or _begins_with(successor, file)):
                continue  # An editor has kept a backup.
            if (file.signature == entry.signature or entry.has_head(self._head_of(file))) and continues(
                file, entry
            ):
                self._claim(key, file)

    def _find_copied(self, missing: list[str]) -> None:
        oldest_first = sorted(self._free, key=lambda file: (file.signature.modified_ns, file.name))
        compressed = [file for file in oldest_first if _is_compressed(file.name)]
        for key in missing:
            entry = self._entries[key]
            candidates = [] if _is_compressed(entry.name) else compressed
            for file in oldest_first if self._selection.exists(entry.name) else candidates:
                if file in self._free and self._is_copy(file, entry):
                    if not _is_named_after(file, entry):
                        log.warning(
                            "%r begins as %r did, and is taken for its rotation", file.name, entry.name
                        )
                    self._claim(key, file)
                    break

    def _is_copy(self, file: File, entry: Progress) -> bool:
        is_older = file.signature.modified_ns < entry.signature.modified_ns - _COARSEST_TIME_NS
        if is_older or file.name == entry.name:
            return False
        is_log = entry.has_grown or self._selection.format_of(entry.origin or entry.name) == "jsonl"
        if not (is_log or _is_named_after(file, entry)):
            return False
        # A copy is made before its original is replaced, and does not itself replace a delivery.
        is_delivery = entry.replaced or file.name in self._names
        if is_delivery and not _series(file.name, _origin(file, entry)):
            return False
        return (
            self._may_follow(file, entry) and entry.has_head(self._head_of(file)) and entry.is_prefix_of(file)
        )

    def _may_follow(self, file: File, entry: Progress) -> bool:
        """Return False for a file that the user has set aside, or with which only a header is shared."""
        if file in self._listed:
            return True
        name = entry.origin or entry.name
        is_log = entry.has_grown or (
            self._selection.format_of(name) == "jsonl" and self._selection.exists(name)
        )
        if not is_log and file.name != entry.name and _words(file.name) - _words(entry.name):
            return False
        if entry.origin or _series(file.name, entry.name):
            return True
        has_changed = file.signature.size != entry.signature.size
        has_rows = entry.lines > (1 if entry.table else 0)
        return has_rows and (has_changed or (entry.done and self._selection.exists(entry.name)))

    def _claim(self, key: str, file: File) -> None:
        if key in self._found:
            self._free.add(self._found[key])
        self._found[key] = file
        self._free.remove(file)

    def _new_files(self, keys: Mapping[File, str]) -> Iterator[File]:
        """Yield the files without a position, with those that came and were rotated between two scans."""
        rotations = defaultdict(list)
        for file, key in keys.items():
            if file.origin and (series := _series(file.name, file.origin)):
                rotations[series].append((self._entries[key].signature.modified_ns, file.origin))
        for file in self._free:
            earlier = (it for series in _all_series(file.name).values() for it in rotations.get(series, ()))
            origin = next((name for time_ns, name in earlier if time_ns < file.signature.modified_ns), "")
            if (new := self._as(file, origin)).format:
                yield new

    def _as(self, file: File, origin: str) -> File:
        if not origin:
            return file
        return file._replace(origin=origin, format=file.format or self._selection.format_of(origin))


def possible_copies(files: list[File], new: set[File]) -> set[File]:
    """Return those of the `new` files that may be temporary duplicates made by log rotation."""
    # Rotation copies or compresses a file first, and only then truncates or removes the original.
    by_name, by_stem = defaultdict(list), defaultdict(list)
    for file in files if new else ():
        by_name[original_name(file.name)].append(file)
        by_stem[_stem(file.origin or file.name)].append(file)

    head_of = cache(_head_of)

    def may_be_copy(file: File, other: File) -> bool:
        shorter, longer = sorted([head_of(file), head_of(other)], key=len)
        return longer.startswith(shorter) or other.has_rotated()

    def relatives(file: File) -> Iterator[File]:
        yield from () if file.name in by_name else by_name[original_name(file.name)]
        for stem in _all_series(file.name):
            yield from by_stem.get(stem, ())

    return {file for file in new if any(may_be_copy(file, it) for it in relatives(file) if it != file)}


def unread_rotations(files: list[File], entries: Mapping[str, Progress], selection: Selection) -> list[str]:
    """Return the names beside `files` that are the only selected name with a number or a date, unless they
    are older than what was read. Nothing else links such a file to the log, so it may be another program's.
    """
    if not (name := selection.only_name):
        return []
    suffix, number = PurePosixPath(name).suffix, r"\d[\dTZ_.:+-]*"
    stem = re.escape(name.removesuffix(suffix))
    names = re.compile(rf"({number}{stem}|{stem}[._-]{number}){re.escape(suffix)}(\.(gz|zip|bz2|xz|zst))?")
    since_ns = max((each.signature.modified_ns for each in entries.values()), default=0)
    read, head_of = {file.name.removesuffix(".gz") for file in files}, cache(_head_of)
    return sorted(
        other.name
        for other in selection.others(names)
        if other.name.removesuffix(".gz") not in read
        and other.signature.modified_ns >= since_ns
        # A rotation that is in progress has a copy of a file that is read.
        and not any(head_of(file).startswith(head_of(other)) or file.has_rotated() for file in files)
    )


def _origin(file: File, entry: Progress) -> str:
    """Return the name under which a file was written, or "" if it still has that name."""
    if file.name == entry.name:
        return entry.origin
    is_first_rotation = _series(file.name, entry.name) and not _series(file.name, entry.origin)
    origin = entry.name if is_first_rotation else entry.origin or entry.name
    return "" if origin == file.name else origin


def _is_named_after(file: File, entry: Progress) -> bool:
    """Return whether the file's name contains the old name's stem, apart from a rotation's number."""
    stem = re.sub(r"\.\d+$", "", _stem(entry.origin or entry.name))
    return re.search(rf"(^|[/._-]){re.escape(stem)}($|[._-])", file.name) is not None


def _series(name: str, origin: str) -> str | None:
    """Return what all rotations of `origin` that are named like this one share, or None for another name."""
    return _all_series(name).get(_stem(origin)) if name != origin else None


def _all_series(name: str) -> dict[str, str]:
    """Return the name without its numbers, for each stem that they may follow: `app.#.csv` for `app`."""
    folder, _, base = name.removesuffix(".gz").rpartition("/")
    cuts = (each.start() for each in re.finditer(r"(?<=.)[._-](?=.*\d)", base))
    return {base[:cut]: f"{folder}/{base[:cut]}/" + re.sub(r"\d+", "#", base[cut:]) for cut in cuts}


def _words(name: str) -> set[str]:
    """Return the words of a name, such as `bad` or `done`. A rotation's number or time adds none."""
    return set(re.findall(r"[^\W\d_]{2,}", name.removesuffix(".gz")))


def _stem(name: str) -> str:
    return PurePosixPath(original_name(name)).stem


def _is_compressed(name: str) -> bool:
    return name.lower().endswith(".gz")


def _head_of(file: File) -> bytes:
    """Return a file's first bytes, or none if it is unfinished, gone or another user's."""
    with suppress(FileNotFoundError, PermissionError, *GZIP_ERRORS), file.open() as stream:
        return stream.read(HEAD_BYTES)
    return b""


def _begins_with(file: File, other: File) -> bool:
    with open(file.path, "rb") as whole, open(other.path, "rb") as part:
        return all(whole.read(len(data)) == data for data in iter(lambda: part.read(MIB), b""))
