"""The ownership and shutdown state of a log directory. Blocking; runs on a worker thread.

A broker claims a directory by locking it and checking its identity file, which holds the directory id, broker
id and cluster id. Claiming also removes the clean-shutdown marker, because that marker must not survive once
new data is written. This module does not look at the logs.
"""

from __future__ import annotations

import errno
import logging
import random
from dataclasses import dataclass, replace
from pathlib import Path

from streamkeep_broker.log.sealed_text import BrokenSealError, seal, unseal
from streamkeep_broker.log.segment.file_cache import OUT_OF_DESCRIPTORS
from streamkeep_broker.log.segment.files import OUT_OF_SPACE
from streamkeep_common.errors import ClusterMismatchError, StreamkeepError
from streamkeep_common.limits import ID_BYTES, SHARD_DIRECTORIES
from streamkeep_common.seams import Disk, DiskLock, make_directories_durably
from streamkeep_proto.v1 import errors_pb2

LOCK_NAME = "lock"
IDENTITY_NAME = "identity"
CLEAN_NAME = "clean-shutdown"
BOOT_ID_PATH = Path("/proc/sys/kernel/random/boot_id")

_TITLE = "streamkeep log directory 1"
_JOURNAL_TITLE = "streamkeep log directory 2"
"""The title if the directory has a journal. A version that would not replay it refuses this title."""
# Entries that a new log directory may already contain: the file system's own, other shards' directories,
# and those left by a first start that was interrupted before it wrote the identity file.
_HARMLESS = frozenset({"lost+found", LOCK_NAME, f"{IDENTITY_NAME}.tmp", *SHARD_DIRECTORIES})
_NO_ACCESS = (errno.EACCES, errno.EPERM, errno.EROFS, errno.EEXIST, errno.ENOTDIR)

_logger = logging.getLogger(__name__)


class DirectoryRefusedError(StreamkeepError):
    """A log directory cannot be used until an operator intervenes. The message says why and what to do."""

    code = errors_pb2.STORAGE_FAILED
    advice = ""

    def __str__(self) -> str:
        return self.message


@dataclass(frozen=True, slots=True)
class Identity:
    """The contents of the file that says which broker and cluster a log directory belongs to."""

    # `cluster_id` is empty until the broker first registers with a cluster. `cluster_epoch` is the latest
    # cluster epoch seen, or 0.

    directory_id: bytes
    broker_id: int
    cluster_id: str
    cluster_epoch: int = 0
    has_journal: bool = False
    has_tier_notes: bool = False
    """Whether a version that records the bucket beside each tiered log has joined the cluster with it."""


@dataclass(frozen=True, slots=True)
class Claim:
    """This process's lock on a log directory, with the directory's identity and shutdown state."""

    identity: Identity
    lock: DiskLock
    lock_id: tuple[int, ...]
    """The lock's `Disk.file_id`, by which a child process recognizes the directory."""
    is_new: bool
    was_stopped_cleanly: bool


def claim(disk: Disk, path: Path, *, broker_id: int, rng: random.Random) -> Claim:
    """Lock the log directory for this broker, creating the directory and its identity file if necessary.

    Raises DirectoryRefusedError if an operator must intervene, and OSError if the disk fails.
    """
    try:
        make_directories_durably(disk, path)
        lock = disk.lock(path / LOCK_NAME)
    except BlockingIOError as error:
        raise DirectoryRefusedError(
            f"The log directory {path} is in use by another process. Stop that broker, or give this one "
            "a directory of its own."
        ) from error
    except OSError as error:
        raise _refusal_or(error, path) from error
    try:
        return _take_over(disk, path, lock, broker_id, rng)
    except OSError as error:
        lock.release()
        raise _refusal_or(error, path) from error
    except StreamkeepError:
        lock.release()
        raise


def bind_to_cluster(
    disk: Disk, path: Path, identity: Identity, cluster_id: str, cluster_epoch: int
) -> Identity:
    """Record in the directory's identity file which cluster it belongs to, and return the new identity.

    Raises ClusterMismatchError if the directory belongs to another cluster, or OSError.
    """
    if identity.cluster_id not in ("", cluster_id):
        raise ClusterMismatchError(
            f"The log directory {path} belongs to cluster {identity.cluster_id}, not to {cluster_id}"
        )
    cluster_epoch = max(cluster_epoch, identity.cluster_epoch)
    bound = replace(identity, cluster_id=cluster_id, cluster_epoch=cluster_epoch, has_tier_notes=True)
    if bound == identity:
        return identity
    try:
        _write(disk, path, bound)
    except OSError as error:
        if not identity.cluster_id or error.errno not in OUT_OF_SPACE:
            raise
        # The process still has the epoch in memory, and a full disk must not keep the broker from joining.
        _logger.warning(
            "%s is full: could not record cluster epoch %d in its identity file; continuing without it",
            path,
            cluster_epoch,
        )
        return identity
    return bound


def note_journal(disk: Disk, path: Path, identity: Identity, *, exists: bool) -> Identity:
    """Store whether the directory has a journal, and return the new identity. Raises OSError."""
    noted = replace(identity, has_journal=exists)
    _write(disk, path, noted)
    return noted


def mark_clean(disk: Disk, path: Path) -> None:
    """Write the clean-shutdown marker, which lets the next start skip log recovery. Raises OSError."""
    disk.write_file(path / CLEAN_NAME, seal([CLEAN_NAME]))


def has_identity(disk: Disk, path: Path, directory_id: bytes) -> bool:
    """Return whether a locked directory's identity file still has this id. Raises OSError."""
    try:
        found = read_identity(disk, path)
    except DirectoryRefusedError:
        return False
    except OSError as error:
        if error.errno not in OUT_OF_DESCRIPTORS:
            raise
        return True  # the lock is in place, and renaming or removing files must go on
    return found is not None and found.directory_id == directory_id


def read_boot_id(disk: Disk) -> str:
    """Return the operating system's boot id, or an empty string if it has none."""
    try:
        return disk.read_file(BOOT_ID_PATH).decode("ascii", "replace").strip()
    except OSError:
        return ""


def _take_over(disk: Disk, path: Path, lock: DiskLock, broker_id: int, rng: random.Random) -> Claim:
    lock_id = disk.file_id(path / LOCK_NAME)
    found = read_identity(disk, path)
    if found is None:
        _check_empty(disk, path)
        new = Identity(rng.randbytes(ID_BYTES), broker_id, cluster_id="")
        _write(disk, path, new)
        disk.sync_directory(path.parent)
        return Claim(new, lock, lock_id, is_new=True, was_stopped_cleanly=True)
    if found.broker_id != broker_id:
        raise DirectoryRefusedError(
            f"The log directory {path} belongs to broker {found.broker_id}, and this is broker {broker_id}. "
            f"Start it with id {found.broker_id}, or give this broker a directory of its own."
        )
    return Claim(found, lock, lock_id, is_new=False, was_stopped_cleanly=_take_clean_marker(disk, path))


def is_marked_clean(disk: Disk, path: Path) -> bool:
    """Return whether the directory has a valid clean-shutdown marker. Raises OSError."""
    try:
        return unseal(disk.read_file(path / CLEAN_NAME)) == [CLEAN_NAME]
    except (FileNotFoundError, BrokenSealError):
        return False


def _take_clean_marker(disk: Disk, path: Path) -> bool:
    marker = path / CLEAN_NAME
    if not disk.exists(marker):
        return False
    was_clean = is_marked_clean(disk, path)
    disk.remove_file(marker)
    disk.sync_directory(path)
    return was_clean


def _check_empty(disk: Disk, path: Path) -> None:
    foreign = [name for name in disk.list_directory(path) if name not in _HARMLESS]
    if foreign:
        raise DirectoryRefusedError(
            f"{path} holds files (such as {foreign[0]!r}) but no {IDENTITY_NAME!r} file, so it is not a "
            "log directory. Choose an empty directory, or restore that file if it was lost."
        )


def read_identity(disk: Disk, path: Path) -> Identity | None:
    """Return the directory's identity, or None if it has none. Raises DirectoryRefusedError or OSError."""
    try:
        data = disk.read_file(path / IDENTITY_NAME)
    except FileNotFoundError:
        return None
    try:
        return _parse(unseal(data))
    except ValueError as error:
        raise DirectoryRefusedError(
            f"{path / IDENTITY_NAME} is damaged: {error}. Restore it from a backup or, if the directory's "
            "partitions have other replicas, empty the directory so that they are replicated again."
        ) from error


def _parse(lines: list[str]) -> Identity:
    title, *rest = lines
    if title not in (_TITLE, _JOURNAL_TITLE):
        raise BrokenSealError(f"the identity file's first line is not {_TITLE!r} or {_JOURNAL_TITLE!r}")
    fields = dict(line.split(" ", 1) for line in rest)
    try:
        return Identity(
            directory_id=bytes.fromhex(fields["directory_id"]),
            broker_id=int(fields["broker_id"]),
            cluster_id=fields["cluster_id"],
            cluster_epoch=int(fields.get("cluster_epoch", "0")),
            has_journal=title == _JOURNAL_TITLE,
            has_tier_notes=fields.get("tier_notes") == "1",
        )
    except KeyError as error:
        raise BrokenSealError(
            f"the field {error} is missing from the log directory's identity file"
        ) from error


def _write(disk: Disk, path: Path, identity: Identity) -> None:
    lines = [
        _JOURNAL_TITLE if identity.has_journal else _TITLE,
        f"directory_id {identity.directory_id.hex()}",
        f"broker_id {identity.broker_id}",
        f"cluster_id {identity.cluster_id}",
        f"cluster_epoch {identity.cluster_epoch}",
        f"tier_notes {identity.has_tier_notes:d}",
    ]
    disk.write_file(path / IDENTITY_NAME, seal(lines))


def _refusal_or(error: OSError, path: Path) -> OSError | DirectoryRefusedError:
    """Return a DirectoryRefusedError for a permission error or a full disk, and otherwise `error` itself."""
    if error.errno in _NO_ACCESS:
        return DirectoryRefusedError(
            f"The log directory {path} cannot be written: {error.strerror}. Give the broker's user write "
            "access, or choose another directory."
        )
    if error.errno in OUT_OF_SPACE:
        return DirectoryRefusedError(
            f"The log directory {path} is too full to initialize. Free some space, or use another one."
        )
    return error
