"""The file in which a log directory remembers coordinators that its broker's settings lack. Blocking."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import NamedTuple

from streamkeep_broker.log.directories.identity import LOCK_NAME
from streamkeep_broker.log.sealed_text import seal, unseal
from streamkeep_common.seams import Disk

QUORUM_NOTE_NAME = "quorum-members"

_TITLE = "streamkeep quorum members 1: inode of the lock, cluster epoch, own address, coordinators, members"

_logger = logging.getLogger(__name__)


class QuorumNote(NamedTuple):
    """The addresses of `members`, and the epoch and settings that the broker had when it learned them."""

    cluster_epoch: int
    own_address: str
    coordinators: str
    members: tuple[str, ...]


def write_quorum_note(disk: Disk, directory: Path, note: QuorumNote | None) -> None:
    """Replace the directory's file durably, or remove it if `note` is None. Raises OSError."""
    if note is None:
        disk.remove_file(directory / QUORUM_NOTE_NAME)
        disk.sync_directory(directory)
        return
    lines = [_TITLE, _inode(disk, directory), str(note.cluster_epoch), note.own_address, note.coordinators]
    disk.write_file(directory / QUORUM_NOTE_NAME, seal([*lines, *note.members]))


def read_quorum_note(disk: Disk, directory: Path) -> QuorumNote | None:
    """Return the note, or None if it is missing or damaged, or the directory is a copy. Raises OSError."""
    path = directory / QUORUM_NOTE_NAME
    try:
        title, inode, epoch, own_address, coordinators, *members = unseal(disk.read_file(path))
        if title != _TITLE:
            raise ValueError(f"its first line is not {_TITLE!r}")
        note = QuorumNote(int(epoch), own_address, coordinators, tuple(members))
    except FileNotFoundError:
        return None
    except ValueError as error:
        _logger.warning("%s is damaged (%s), so the coordinators that it lists are not tried", path, error)
        return None
    if inode != _inode(disk, directory):
        _logger.info("%s has been copied here, so the coordinators that it lists are not tried", path)
        return None
    return note


def _inode(disk: Disk, directory: Path) -> str:
    """Return the lock file's id without its device number, which may change when the machine restarts."""
    return str(disk.file_id(directory / LOCK_NAME)[-1])
