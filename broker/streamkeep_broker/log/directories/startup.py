"""The startup steps for log directories: locking them, listing them and recovering their logs."""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol

from streamkeep_broker.log.directories.clock_note import CLOCK_NOTE_NAME, read_clock_note
from streamkeep_broker.log.directories.directory import LogDirectory
from streamkeep_broker.log.directories.flush_note import FLUSH_NOTE_NAME
from streamkeep_broker.log.directories.identity import (
    CLEAN_NAME,
    IDENTITY_NAME,
    LOCK_NAME,
    Claim,
    DirectoryRefusedError,
    claim,
)
from streamkeep_broker.log.directories.partition_name import (
    DAMAGED_SUFFIX,
    DELETED_SUFFIX,
    MISPLACED_SUFFIX,
    ORPHANED_SUFFIX,
    PartitionName,
    parse_directory_name,
)
from streamkeep_broker.log.directories.position_file import POSITION_NAME, read_position
from streamkeep_broker.log.directories.quorum_note import QUORUM_NOTE_NAME, QuorumNote, read_quorum_note
from streamkeep_broker.log.journal.format import BROKEN_SUFFIX, JOURNAL_NAME, RETIRED_JOURNAL_NAME
from streamkeep_broker.log.recovery.checkpoints import BEGINNING, FILE_NAME, Checkpoint, read_checkpoints
from streamkeep_broker.log.recovery.recovery import RecoveredLog
from streamkeep_broker.log.retention_clock import ClockNote
from streamkeep_broker.log.sealed_text import BrokenSealError
from streamkeep_broker.log.segment.file_cache import OUT_OF_DESCRIPTORS
from streamkeep_broker.log.segment.files import OUT_OF_SPACE
from streamkeep_common.errors import StorageFailedError
from streamkeep_common.limits import SHARD_DIRECTORIES
from streamkeep_common.seams import Disk, FileSystem, Workers
from streamkeep_proto.v1.metadata_pb2 import MetadataPosition

RECOVERY_WORKERS_PER_DIRECTORY = 2
"""The number of threads that recover one directory's logs.

Several help, because scanning is mostly checksums in C and disk waits.
"""

_OTHER_NAMES = frozenset(
    {
        IDENTITY_NAME,
        LOCK_NAME,
        CLEAN_NAME,
        FILE_NAME,
        POSITION_NAME,
        CLOCK_NOTE_NAME,
        FLUSH_NOTE_NAME,
        QUORUM_NOTE_NAME,
        JOURNAL_NAME,
        RETIRED_JOURNAL_NAME,
        "lost+found",
    }
)

_logger = logging.getLogger(__name__)


class ClaimedDirectory(NamedTuple):
    """A log directory that this broker has locked, and its file system."""

    directory: LogDirectory
    claim: Claim
    file_system: FileSystem


class Recover(Protocol):
    """A blocking function that recovers a log, given its partition directory and what is known of it."""

    def __call__(self, path: Path, checkpoint: Checkpoint, *, journaled_end: int) -> RecoveredLog: ...


async def claim_directories(
    directories: Sequence[LogDirectory], *, disk: Disk, workers: Workers, broker_id: int, rng: random.Random
) -> list[ClaimedDirectory]:
    """Lock the log directories for this broker, and check that they belong to it.

    A directory whose disk fails goes offline, and the broker continues without it. Raises
    DirectoryRefusedError if a directory must not be used, and StorageFailedError if none works. In both cases
    all locks are released.
    """
    worker = workers.start("claim")
    held: list[ClaimedDirectory] = []
    try:
        for directory in directories:
            take = partial(_claim, directory, disk=disk, broker_id=broker_id, rng=rng)
            try:
                held.append(await worker.run(take))
            except OSError as error:
                directory.failed("Claiming", error)
                _logger.error("%s", directory.reason)
        _check_together(directories, held)
    except BaseException:
        for one in held:
            one.claim.lock.release()
            one.file_system.close()
        raise
    finally:
        await worker.close()
    return held


def _claim(directory: LogDirectory, *, disk: Disk, broker_id: int, rng: random.Random) -> ClaimedDirectory:
    claimed = claim(disk, directory.path, broker_id=broker_id, rng=rng)
    try:
        return ClaimedDirectory(directory, claimed, disk.file_system(directory.path))
    except OSError:
        claimed.lock.release()
        raise


def _check_together(directories: Sequence[LogDirectory], held: Sequence[ClaimedDirectory]) -> None:
    if not held:
        raise StorageFailedError("; ".join(directory.reason for directory in directories))
    owners = {one.claim.identity.cluster_id: one.directory.path for one in held}
    owners.pop("", None)
    if len(owners) > 1:
        listed = " and ".join(f"{path} to cluster {cluster_id}" for cluster_id, path in owners.items())
        raise DirectoryRefusedError(
            f"The log directories belong to different clusters: {listed}. List only those of the cluster "
            "that this broker belongs to."
        )


class FoundLog(NamedTuple):
    """A log found on disk, with its checkpoint."""

    name: PartitionName
    checkpoint: Checkpoint
    journaled_end: int = 0
    """The offset up to which the log was durable according to the journal."""


class Found(NamedTuple):
    """The contents of a log directory. Logs are keyed by partition directory name."""

    logs: dict[str, FoundLog]
    deleted: list[str]
    checkpoints: dict[str, Checkpoint]
    position: MetadataPosition
    orphaned: list[str]
    quorum_note: QuorumNote | None
    clock_note: ClockNote | None


class Recovered(NamedTuple):
    """The results of recovering a directory's logs, keyed by partition directory name.

    `refused` has the error for each log that could not be opened because the operating system had no disk
    space or file descriptors left. Those logs lost no data.
    """

    logs: dict[str, RecoveredLog]
    refused: dict[str, OSError]


def list_logs(disk: Disk, path: Path) -> Found:
    """List a log directory and read its checkpoints. Blocking. Raises OSError."""
    notes = read_quorum_note(disk, path), read_clock_note(disk, path)
    found = Found({}, [], _checkpoints(disk, path), read_position(disk, path), [], *notes)
    for name in disk.list_directory(path):
        if name.endswith(DELETED_SUFFIX):
            found.deleted.append(name)
        elif name.endswith(ORPHANED_SUFFIX):
            found.orphaned.append(name)
            _logger.warning(
                "%s holds a log that the cluster no longer knows, and that may be the only copy of its "
                "records; copy what you need with `streamctl log restore`, then remove it",
                path / name,
            )
        elif name.endswith((DAMAGED_SUFFIX, MISPLACED_SUFFIX)):
            why = name.rpartition(".")[2]
            _logger.warning(
                "%s holds a log that the broker stopped using because it was %s; inspect it, then remove it",
                path / name,
                why,
            )
        elif name.endswith(BROKEN_SUFFIX):
            _logger.warning(
                "%s is a damaged journal that is no longer used; copy the records that no replica has with "
                "`streamctl log restore --journal`, then remove it",
                path / name,
            )
        elif (parsed := parse_directory_name(name)) is not None:
            found.logs[name] = FoundLog(parsed, found.checkpoints.get(name, BEGINNING))
        elif name not in _OTHER_NAMES and name not in SHARD_DIRECTORIES and not name.endswith(".tmp"):
            _logger.warning("ignoring %s: it is not a partition directory", path / name)
    return found


def _checkpoints(disk: Disk, path: Path) -> dict[str, Checkpoint]:
    try:
        return read_checkpoints(disk, path)
    except BrokenSealError as error:
        # A full scan recovers everything except log start offsets that had been advanced.
        _logger.error("%s is damaged (%s); recovering every log from its beginning", path / FILE_NAME, error)
        return {}


async def recover_logs(
    path: Path, logs: Mapping[str, FoundLog], *, recover: Recover, workers: Workers
) -> Recovered:
    """Recover these logs of the directory `path` on several threads. Raises OSError if the disk fails."""
    names = list(logs)
    threads = [workers.start(f"recover-{number}") for number in range(RECOVERY_WORKERS_PER_DIRECTORY)]

    given_up = False

    def recover_share(share: Sequence[str]) -> Recovered:
        done = Recovered({}, {})
        for name in share:
            if given_up:
                break
            _, checkpoint, journaled_end = logs[name]
            try:
                done.logs[name] = recover(path / name, checkpoint, journaled_end=journaled_end)
            except OSError as error:
                if error.errno not in (*OUT_OF_SPACE, *OUT_OF_DESCRIPTORS):
                    raise
                done.refused[name] = error
        return done

    try:
        shares = [
            worker.run(partial(recover_share, names[number :: len(threads)]))
            for number, worker in enumerate(threads)
        ]
        done = await asyncio.gather(*shares)
    finally:
        given_up = True
        for worker in threads:
            await worker.close()
    recovered = {name: log for share in done for name, log in share.logs.items()}
    refused = {name: error for share in done for name, error in share.refused.items()}
    return Recovered({name: recovered[name] for name in names if name in recovered}, refused)
