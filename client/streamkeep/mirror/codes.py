"""The kinds of finding that mirroring reports.

`make docs` copies each kind's docstring into docs/reference/mirror-findings.md, to which its links are
relative. The first paragraph is the meaning, and the second what the user can do. A kind that only words
another's message differently needs none.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import Final

from streamkeep.mirror import companions, durability
from streamkeep_common.findings import Finding, Kind, Severity

_LEAVE_OUT: Final = "Correct that, or leave it out by listing only the other topics with --topic."
LINK_ADVICE: Final = "Check the link with `streamctl mirror status`, and run the command again."
LINK_USER: Final = "the link's user"

KINDS: Final[dict[str, Kind]] = {each.code: each for each in (*companions.KINDS, *durability.KINDS)}


def _error(code: str, template: str, advice: str = LINK_ADVICE) -> Kind:
    return KINDS.setdefault(code, Kind(code, Severity.ERROR, template, advice))


def _warning(code: str, template: str, advice: str = "") -> Kind:
    return KINDS.setdefault(code, Kind(code, Severity.WARNING, template, advice))


def _notice(code: str, template: str) -> Kind:
    return KINDS.setdefault(code, Kind(code, Severity.NOTICE, template))


# --- Topics and settings ---

NO_TOPICS = _error("no-topics", "link {link} selects no topic")
"""The link file selects nothing.

Correct it.
"""

TOPIC_MISSING = _error(
    "topic-missing", "the link file names {topics}, which the source does not have or ACLs hide"
)
"""The file names a topic that the source lacks or hides. A switchover only warns.

Correct the file or the ACLs.
"""

TOPIC_NOT_COPIED = _error("topic-not-copied", "the link has not copied {topics} ({why})", _LEAVE_OUT)
"""The destination has no mirror of a selected topic, often because another topic has its name.

Delete that one in the destination, or exclude the topic. See its [state](link-file.md#status).
"""

MIRROR_UNSEEN = replace(
    TOPIC_NOT_COPIED, template="the mirrors of {topics} were deleted, or ACLs hide them from you"
)

MIRROR_TOO_NEW = replace(
    TOPIC_NOT_COPIED,
    template="the link began to copy {topics} only after this command had started",
    advice="Run the command again, so that it includes them.",
)

TOPIC_STOPPED = _error("topic-stopped", "the link had stopped copying {topics} ({why})", _LEAVE_OUT)
"""A mirror is no longer updated, or holds a topic that the source has deleted.

See its [state](link-file.md#status).
"""

TOPIC_PROMOTED = _notice("topic-promoted", "the destination has promoted {topics}")
"""The topic is writable in the destination. This fails a drill."""

PARTITIONS_DIFFER = _error(
    "partitions-differ", "topic {topic} has {theirs} partitions, but its mirror has {ours}"
)
"""The link has not copied a change in the number of partitions.

Read the link's errors.
"""

SETTING_DIFFERS = _error("setting-differs", "topic {topic} has {item}={theirs}, but its mirror has {ours}")
"""The link has not copied a change to a topic's settings.

Read the link's errors.
"""

SOURCE_REBUILT = _error(
    "source-rebuilt",
    "a rebuild of the source has lost the settings of {topics}, so the link copies neither their settings "
    "and deletions nor any ACLs or users",
    "In the source, create the users and ACLs again, and then set each topic's settings or unset its "
    "retention_bytes.",
)
"""`coordinator rebuild` has lost the source's settings and ACLs. The link still copies records and groups,
but the destination keeps its settings, its ACLs, its users and the records that the source deletes.
`setting-differs` and `acl-differs` list what was lost.

[Finish the rebuild](../../deploy/RUNBOOK.md#losing-all-coordinators): the users and ACLs first, and the
settings last. For a topic that needs none, unset `retention_bytes`.
"""

TIER_ENDS = _warning(
    "tier-ends",
    "the destination has no bucket, or tier=off, for the tiered {topics}: its disks must hold all their "
    "records, and backups there cannot include them",
)
"""A tiered topic is not tiered in the destination, whose disks must hold all of it and whose backups cannot
include it.

Give the destination a [bucket](../guides/tiered-storage.md).
"""

DEFAULTS_DIFFER = _warning(
    "defaults-differ",
    "the default for {item} is {theirs} in the source, but {ours} in the destination, whose new topics get "
    "that value; `streamctl cluster defaults` changes it",
)
"""A drill finds that the clusters' topic defaults differ.

Change them with `streamctl cluster defaults`.
"""

DEFAULTS_UNKNOWN = _notice("defaults-unknown", "ACLs kept the drill from comparing the clusters' defaults")
"""A drill may not read the clusters' topic defaults.

Compare them with `streamctl cluster defaults`.
"""

RETENTION_HELD = _warning(
    "retention-held",
    "{topics} keep their hold on deletion; to end it, run `streamctl backup apply-retention` in the "
    "destination",
)
"""A promoted topic has its source's hold on deletion.

Run `streamctl backup apply-retention` in the destination.
"""

HOLD_NOT_COPIED = _warning(
    "hold-not-copied",
    "the mirrors of {topics} lack their sources' hold on deletion; once promoted they obey their retention "
    "settings, so check those",
)
"""A mirror lacks its source's hold on deletion.

Let the link copy it, or check the retention before a promotion.
"""

SCHEMAS_NOT_COPIED = _error(
    "schemas-not-copied",
    "the link does not copy {topic} ({why}), so the ids in its records may name other schemas in the "
    "destination, or none",
    "Let the link copy it. If the link's records use no schemas, list it in `exclude_topics`.",
)
"""The topic `__schemas` is not copied, or no longer updated, so **records may be decoded with the wrong
schema**.

See [the registry](../operations/schema-registry.md#mirroring).
"""

SCHEMAS_UNUSED = _notice(
    "schemas-unused",
    "the link does not copy {topic}, because the destination has its own; the source had no schemas when it "
    "was last asked, and its first one will make this an error",
)
"""The destination has its own `__schemas`, but the source's is still empty.

As for `schemas-not-copied`, before the first schema is registered.
"""

# --- Users and ACLs ---

ACL_DIFFERS = _error("acl-differs", "the link has not copied the changes to these ACLs: {items}")
"""The link has not copied a change to the ACLs.

Read the link's errors.
"""

ACL_NOT_COPIED = _warning(
    "acl-not-copied", "only the source has these ACLs, which the link does not copy: {items}"
)
"""Only the source has these rules, which the link does not copy, such as those on transactional ids.

Add them in the destination.
"""

ACL_EXTRA = _warning(
    "acl-extra",
    "only the destination has these ACLs, which the source has revoked or never had; they are in force until "
    "you remove them: {items}",
)
"""Only the destination has these rules. With `acls = true`, this fails a drill.

Remove those that the source has revoked.
"""

USER_MISSING = _warning("user-missing", "the destination has no users for {items}")
"""These users have no password in the destination. Those whose ACLs are all for other topics are ignored.
This fails a drill.

Create them.
"""

USER_EXTRA = _warning(
    "user-extra",
    "only the destination has these users, whom the source has deleted or never had; they can log in there "
    "until you delete them: {items}",
)
"""Only the destination has these users, who can still log in there. The link's own login is ignored.

Delete those that the source has deleted.
"""

PASSWORDS_UNKNOWN = _notice(
    "passwords-unknown",
    "the passwords of {items} were set separately in each cluster, so they cannot be compared; try each "
    "login in the destination",
)
"""These passwords were set separately in each cluster, and their salted verifiers cannot be compared.

Try each login, or let the link [copy the users](link-file.md#users).
"""

USER_NOT_FOLLOWED = _warning(
    "user-not-followed",
    "the passwords of {items} were set separately in the destination, so they cannot be compared and the "
    "link leaves these users alone; to have one copied that is not a super user, delete it there",
)
"""With `users = true`, these passwords were set separately in each cluster, so the link leaves these users
alone.

Delete them in the destination to have them copied.
"""

USER_DIFFERS = _error("user-differs", "the link has not copied the changes to these users: {items}")
"""With `users = true`, the link has not copied a new user, a password or a deletion.

Read the link's errors.
"""

ACCESS_UNKNOWN = _warning(
    "access-unknown", "users and ACLs were not compared, because that needs `describe` on both clusters"
)
"""Users and ACLs may not be listed. With `acls = true` or `users = true`, this fails a drill.

Grant `describe` on both clusters.
"""

# --- Groups and queues ---

GROUP_DIFFERS = _error("group-differs", "group {group} does not have the source's offsets in {partitions}")
"""The link has not copied a group's offsets. A switchover and a failover set them themselves.

Read the link's errors.
"""

QUEUE_DIFFERS = _error(
    "queue-differs", "queue {group} is missing, or differs in its pause, its rate or its dead letters"
)
"""The link has not copied a change to a queue. A switchover and a failover set queues themselves.

Read the link's errors.
"""

GROUP_AHEAD = _warning(
    "group-ahead",
    "group {group} has read further in the mirrors than in the source, and would skip {ranges}; unless it "
    "has processed them, run `streamctl group reset {name} {reset}` in the destination",
    "Reset it, or add --keep-ahead (in Python, keep_ahead=True) if it has processed them there.",
)
"""A group has committed in the mirror, and keeps that offset. **It skips these records** unless it has
processed them there. `switchover --yes` and `Admin.switchover` refuse, except in a dry run or if the group
has members in the destination.

If it has not, run the message's `streamctl group reset` in the destination, which also works after a
failover. Otherwise add `--keep-ahead`, or pass `keep_ahead=True`.
"""

GROUP_WAS_AHEAD = replace(
    GROUP_AHEAD,
    template="the failover left group {group} beyond {ranges}; unless it had processed them or has been "
    "reset since, run `streamctl group reset {name} {reset}` in the destination",
)

GROUP_ACTIVE = _warning("group-active", "groups with members keep their offsets: {groups}")
"""A group has members in the destination, so it keeps its offsets there.

Stop its consumers there. Members that died with a cluster expire after its restart, within their session
timeout plus the coordinators' `session_timeout_ms`.
"""

GROUP_BLOCKED = _warning(
    "group-blocked",
    "group {group} has members in the destination cluster, so its offsets are not copied",
    "Stop its consumers there, and run the command again.",
)
"""A group has members in the destination, and its offsets there are behind the source's. This fails a drill,
and refuses a switchover.

As for `group-active`.
"""

GROUP_LEFTOVER = _warning(
    "group-leftover",
    "the groups or queues {groups} have offsets that only the destination has; if they were deleted in the "
    "source, delete them in the destination too, or they resume at those offsets",
)
"""Only the destination has these offsets.

Delete the group there, unless it has always read the mirror.
"""

GROUP_UNSELECTED = _warning(
    "group-unselected", "the link file leaves out the groups {groups}, so their offsets do not move"
)
"""The link file leaves out a group that reads its topics."""

GROUPS_HIDDEN = _error(
    "groups-hidden",
    "cannot copy the offsets of {number} of the source's groups, because {item} may not describe them: grant "
    "that, or leave them out of the link file's `groups`",
)
"""ACLs hide some groups in the source.

Grant `describe`, or leave them out. After a failover, reset them.
"""

GROUP_UNREAD = _error(
    "group-unread",
    "cannot read the offsets of group {group}: {why}",
    "Repair that in Kafka, or list the group in `exclude_groups`.",
)
"""A group's offsets cannot be read in the source.

As for `groups-hidden`.
"""

GROUP_IN_USE = _error(
    "group-in-use",
    "these groups still have members in the source cluster: {groups}",
    "Stop their consumers, so that their offsets are final, and run the switchover again.",
)
"""A switchover finds members in the source.

Stop them.
"""

GROUP_NOT_SET = _warning(
    "group-not-set",
    "the offsets of group {group} could not be set: {why}",
    "Correct that in the destination, or add the group to `exclude_groups`.",
)
"""The destination has refused a group's offsets. This refuses a switchover.

Correct that, or exclude the group.
"""


GROUP_CONFIGS_KEPT = _warning(
    "group-configs-kept",
    "the share groups {groups} have members in the destination, and keep other configs than the source's",
)
"""A [share group](link-file.md#share-groups) runs in the destination, with other configs.

Compare them with `group describe`.
"""


QUEUE_PARTIAL = _warning(
    "queue-partial",
    "queue {group} resumes at its lowest unfinished jobs in the destination, so up to {jobs} finished jobs "
    "may run again",
)
"""The copy of a queue's state is [partial](queues.md#waiting-jobs-in-mirrors-and-backups).

Expect jobs to run again.
"""

QUEUE_KEPT = _warning(
    "queue-kept",
    "the queues {groups} keep the state that they have in the destination, where workers have finished jobs; "
    "jobs that were finished only in the source run again, and a pause is not copied",
)
"""A queue keeps the state that it has in the destination, because its workers have run there.

Expect jobs to run again. Pause the queue again if it was paused.
"""

READERS_APART = _warning(
    "readers-apart",
    "the retain_for of {topics} names {groups}, whose offsets the link does not copy: the destination keeps "
    "tombstones for them, and all records after a failover",
    "Add these groups to the link file, or remove them from retain_for after the failover.",
)
"""The link does not copy a group in a topic's `retain_for`, so the destination keeps everything for it.

Copy that group, or remove the name after a failover.
"""

# --- Records ---

LINK_BEHIND = _error(
    "link-behind", "link {link} is not running, or did not catch up with {topics} within {seconds} s"
)
"""The link is stopped, or too slow.

See [If the link lags](../operations/disaster-recovery.md#if-the-link-lags).
"""

RECORDS_BEHIND = _warning("records-behind", "the link has not copied {ranges} yet")
"""These records have not been copied for more than two seconds. A failover loses them.

As for `link-behind`.
"""

RECORDS_MISSING = _error(
    "records-missing",
    "the mirrors lack older records that the source has, and that a reversed link would delete: {ranges}",
    "To keep them, delete the mirror topics, which the link then copies again. Otherwise remove them from "
    "the source with `streamctl records delete`.",
)
"""The source has older records than the destination, as after a restore or a crash that undid a deletion. A
reversed link would delete them. Expired records do not count.

To keep them, delete the mirror, and the link copies it again. Otherwise repeat the `records delete` in the
source.
"""

RECORDS_EXTRA = _error("records-extra", "the mirrors have records that the source has lost: {ranges}")
"""The source has lost records that were copied.

The mirror may be their only copy: [take the topic from
it](../../deploy/RUNBOOK.md#taking-topics-from-a-mirror). If the source is right and the link does not
truncate the mirror itself, delete the mirror.
"""

RECORDS_DIFFER = _error(
    "records-differ",
    "the records differ in {partitions}{how}",
    "If the source is right, delete those mirror topics, so that the link copies them again. If it has lost "
    "records, the mirrors may be their only copy: export them first, or fail over.",
)
"""The source has replaced records that were copied. A drill compares all records, and a switchover the last
ones.

As for `records-extra`.
"""

SOURCE_GROWING = _error(
    "source-growing", "the source has records of promoted topics that were never copied: {ranges}"
)
"""The source has records of a promoted topic that the destination lacks. A switchover only warns.

Move those producers, and [fail back](../operations/disaster-recovery.md#fail-back).
"""

DELETION_BEHIND = _notice("deletion-behind", "the mirrors still have {ranges}, which the source has deleted")
"""The destination still has records that the source has deleted.

None; a promotion deletes them.
"""

RECORDS_LEFT_OUT = _warning(
    "records-left-out",
    "the destination lacks the first {count} offsets of {topics}, which precede the link's `start`; a "
    "reversed link deletes them in the source too",
)
"""The link's `start` has left out records."""

RECORDS_SKIPPED = _warning(
    "records-skipped", "an operator has made the link skip {number} offsets of {topic}"
)
"""`mirror skip` has left out records."""

MIRROR_CUT = _warning(
    "mirror-cut", "the link had cut or emptied {partitions}, so records of any age may be missing there"
)
"""The link is copying these partitions again, so records of any age may be missing.

Wait for it. If the source is lost, restore them from a backup.
"""

RECORDS_DIVERGED = _warning(
    "records-diverged",
    "the link has truncated {topic} earlier, as it does when the source loses records; look for those in "
    "{item}",
)
"""A failover promotes a topic that the link has truncated earlier, as after an unclean election in the
source.

Look for the lost records in `TOPIC.diverged`.
"""

SOURCE_IS_MIRROR = _warning(
    "source-is-mirror",
    "the source of {topics} was itself a mirror, so it is unknown how many records are missing, and "
    "transactions may be incomplete",
)
"""The link copies a mirror, whose own lag it cannot know. This fails a drill.

Look at the status of the link into that cluster.
"""

# --- Kafka as the source ---

SETTING_UNMAPPED = _warning("setting-unmapped", "these configs of topic {topic} are not copied: {items}")
"""Some configs of a Kafka topic are not copied.

See [the limits of Kafka sources](link-file.md#kafka-as-the-source).
"""

SHARE_GROUPS = _warning(
    "kafka-share-groups",
    "the positions of Kafka's share groups are not copied, and nothing checks that they have stopped: "
    "{groups}",
)
"""The positions of Kafka's share groups are not copied.

See [the limits of Kafka sources](link-file.md#kafka-as-the-source).
"""

GROUPS_UNLISTED = _warning(
    "kafka-groups-unlisted",
    "groups that the link may not describe are neither copied nor checked, because Kafka lists them only to "
    "a principal with Describe on the cluster",
)
"""Kafka does not list the groups that the link may not describe.

See [the limits of Kafka sources](link-file.md#kafka-as-the-source).
"""

TOMBSTONES_UNKNOWN = _warning(
    "kafka-tombstones",
    "{topics} may still have keys that Kafka deleted, if the link ever lagged by more than "
    "delete.retention.ms",
)
"""A mirror may keep keys that Kafka has deleted.

See [the limits of Kafka sources](link-file.md#kafka-as-the-source).
"""

RETENTION_SOONER = _warning(
    "retention-sooner",
    "topic {topic} has records older than its retention.ms, which may be deleted here sooner than in Kafka",
)
"""Old records may be deleted here sooner than in Kafka.

See [the limits of Kafka sources](link-file.md#kafka-as-the-source).
"""

RETENTION_DELETES = _error(
    "retention-deletes",
    "{why}, so retention will delete records of {topic} unless you raise it",
    "Raise that limit in Kafka, from where the link copies it, and lower it here after the switchover if you "
    "wish.",
)
"""Retention would delete records that Kafka still has.

Raise that limit in Kafka, or in the destination right after a failover.
"""

# --- Switchovers, drills and the comparison itself ---

MOVE_UNFINISHED = _error("move-unfinished", "an unfinished move has left {topics} in the state {state}")
"""A switchover or a failover was interrupted.

[Run it again](../operations/disaster-recovery.md#if-a-command-stops).
"""

TRANSACTIONS_OPEN = _warning(
    "transactions-open",
    "the transactions that are open in {partitions} are aborted unless they end within {seconds} s",
)
"""Transactions are open in the source, and are aborted after 10 s.

Let them end, or send their records again.
"""

TRANSACTIONS_ABORTED = _warning("transactions-aborted", "the open transactions of {items} were aborted")
"""Open transactions were aborted.

Send their records again.
"""

DESTINATION_UNASKED = _warning(
    "destination-unasked",
    "the destination was not asked, and may have become writable; keep clients away from it, and if it "
    "returns like that, run a failback with --keep-source",
)
"""A switchover was cancelled halfway without asking the destination, which may have become writable.

See [If a command stops](../operations/disaster-recovery.md#if-a-command-stops).
"""

PROMOTION_GIVEN_UP = _warning("promotion-given-up", "the promotion of {topics} is given up")
"""A switchover was cancelled halfway, and the destination has given up its promotion.

See [If a command stops](../operations/disaster-recovery.md#if-a-command-stops).
"""

REHEARSAL_FAILED = _error("rehearsal-failed", "the rehearsal failed: {why}")
"""A drill could not move its scratch topic.

Read the reason.
"""

NOT_COMPARED = _notice("not-compared", "the link has stored no comparison of the two clusters")
"""The link has only just started.

Run a drill.
"""

FINDINGS_OMITTED = _warning("findings-omitted", "the link has stored only some findings of the kinds {items}")
"""The link stores at most 50 findings with one code.

A drill lists all.
"""

# --- Failover ---

POINT_MISSING = _error(
    "point-missing",
    "the link has stored no restore point for {topics}, so the copy is incomplete and may be inconsistent "
    "across partitions",
    "Nothing was changed. To use whatever has been copied, add --keep-all.",
)
"""The first copy had not finished, or the link has not caught up since a switchover or a failback.

Wait for the source, or accept an incomplete copy with `--keep-all`.
"""

COPY_UNFINISHED = _warning(
    "copy-unfinished",
    "the first copy of {topics} has not finished, so any transaction that also wrote there may be incomplete",
)
"""These topics are not among those that you fail over, and have no restore point yet. A transaction in the
other topics may lack its records in these.

Reconcile as for `point-short`.
"""

POINT_SHORT = _warning(
    "point-short",
    "the restore point does not cover {partitions}: everything that was copied is kept, but records may be "
    "missing there, and any transaction that wrote there may be incomplete",
)
"""These partitions are new in the link, or were being copied again.

They keep what they have, so **a transaction that wrote to them can be committed in some partitions and absent
in others**. Reconcile their applications' output, with the help of `TOPIC.diverged`.
"""

POINT_OLDER = _warning(
    "point-older", "the restore point of {topics} is older than the others', so transactions may be split"
)
"""These topics stopped being copied before the others.

As for `point-short`.
"""

RECORDS_CUT = _notice("records-cut", "these offsets are truncated: {ranges}")
"""These offsets are truncated.

Their committed records are in `TOPIC.diverged`.
"""

CUT_COMPACTED = _warning(
    "cut-compacted", "compaction had passed the truncation offset, so the cut has also removed {ranges}"
)
"""The truncation has emptied a compacted partition.

Restore it from a backup, or wait for the source.
"""

ACCESS_WIDENED = _warning(
    "access-widened",
    "{items} may read the records in {topic}, but could not in the original {original}; to prevent that, run "
    "`streamctl acl add PRINCIPAL --deny --operation read --topic {topic}`",
)
"""The named principals may read `TOPIC.diverged`, but not `TOPIC`.

Deny it to them. A dry run warns before anything is copied.
"""

ACCESS_UNCHECKED = _warning(
    "access-unchecked",
    "others may be able to read {topics} than could read the original records; checking that needs describe "
    "on the cluster",
)
"""You may not list the ACLs, so that was not checked.

Compare `streamctl acl list --topic` for both topics.
"""

ALREADY_CUT = _warning(
    "already-cut",
    "an interrupted failover has already truncated {topics} and set the groups' offsets; any records that it "
    "removed are in the .diverged topics",
)
"""An interrupted failover is being finished.

`point-short` and `group-ahead` are repeated, but the first run's other findings about groups are not: check
them with `streamctl group describe`.
"""

DELETION_FAILED = _warning(
    "deletion-failed",
    "{partition} still has records below offset {offset}, which the source had deleted; remove them with "
    "`streamctl records delete`",
)
"""A backup in the destination has delayed a deletion.

Repeat the `records delete` there.
"""

ACLS_BEHIND = _warning(
    "acls-behind",
    "the link had not copied the latest ACLs, so rules that the source had revoked may be in force",
)
"""The link had not copied the latest ACLs.

Check for rules that the source had revoked.
"""

CONNECTORS_RESUME = _warning(
    "connectors-resume",
    "connectors resume at the restore point. A PostgreSQL source that had read further stops, and names the "
    "command that copies its tables again",
)
"""The link has connectors' offsets.

See [what a failover leaves](link-file.md#what-a-failover-leaves).
"""

# --- Failback ---

RECOPY = _warning(
    "recopy",
    "until the reversed link has caught up, only {live} has some records of {partitions}: compaction or "
    "tiered storage requires copying them again",
)
"""These compacted partitions are truncated further back, or emptied. The records that cluster B also has are
not saved, so **they are lost if cluster B is lost before the reversed link has caught up**.

Start the reversed link at once. If that risk is too high, copy cluster A's data directories before the
failback.
"""

RECOPY_POSSIBLE = _warning(
    "recopy-possible",
    "the link from {live} may empty {partitions} and copy them again, because compaction can pass the cut or "
    "drop tombstones before they are copied; until it has caught up, only {live} has them",
)
"""Cluster A's compaction may still pass the offset of the truncation; the failback then reports `recopy` and
`records-compacted`. Or cluster B may drop tombstones of these partitions before they are copied; the reversed
link then copies the partitions from the start.

As for `recopy`.
"""

RECORDS_EXPIRED = _warning(
    "records-expired",
    "up to {count} records of {partitions} are lost and cannot be saved: {live} never got them, and "
    "retention or a deletion has removed them since",
)
"""Cluster A's retention, or a deletion, has removed records that cluster B never got.

Send them again, if they can be had from elsewhere.
"""

RECORDS_COMPACTED = _warning(
    "records-compacted",
    "compaction may have removed older values and tombstones from the records to be saved of {partitions}",
)
"""Cluster A's compaction may have removed records that cluster B never got.

Send them again, if they can be had from elsewhere.
"""

RECORDS_PURGED = _notice(
    "records-purged", "Streams has processed and deleted {ranges}, and derives them from its input again"
)
"""A Streams application has deleted records of its `.keyed` topics once processed.

None; it derives them from its input again.
"""

RECORDS_DROPPED = _warning(
    "records-dropped", "the reversed link deletes the records that precede the link's `start`: {ranges}"
)
"""The link's `start` left these records out, so the reversed link deletes them in cluster A.

Export them first, if you need them.
"""

TOPIC_STAYS = _warning("topic-stays", "{topics} never reached the destination, and will stay writable")
"""These topics never reached cluster B, and stay writable in cluster A.

Move their records yourself.
"""

TOPIC_CREATED = _warning("topic-created", "the source has no topic {topic}; the reversed link will create it")
"""Cluster A no longer has this topic.

None; the reversed link copies it whole.
"""

ACL_RETURNS = _warning(
    "acl-returns",
    "only {live} has these ACLs, and the link from there will copy them; remove those that were revoked: "
    "{items}",
)
"""Cluster A revoked these rules after the link had last copied them, or cluster B had them before the link.

Remove them in cluster B, or the reversed link grants them again.
"""

STATUS_OUTDATED = _warning(
    "status-outdated",
    "the live cluster may go on reporting the old link's problems, because its status could not be updated "
    "({why}); run the failback again with the role mirror-destination there",
)
"""You may not write the link's state in the live cluster, whose health may still report the old link.

Repeat the failback with the role `mirror-destination` there.
"""

ACL_STAYS = _warning(
    "acl-stays",
    "these ACLs were never copied from {demoted}, and stay there; grant them in the live cluster too, or "
    "remove them: {items}",
)
"""Cluster A granted these rules after the link had last copied them.

Grant them in cluster B too, or remove them in cluster A.
"""

OFFSETS_REUSED = _warning(
    "offsets-reused",
    "the source will use offsets that the destination has used in {partitions}; reset its sinks",
)
"""After `--keep-source`, the live cluster will use offsets that the other one has used already.

Reset the sinks that ran in the other cluster.
"""

FOLLOWED: Final = frozenset(
    {PARTITIONS_DIFFER, SETTING_DIFFERS, RECORDS_BEHIND, RECORDS_EXTRA, DELETION_BEHIND, ACL_DIFFERS}
    | {GROUP_DIFFERS, GROUP_AHEAD, QUEUE_DIFFERS, HOLD_NOT_COPIED, USER_DIFFERS}
)
"""The differences that also appear for a moment while a link follows a change of its source."""

WITHOUT_MIRROR: Final = frozenset({TOPIC_NOT_COPIED, MIRROR_UNSEEN, SCHEMAS_NOT_COPIED})
"""What a switchover or a failover reports even if it has no mirror left to promote."""

SETTLED_BY_A_MOVE: Final = frozenset(
    {MOVE_UNFINISHED, DELETION_BEHIND, GROUP_DIFFERS, GROUP_BLOCKED, GROUP_ACTIVE, QUEUE_DIFFERS}
)
"""The differences that a switchover or a failover removes itself, or reports if it cannot."""


def subject_of(finding: Finding) -> tuple[object, ...]:
    """Return what identifies a finding while its offsets and values change."""
    return finding.code, finding.topic, finding.partition, finding.group, finding.item


def rated(findings: Iterable[Finding], severity: Severity, kinds: Collection[Kind]) -> list[Finding]:
    """Return the findings, with another severity for those of `kinds`."""
    return [
        replace(each, kind=replace(each.kind, severity=severity)) if each.kind in kinds else each
        for each in findings
    ]
