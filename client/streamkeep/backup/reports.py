"""What the backup functions return, raise and report while they run."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from streamkeep_common.errors import StreamkeepError
from streamkeep_common.findings import Finding

Progress = Callable[[int, int], None]
"""Called with the work done so far and its total: partitions while creating a backup, and otherwise bytes."""


def no_progress(_done: int, _total: int) -> None:
    """Discard a progress report."""


class BackupError(StreamkeepError):
    """Raised when a backup cannot be created, found, read or restored. The message says why."""

    advice = "`streamctl backup list` shows the backups, and `streamctl backup verify` checks one."


class NoBackupError(BackupError):
    """Raised if a bucket has no backup, or none of the given name or age."""


class UnreadableObjectError(BackupError):
    """Raised for an object that is missing or damaged, as opposed to a bucket that does not answer."""


@dataclass(frozen=True, slots=True)
class BackupInfo:
    """One backup. `problem` says why it cannot be restored, if a listing shows that.

    If its own object is damaged, only its name and time are known.
    """

    name: str
    time_ms: int
    """When its restore point was taken, in ms since 1970-01-01 UTC."""
    cluster_id: str = ""
    topics: list[str] = field(default_factory=list)
    groups: list[str] = field(default_factory=list)
    """The consumer groups, share groups and work queues."""
    size_bytes: int = 0
    warnings: list[str] = field(default_factory=list)
    problem: str = ""
    expires_ms: int | None = None
    """From when the brokers may delete its objects, by the delete delay. None for a copy."""
    is_partial: bool = False
    """Whether it lacks topics of its cluster, because they were not selected, ACLs hid them, or they have
    become mirrors since the last whole backup.
    """
    unerased_topics: list[str] = field(default_factory=list)
    """The topics with `max_compaction_lag_ms` of which it may hold values that compaction had removed."""
    is_empty: bool = False
    """Whether its topics never had a record, and its cluster had not been restored from another."""
    predecessor: str = ""
    """The folder of the cluster from which its own was restored, and whose backups it continues."""


@dataclass(frozen=True, slots=True)
class Verification:
    """The result of reading a whole backup. It can be restored if there are no `problems`."""

    backup: BackupInfo
    objects: int
    problems: list[str]
    details: list[Finding] = field(default_factory=list)
    """What to know about the choice of this backup."""


@dataclass(slots=True)
class RestoreReport:
    """What a restore has done or, in a dry run, would do."""

    backup: BackupInfo
    topics: list[str] = field(default_factory=list)
    """The topics that are restored, under their new names."""
    unchanged_topics: list[str] = field(default_factory=list)
    """The topics that an earlier run has restored from this backup."""
    groups: list[str] = field(default_factory=list)
    acls: int = 0
    quotas: int = 0
    users: list[str] = field(default_factory=list)
    """The users that must be created again, because the restore does not bring their passwords back."""
    missing: list[str] = field(default_factory=list)
    """The objects that this run has left out because of `skip_missing`, with their offsets."""
    warnings: list[str] = field(default_factory=list)
    details: list[Finding] = field(default_factory=list)
    """The warnings and notices as data."""
    is_from_manifests: bool = False
    """Whether no backup is used. `backup` then describes the topics' uploads, under an unlisted name."""
    defaults: dict[str, str] = field(default_factory=dict)
    """The cluster-wide topic defaults that it sets."""
    restored_users: list[str] = field(default_factory=list)
    """The users that it creates, with their old passwords."""
    predecessor: str = ""
    """The id of the backup's cluster, if this run records that the restored one continues its backups."""
    has_later_uploads: bool = False
    """Whether it adds records that were uploaded after the backup."""


@dataclass(frozen=True, slots=True)
class PruneReport:
    """What a prune has done or, in a dry run, would do. Copies are listed oldest first."""

    removed: list[BackupInfo] = field(default_factory=list)
    kept: list[BackupInfo] = field(default_factory=list)
    objects: int = 0
    """How many objects of records and manifests are deleted."""
    size_bytes: int = 0
    details: list[Finding] = field(default_factory=list)
