"""The file that records the last truncation that a mirror topic's log has applied. Blocking.

The cluster metadata can require a mirror to be truncated, for example at a failover. Such a truncation is
called a *cut*, and is identified by a leader epoch.
"""

# A mirror's log has this file even without a cut, and keeps it permanently. The file tells recovery, before
# any metadata arrives, that the log may hold compacted batches above its high watermark.

from __future__ import annotations

from pathlib import Path

from streamkeep_broker.log.sealed_text import BrokenSealError, seal, unseal
from streamkeep_broker.log.segment.files import CUT_EPOCH_NAME, UnreadableFileError, read_beside
from streamkeep_common.seams import Disk

_TITLE = "streamkeep mirror 1: leader epoch of the latest cut"
_MAX_DIGITS = 10


def write_cut_epoch(disk: Disk, directory: Path, leader_epoch: int) -> None:
    """Durably record that a mirror's log has applied every *cut* up to this leader epoch.

    A cut is a truncation that the cluster metadata requires, for example at a failover. Raises OSError.
    """
    disk.write_file(directory / CUT_EPOCH_NAME, seal([_TITLE, str(leader_epoch)]))


def read_cut_epoch(disk: Disk, directory: Path) -> int | None:
    """Return the leader epoch of the last *cut* that a mirror's log has applied.

    A cut is a truncation that the cluster metadata requires, for example at a failover. Returns None if the
    log was never a mirror, and 0 if it has applied no cut or the file is damaged. Raises OSError.
    """
    path = directory / CUT_EPOCH_NAME
    if not disk.exists(path):
        return None
    try:
        title, text = unseal(read_beside(disk, path))
    except (BrokenSealError, UnreadableFileError, ValueError):
        return 0
    is_valid = title == _TITLE and text.isascii() and text.isdecimal() and len(text) <= _MAX_DIGITS
    return int(text) if is_valid else 0
