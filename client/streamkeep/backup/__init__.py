"""Backups of tiered topics with their groups and queues; see docs/guides/backup.md."""

from streamkeep.backup.archive import Archive
from streamkeep.backup.creating import create_backup
from streamkeep.backup.pruning import prune_copies
from streamkeep.backup.reports import (
    BackupError,
    BackupInfo,
    Progress,
    PruneReport,
    RestoreReport,
    Verification,
)
from streamkeep.backup.restoring import restore_backup
from streamkeep.backup.retention import apply_retention, preview_retention
from streamkeep.backup.verifying import copy_backup, verify_backup
from streamkeep_common.seams.buckets.opening import open_bucket

__all__ = [
    "Archive",
    "BackupError",
    "BackupInfo",
    "Progress",
    "PruneReport",
    "RestoreReport",
    "Verification",
    "apply_retention",
    "copy_backup",
    "create_backup",
    "open_bucket",
    "preview_retention",
    "prune_copies",
    "restore_backup",
    "verify_backup",
]
