"""The kinds of finding that backups and restores report. docs/reference/backups.md lists their codes."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from streamkeep_common.findings import Kind, Severity

_NOTICE, _WARNING = Severity.NOTICE, Severity.WARNING

NOTED_AT_CREATION: Final = Kind("backup-lacks", _WARNING, "{what}")
PARTIAL: Final = Kind("backup-partial", _WARNING, "backup {item} is partial: it lacks {lacking}")
MAY_BE_PARTIAL: Final = Kind(
    "backup-may-be-partial",
    _WARNING,
    "backup {item} does not record whether it is whole, and lacks {lacking}, which the one before it has",
)
PASSED_OVER: Final = Kind(
    "backup-passed-over",
    _WARNING,
    "the newer backups {items} are partial, so this takes an older one; choose one of them with --name",
)
EMPTY: Final = Kind(
    "backup-empty",
    _WARNING,
    "backup {item} is empty: its topics never had a record; if a replacement made it before its restore, "
    "take the lost cluster's backup, which `streamctl backup list` shows for the whole bucket",
)
EMPTY_PASSED_OVER: Final = Kind(
    "empty-passed-over",
    _NOTICE,
    "the newer backups in {items} are passed over, because that cluster never had a record",
)
EMPTY_NOT_COPIED: Final = Kind(
    "empty-not-copied",
    _WARNING,
    "backup {item} is not copied, because its cluster never had a record, and the destination has the "
    "records of another; restore that one if it is lost, or copy this backup with --name",
)
HISTORY_DIVIDED: Final = Kind(
    "history-divided",
    _WARNING,
    "the cluster cannot record that it continues the backup's ({why}), so where both have backups, `copy`, "
    "`verify`, `restore` and `prune` need one cluster's folder in the URL",
)
EXPIRED: Final = Kind(
    "backup-expired", _WARNING, "the backup has expired, so its cluster may delete its objects at any time"
)
COPY_READABLE: Final = Kind(
    "copy-readable",
    _WARNING,
    "users of this machine who cannot read the original may read the records, ACLs and any "
    "password verifiers in {item}; "
    "`chmod go=` on that folder keeps them out",
)
COPY_DAMAGED: Final = Kind("copy-damaged", _WARNING, "the copy {item} stays, but is damaged: {why}")
COPY_RUNNING: Final = Kind("copy-running", _NOTICE, "{items} stay, because they are being copied again")
LAST_COPY: Final = Kind(
    "last-copy", _WARNING, "only the copies that are removed have {topics}, or earlier topics of those names"
)
PREDECESSOR_KEPT: Final = Kind(
    "predecessor-kept",
    _NOTICE,
    "{items} stay, because they are the last copies of a cluster from which another was restored; if it is "
    "lost and you no longer need them, remove them with --name",
)
MIRRORED_KEPT: Final = Kind(
    "mirrored-kept",
    _NOTICE,
    "{item} stays, because it is the last copy of topics that later backups may have left out as mirrors; to "
    "remove it, add --name {item}",
)
OBJECTS_SPARED: Final = Kind(
    "objects-spared",
    _NOTICE,
    "{total} objects stay, because an unfinished copy may need them; a prune after seven days deletes those "
    "that no copy has by then",
)
NAME_REUSED: Final = Kind(
    "name-reused",
    _WARNING,
    "several topics had the name {topic}, and this restores the one with the id {item} ({what})",
)
NAMESAKE: Final = Kind(
    "namesake",
    _WARNING,
    "another topic named {topic} is not restored ({what}); choose it with --topic {topic} --topic-id {item}",
)
EARLIER_BACKUP: Final = Kind(
    "earlier-backup",
    _WARNING,
    "the newer backups lack {topics}, so this takes {item}",
)
FROM_MANIFESTS: Final = Kind(
    "from-manifests",
    _WARNING,
    "this restores {topics} from manifests, without a backup: records that were not uploaded are missing, "
    "deleted or erased records may come back, transactions across partitions may be incomplete, and groups "
    "and queues get no offsets",
)
SETTINGS_LOST: Final = Kind(
    "settings-lost",
    _WARNING,
    "manifests have no settings, so the retention of {topics} is held; correct the settings, and then run "
    "`streamctl backup apply-retention`",
)
PARTITIONS_UNKNOWN: Final = Kind(
    "partitions-unknown",
    _WARNING,
    "the partition count of {topic} becomes {total}; if it had more partitions that uploaded nothing, add "
    "them before producers start, or keys move to other partitions",
)
NOT_UPLOADED: Final = Kind("not-uploaded", _WARNING, "{partitions} have no manifest, and stay empty")
OBJECTS_UNLISTED: Final = Kind(
    "objects-unlisted",
    _WARNING,
    "the last objects of {partitions} are left out, because their upload did not finish or their manifest is "
    "lost",
)
COMMIT_NOT_UPLOADED: Final = Kind(
    "commit-not-uploaded",
    _WARNING,
    "committed transactions whose end was not uploaded are aborted, so only read_uncommitted consumers get "
    "their records: {ranges}",
)
OBJECT_SKIPPED: Final = Kind("object-skipped", _WARNING, "{why}")
LATER_UPLOADS: Final = Kind(
    "later-uploads",
    _NOTICE,
    "{topics} also get the records that were uploaded after the backup, which groups and queues process "
    "again; --name takes only the backup",
)
LATEST: Final = Kind("latest-records", _WARNING, "of the records that were uploaded after the backup, {why}")
GROWN: Final = Kind(
    "partitions-added",
    _WARNING,
    "partitions were added to {topic} after the backup, so it gets {total}, up to the last one with uploads; "
    "groups have no offsets in the added ones",
)
NO_BUCKET: Final = Kind(
    "no-bucket", _WARNING, "this cluster has no bucket, so {topics} get tier=off and must fit on its disks"
)
RENAMED: Final = Kind(
    "topic-renamed",
    _WARNING,
    "under a new name, the topic gets no group offsets and no queues, and counts as another topic",
)
READERS_APART: Final = Kind(
    "readers-apart",
    _WARNING,
    "the retain_for of {topics} names {groups}, which get no offsets there: nothing is deleted by age until "
    "they have read it, or are removed from that setting",
)
REPLACED: Final = Kind(
    "empty-topic-replaced", _NOTICE, "the restore replaces {topics}, which never had a record"
)
RETENTION_HELD: Final = Kind(
    "retention-held",
    _WARNING,
    "{topics} get a hold on deletion, so that no restored record is deleted; to apply their retention "
    "again, run `{command}`",
)
SETTINGS_UNCHECKED: Final = Kind(
    "settings-unchecked",
    _WARNING,
    "{topics} were backed up during the hold of a recovery or a rebuild, which they keep; correct "
    "their settings, and then run `streamctl backup apply-retention`",
)
TOO_OLD: Final = Kind(
    "deletes-by-age", _WARNING, "retention_ms deletes up to {count} records of {topic}: {ranges}"
)
TOO_LARGE: Final = Kind(
    "deletes-by-size",
    _WARNING,
    "retention_bytes deletes up to {excess} bytes of the oldest records of {topic}",
)
COMPACTION_RESUMES: Final = Kind(
    "compaction-resumes", _WARNING, "compaction deletes all but the latest record of each key in {topics}"
)
STAYS_UNLIMITED: Final = Kind(
    "stays-unlimited",
    _WARNING,
    "{topics} have had no limit since their settings were lost, so they go on keeping every record, without "
    "a notice; set their retention or their cleanup policy",
)
DELETION_UNKNOWN: Final = Kind("deletion-unknown", _WARNING, "it is unknown what {topics} will delete: {why}")
SETTING_LEFT: Final = Kind(
    "setting-not-restored", _NOTICE, "{topics} get this cluster's default for {item}, instead of {value}"
)
NOT_COMPACTED: Final = Kind(
    "not-compacted",
    _NOTICE,
    "until {topics} are compacted again, readers may see values that had been replaced or erased",
)
ACL_ADDED: Final = Kind("acl-added", _NOTICE, "adds the ACL {item}")
EXPORT_ACLS_LEFT: Final = Kind(
    "acl-not-restored",
    _WARNING,
    "the ACLs for export-users are not restored ({why}), so later backups lack the users' passwords until "
    "you add them again",
)
DEFAULT_SET: Final = Kind("default-set", _NOTICE, "sets the cluster's default {item}={value}")
DEFAULT_LEFT: Final = Kind(
    "default-not-restored",
    _WARNING,
    "new topics do not get the backup's default {item}={value}, because a restore sets only the defaults "
    "that an empty cluster lacks; to set it, run `streamctl cluster defaults --set {item}={value}`",
)
DEFAULT_NOT_SELECTED: Final = replace(
    DEFAULT_LEFT,
    severity=_NOTICE,
    template="the backup's default {item}={value} is not restored with single topics; "
    "`streamctl cluster defaults` sets it",
)
LOCAL_DEFAULT_LEFT: Final = replace(
    DEFAULT_NOT_SELECTED,
    template="the backup's default {item}={value} is not restored, because it depends on a cluster's brokers "
    "and bucket; `streamctl cluster defaults` sets it",
)
DEFAULTS_REFUSED: Final = Kind("defaults-refused", _WARNING, "no default of the backup can be set: {why}")
DEFAULTS_UNKNOWN: Final = Kind(
    "defaults-unknown",
    _WARNING,
    "the backup lacks its cluster's defaults, because an earlier release made it; restored topics keep their "
    "settings, but for new ones, set the defaults again with `streamctl cluster defaults`",
)
USER_ADDED: Final = Kind("user-added", _NOTICE, "creates the users {items}, with their old passwords")
USER_KEPT: Final = Kind(
    "user-kept", _NOTICE, "the users {items} exist already, and keep the passwords that they have here"
)
NO_VERIFIER: Final = Kind(
    "user-not-restored",
    _NOTICE,
    "the backup lacks the passwords of {items}; `streamctl backup create --users` includes all but those of "
    "super users",
)
USERS_REFUSED: Final = Kind("users-refused", _WARNING, "the backup's users cannot be created: {why}")
QUEUE_INEXACT: Final = Kind(
    "queue-inexact",
    _WARNING,
    "the queues {groups} do not get their whole state, so finished jobs may run again",
)
QUEUE_PARTIAL: Final = replace(
    QUEUE_INEXACT,
    template="queue {group} does not get its whole state, so up to {jobs} finished jobs may run again",
)
CONFIGS_KEPT: Final = Kind(
    "group-configs-kept",
    _WARNING,
    "the share groups {groups} keep the configs that they have in this cluster, which are not the backup's",
)
APPLICATION_WHOLE: Final = Kind(
    "application-whole", _NOTICE, "the Streams application {group} resumes from the backup, with its state"
)
CONNECTOR_REWOUND: Final = Kind(
    "connector-rewound",
    _WARNING,
    "the connectors {items} resume at the backup; what they have written to other systems since stays there",
)
POSTGRES_SOURCE: Final = Kind(
    "postgres-source-rewound",
    _WARNING,
    "the PostgreSQL sources {items} stop if they had read further than the backup, and name the command that "
    "copies their tables again",
)
SOURCE_AHEAD: Final = Kind(
    "source-not-rewound",
    _WARNING,
    "the source connectors {items} keep their offsets, so they do not write again what a restored topic got "
    "from them after the backup",
)
