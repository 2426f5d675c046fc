"""The kinds of health's findings. This module performs no I/O.

A kind owns its sentence (`template`) and its next `step`, and checks pass only values. `cases` holds other
wordings of the same finding. `make docs` copies all these and the kind's docstring into
docs/reference/health.md, to which its links are relative. If the message has no step, the docstring's second
paragraph gives one.

A kind is a warning if it says that protection is gone or soon will be, or that this could not be checked.
That fails `cluster health` by default, unless the check was denied to the caller's role. Where one code
serves several categories, its constant maps each category to a kind.
"""

from __future__ import annotations

from functools import partial

from streamctl.reports.problems import RELAYED, Audience, HealthKind, Wording
from streamkeep_common.findings import Severity

_passing = partial(HealthKind, severity=Severity.ERROR, is_passing=True)
_lasting = partial(HealthKind, severity=Severity.ERROR)
_warning = partial(HealthKind, severity=Severity.WARNING)
_denied = partial(HealthKind, severity=Severity.WARNING, is_denied=True)
_notice = partial(HealthKind, severity=Severity.NOTICE)

# --- The cluster and its servers ---

NO_QUORUM = _passing(
    "no-quorum", category="quorum", audience=Audience.CLUSTER, template="no quorum: metadata cannot change"
)
"""No coordinator is active.

Start the coordinators that are down.
"""

NO_BROKERS = _passing(
    "no-brokers",
    category="cluster",
    audience=Audience.CLUSTER,
    template="has no brokers",
    step="start them; if they refuse to join, the coordinators may have lost their data and "
    "formed a new cluster",
)
"""No broker has registered."""

COORDINATOR_UNREACHABLE = _passing(
    "coordinator-unreachable",
    category="coordinator",
    audience=Audience.CLUSTER,
    template="unreachable",
    cases={"with-trouble": Wording(template="unreachable: {trouble}")},
)
"""A coordinator does not answer.

Start it, or repair its network.
"""

COORDINATOR_TROUBLE = _passing(
    "coordinator-trouble", category="coordinator", audience=Audience.CLUSTER, template="{state}: {trouble}"
)
"""A coordinator answers, but has a fault.

Read its log.
"""

BROKER_FENCED = _passing(
    "broker-fenced",
    category="broker",
    audience=Audience.EVERYONE,
    template="fenced: it has no session with the coordinators",
)
"""A broker has no session.

Start it, or read its log.
"""

BROKER_SET_ASIDE = _lasting(
    "broker-set-aside",
    category="broker",
    audience=Audience.CLUSTER,
    template="set aside: {reason}",
    step="it returns once its machine, {machine}, has been well for {hold}",
    cases={
        "manual": Wording(template="set aside by hand, until `streamctl broker take-back {item}`", step="")
    },
)
"""A broker is set aside."""

BROKER_OVERLOADED = _passing(
    "broker-overloaded",
    category="broker",
    audience=Audience.CLUSTER,
    template="overloaded: it is slowing producers down, and its event loop is {lag_ms} ms late",
)
"""A broker slows its producers down.

[Relieve it](../operations/sizing.md).
"""

BROKER_UNRESPONSIVE = _passing(
    "broker-unresponsive", category="broker", audience=Audience.CLUSTER, template="does not respond: {reason}"
)
"""A broker has a session, but did not answer you.

Check its advertised address from your machine.
"""

BROKER_ABSENT = _warning("broker-absent", category="broker", audience=Audience.CLUSTER, template=RELAYED)
"""A broker has been gone for long.

Start it, or remove it as the message says.
"""

TLS_FILES_UNUSABLE = {
    category: _warning(
        "tls-files-unusable",
        category=category,
        audience=Audience.CLUSTER,
        template="has unusable TLS files ({setting}): {reason}",
        step="replace them, without a restart",
    )
    for category in ("broker", "coordinator")
}
"""A server cannot use its TLS files."""

TLS_FILES_UNCHECKED = {
    category: _warning(
        "tls-files-unchecked",
        category=category,
        audience=Audience.CLUSTER,
        template="could not check its TLS files: {reason}",
    )
    for category in ("broker", "coordinator")
}
"""A server's settings could not be read.

Act on the reason, and check again.
"""

CERTIFICATE_EXPIRING = {
    category: _warning(
        "certificate-expiring",
        category=category,
        audience=Audience.CLUSTER,
        template="its certificate {expiry} ({settings}), and connections fail from then on",
        step="renew it and replace its files, without a restart; on prepared machines, run "
        "`streamctl cluster prepare FOLDER --renew` and then each machine's install.sh",
    )
    for category in ("broker", "coordinator")
}
"""The certificate of one of a server's listeners, or an intermediate, expires within 30 days or a quarter of
its lifetime, whichever is shorter, or has expired.
"""

CA_EXPIRING = {
    category: _warning(
        "ca-expiring",
        category=category,
        audience=Audience.CLUSTER,
        template="a CA that it trusts {expiry} ({settings}), and all certificates from that CA fail "
        "from then on",
        step="add a renewed or new CA to the CA files of all servers and clients, renew the "
        "certificates, and then remove the old CA",
    )
    for category in ("broker", "coordinator")
}
"""The same for a CA in a listener's CA file, unless the file also has its renewal."""


CONNECTIONS_NEAR_LIMIT = {
    category: _warning(
        "connections-near-limit", category=category, audience=Audience.CLUSTER, template=RELAYED
    )
    for category in ("broker", "coordinator")
}
"""A server is near a limit on connections or open files.

Stop the client that holds the most, or raise the limit.
"""

# --- Links and disks ---

LINK_DOUBTFUL = _warning("link-doubtful", category="link", audience=Audience.CLUSTER, template=RELAYED)
"""A link between servers is broken, and no broker is set aside for it.

[Repair the link](../operations/partial-failures.md).
"""

LINK_CHECKS_OFF = _warning(
    "link-checks-off",
    category="link",
    audience=Audience.CLUSTER,
    template="links and disks are not checked",
    step="`streamctl cluster set-aside on` resumes that",
)
"""Links and disks are not checked."""

LINKS_UNCHECKED = _warning(
    "links-unchecked",
    category="link",
    audience=Audience.CLUSTER,
    template="could not check the links and disks: {reason}",
)
"""That check failed.

Act on the reason, and check again.
"""

BROKER_CUT_OFF = _warning(
    "broker-cut-off",
    category="link",
    audience=Audience.CLUSTER,
    template="broker {item} is fenced, but running on {machine}: unless it is starting or "
    "stopping, it cannot reach the coordinators",
    cases={"refusing": Wording(template="broker {item} is fenced, but running on {machine}: {reason}")},
)
"""A fenced broker is running.

Repair its link to the coordinators. A restart does not help.
"""

DISK_DOUBTFUL = _notice("disk-doubtful", category="disk", audience=Audience.CLUSTER, template=RELAYED)
"""A disk is slow, and no broker is set aside for it.

Check the disk, unless it is meant to be slow.
"""

DISK_STALLED = _warning(
    "disk-stalled",
    category="disk",
    audience=Audience.CLUSTER,
    template="broker {item} is fenced, but running on {machine}, where flushes of {path} do not end",
)
"""A fenced broker's flushes do not end.

Repair or replace the disk.
"""

LOG_DIR_NOT_ONLINE = _passing(
    "log-dir-not-online",
    category="log-dir",
    audience=Audience.CLUSTER,
    template="{state}: {reason}",
    cases={
        "no-reason": Wording(template="{state}"),
        "offline": Wording(
            step="repair the disk, or replace it if every partition has a leader, and restart the broker"
        ),
    },
)
"""A log directory is full, stalled or offline.

Free space, or repair the disk.
"""

LOG_DIR_LOW = _warning(
    "log-dir-low",
    category="log-dir",
    audience=Audience.CLUSTER_AND_TOPICS,
    template="{state}; its largest topics are {largest}",
    without_topics="{state}",
)
"""A log directory is low on space.

Add space, or shorten the retention of those topics.
"""

LOGS_DAMAGED = _passing(
    "logs-damaged",
    category="log-dir",
    audience=Audience.CLUSTER_AND_TOPICS,
    template="{amount} cannot take records ({logs}): {reason}",
    without_topics="damaged in topics that you may not describe",
)
"""Logs cannot take records.

Start the other replicas, from which the broker copies them.
"""

LOGS_CORRUPT = _warning(
    "logs-corrupt",
    category="log-dir",
    audience=Audience.CLUSTER_AND_TOPICS,
    template="{amount} cannot be read in full ({logs})",
    step="the broker's log has the details",
    without_topics="{amount} cannot be read in full",
)
"""Logs cannot be read in full."""

RECORDS_UNREADABLE = _lasting(
    "records-unreadable",
    category="log-dir",
    audience=Audience.CLUSTER_AND_TOPICS,
    template="records of {logs} are corrupt, and no in-sync replica has them",
    step="restore them from a mirror, a backup or a copy of the file, or else delete them; "
    "`streamctl log verify` finds their offsets, of which only those that all replicas lack are lost",
    cases={
        "copies-left": Wording(
            step="another replica or the bucket may have them, so keep all files and start any stopped "
            "broker; if this lasts, the leader's log says why it cannot copy them, and "
            "`streamctl log dump --records` reads them from a replica's files"
        )
    },
    without_topics="records are corrupt in topics that you may not describe, and no in-sync replica has them",
)
"""Records are corrupt, and neither an in-sync replica nor the bucket can serve them."""

LOGS_ORPHANED = _lasting(
    "logs-orphaned",
    category="log-dir",
    audience=Audience.CLUSTER,
    template="{amount} may hold records that the cluster has lost in a recovery ({logs})",
    step="copy them with `streamctl log restore`, then remove *.orphaned",
)
"""Logs were set apart after a recovery."""

COMPACTION_BEHIND = _notice(
    "compaction-behind",
    category="log-dir",
    audience=Audience.CLUSTER_AND_TOPICS,
    template="compaction is {size} behind in {logs}",
)
"""Compaction has a backlog.

See [compaction](../guides/compaction.md).
"""

# --- Partitions and their placement ---

NO_LEADER = _passing(
    "no-leader",
    category="partition",
    audience=Audience.TOPICS,
    template="no leader{awaited}{moves}",
    cases={
        "logs-lost": Wording(
            step="no awaited broker is down, so if this lasts, their logs are lost or damaged: prefer "
            "a failover to a mirror, or a backup, to an unclean election"
        )
    },
)
"""A partition can be neither read nor written.

Start the brokers that it waits for.
"""

UNDER_MIN_ISR = _passing(
    "under-min-isr", category="partition", audience=Audience.TOPICS, template="under min ISR{moves}"
)
"""A partition refuses writes.

Repair the broker that health also reports.
"""

UNDER_REPLICATED = _passing(
    "under-replicated",
    category="partition",
    audience=Audience.TOPICS,
    template="under-replicated{moves}",
    cases={
        "set-aside": Wording(
            template="under-replicated{moves}; set aside: {brokers}, which has not caught up"
        )
    },
)
"""A replica is out of sync.

Repair the broker that health also reports.
"""

REPLICAS_SET_ASIDE = _lasting(
    "replicas-set-aside",
    category="partition",
    audience=Audience.TOPICS,
    template="under-replicated{moves}; set aside: {brokers}",
)
"""Only replicas that are set aside are out of sync.

Repair the broker that health also reports.
"""

HIDDEN_NO_LEADER = _passing(
    "hidden-no-leader",
    category="cluster",
    audience=Audience.CLUSTER,
    template="no leader in {amount} of topics that you may not describe",
)
"""Partitions that you may not describe have no leader.

Repair the broker that health also reports.
"""

PARTITIONS_UNCHECKED = _denied(
    "partitions-unchecked",
    category="cluster",
    audience=Audience.CLUSTER,
    template="could not check {amount} without `describe` on their topics",
)
"""You may not describe some topics.

Check as a user who may describe all topics.
"""

FEW_REPLICAS = _warning(
    "few-replicas",
    category="replication",
    audience=Audience.CLUSTER_AND_TOPICS,
    template="a new topic gets {wanted} replicas, but {factors}",
    step="unless that is intended, run `streamctl topic alter {first} --replication-factor {wanted}`{others}",
)
"""Topics have fewer replicas than a new one gets."""

RACK_VIOLATION = _lasting(
    "rack-violation",
    category="rack",
    audience=Audience.TOPICS,
    template="rack violation in {amount}: partition {number} has {replicas} replicas in rack {rack}",
    step="run `streamctl cluster rebalance`",
)
"""A partition's replicas share a rack."""

SHARED_MACHINE = _warning(
    "shared-machine",
    category="machine",
    audience=Audience.CLUSTER_AND_TOPICS,
    template="replicas share a machine in {amount}, and would fail together: brokers {one} and "
    "{other} both hold partition {number} of {example}",
    step="use at least as many machines as replicas",
)
"""A partition's replicas share a machine."""

SHARED_KERNEL = _warning(
    "shared-kernel",
    category="host",
    audience=Audience.CLUSTER_AND_TOPICS,
    template="{brokers} run on one host (they share a kernel), and would fail together with "
    "several replicas of {amount}, such as {example}",
    step="move them apart, or make each host a rack (in the Helm chart, brokers.racks.enabled "
    "with brokers.racks.label=kubernetes.io/hostname) and run `streamctl cluster "
    "rebalance`",
    cases={
        "own-rack": Wording(step="run `streamctl cluster rebalance`"),
        "few-hosts": Wording(step="run the brokers on at least as many hosts as there are replicas"),
    },
    without_topics="{brokers} run on one host (they share a kernel), and would fail together with several "
    "replicas of {amount}; {step}",
)
"""A partition has several replicas on brokers that run on one kernel, such as pods on one node or containers
on one host. Brokers that reach each other on loopback are exempt, and so are those that are not on Linux.
"""

UNEVEN_BROKERS = _notice(
    "uneven-brokers",
    category="balance",
    audience=Audience.CLUSTER,
    template="uneven: broker {busiest} holds {most}, and broker {idlest} holds {fewest}",
    step="run `streamctl cluster rebalance`",
    cases={
        "leaders": Wording(
            template="uneven: broker {busiest} leads {most}, and broker {idlest} leads {fewest}"
        )
    },
)
"""Replicas or leaders are spread unevenly."""

# --- Tiered storage and restores ---

TIER_UNCHECKED = _passing(
    "tier-unchecked", category="tier", audience=Audience.CLUSTER, template="cannot be checked: {reason}"
)
"""The status of tiered storage could not be read.

Act on the reason, and check again.
"""

BUCKET_UNUSABLE = _passing("bucket-unusable", category="tier", audience=Audience.CLUSTER, template=RELAYED)
"""A broker cannot use the bucket.

Repair that broker's access to the bucket.
"""

BUCKET_HELD = _lasting("bucket-held", category="tier", audience=Audience.CLUSTER, template=RELAYED)
"""The bucket is held, so nothing is uploaded.

Follow the message.
"""

SWEEP_FAILING = _lasting(
    "sweep-failing",
    category="tier",
    audience=Audience.CLUSTER,
    template="a deleted topic stays in the bucket: {reason}",
)
"""A deleted topic stays in the bucket.

Let the brokers delete from the bucket.
"""

TIER_DELAYED = _passing(
    "tier-delayed", category="tier", audience=Audience.TOPICS, template="{state}: {detail}"
)
"""A topic's uploads fail, or their state is unknown.

See `streamctl tier status`.
"""

TIER_STOPPED = _lasting(
    "tier-stopped", category="tier", audience=Audience.TOPICS, template="{state}: {detail}"
)
"""A topic's objects cannot be read or deleted, or it has no bucket.

See `streamctl tier status` and `streamctl tier verify`.
"""

TOPIC_CLOSED = _notice(
    "topic-closed",
    category="tier",
    audience=Audience.TOPICS,
    template="takes no more records, and will be deleted once they are in the bucket",
    step="to give up what the bucket lacks, run `streamctl topic alter {item} --set tier=off`",
)
"""A topic's [deletion](tiered-storage.md#deleting-a-topic) waits for its last uploads."""

RESTORE_UNFINISHED = _warning(
    "restore-unfinished",
    category="restore",
    audience=Audience.CLUSTER_AND_TOPICS,
    template="has not finished, and its topics can be neither read nor written ({names})",
    step="if it was interrupted, run `streamctl backup restore` again",
)
"""A restore is running or was interrupted."""

DELETION_HELD = _notice(
    "deletion-held",
    category="restore",
    audience=Audience.CLUSTER_AND_TOPICS,
    template="is suspended since a forced recovery, so these topics keep every record ({names})",
    step="their settings and the defaults may be outdated; check them, then run `streamctl "
    "backup apply-retention`",
    cases={
        "restore": Wording(
            template="is suspended since a restore, so these topics keep every record ({names})",
            step="run `streamctl backup apply-retention`",
        ),
        "rebuild": Wording(
            template="is suspended since a rebuild, so these topics keep every record ({names})",
            step="it lost all settings, defaults, users, ACLs and quotas; set them again, then run "
            "`streamctl backup apply-retention`",
        ),
        "mirrors": Wording(
            step="they are mirrors, so run `streamctl backup apply-retention` in their source, and "
            "then see `streamctl mirror status`"
        ),
    },
)
"""Topics have a [hold on deletion](deletion-hold.md)."""

# --- Backups ---

BACKUP_FAILING = _warning(
    "backup-failing",
    category="backup",
    audience=Audience.CLUSTER,
    template="the latest attempt failed {age} ago, and {last}; the log of `streamctl backup create` has the "
    "reason{opt_out}",
)
"""The latest `backup create` failed. One that names its topics with `--topic`, is interrupted or cannot reach
the cluster is not recorded.

Make a backup with `streamctl backup create`, and read its log.
"""

BACKUP_OVERDUE = _warning(
    "backup-overdue",
    category="backup",
    audience=Audience.CLUSTER,
    template="{last}, but {expectation}{opt_out}",
)
"""No backup has been made for the interval plus two hours, or for three intervals if that is shorter.

Make a backup with `streamctl backup create`, and read its log.
"""

BACKUP_INCOMPLETE = _warning(
    "backup-incomplete",
    category="backup",
    audience=Audience.CLUSTER_AND_TOPICS,
    template="backups lack these topics, although nobody has set tier=off ({names}): run `streamctl cluster "
    "defaults --set tier=on`, or set `tier` for each",
    without_topics="backups lack topics that you may not describe, although nobody has set tier=off",
)
"""Topics are not uploaded by accident, because an earlier release created them or a rebuild lost their
settings.

Upload them all with `streamctl cluster defaults --set tier=on`, or give each `tier=on` or `tier=off`.
"""

# --- Groups and retention ---

GROUPS_UNCHECKED = _passing(
    "groups-unchecked",
    category="group",
    audience=Audience.CLUSTER,
    template="cannot determine the lag: {reason}",
)
"""The lag could not be read.

Act on the reason, and check again.
"""

GROUP_FALLING_BEHIND = _passing(
    "group-falling-behind",
    category="group",
    template="{amount} behind, growing by {rate} per second{obstacle}",
)
"""A group that has members and has committed is over a minute behind, and its lag grows. A sink also gets the
time for which it collects records, such as `flush_seconds`.

See `streamctl group explain`.
"""

GROUP_STUCK = _notice("group-stuck", category="group", template="{amount} behind{obstacle}")
"""A group is over a minute behind, and does not commit.

See `streamctl group explain`.
"""

READER_OVERTAKEN = _warning(
    "reader-overtaken",
    category="retention",
    template="has lost up to {amount} of topic {source}, deleted before it read them{cause}",
    cases={
        "jobs": Wording(
            template="has lost {amount} of topic {source}, deleted before it finished them{cause}"
        ),
        "tombstones": Wording(
            template="may have missed deletions of topic {source}, whose tombstones were removed before it"
            " read them{cause}"
        ),
        "unused": Wording(step="start it, or if it is no longer used, run `{command}`"),
        "filling-disk": Wording(
            template="of topic {source} may have lost unread records {age} ago, because a disk was filling",
            step="make room on it",
        ),
    },
)
"""Records or tombstones were deleted before a reader had finished them. It ends when the reader goes on or is
deleted, and for a loss to a filling disk after three days.

Write the lost records again, if you need them.
"""

READER_NEAR_LOSS = _warning(
    "reader-near-loss",
    category="retention",
    template="has {amount} in topic {source}, and {losses}",
    step="to keep them, run `{command}`",
    cases={
        "size": Wording(
            template="has {amount} in topic {source}, about {size} in one partition, and retention_bytes "
            "deletes beyond {limit} without waiting for any reader"
        ),
        "mirror": Wording(step="the topic is a mirror, so raise its {setting} in the source cluster"),
        "failover": Wording(
            template="loses up to {amount} of topic {source} if broker {broker} takes over, whose filling "
            "disk has given them up",
            step="let it catch up before you restart a broker",
        ),
    },
)
"""[Retention](retention.md) will soon delete what a reader needs."""

READER_KEEPS_RECORDS = _notice(
    "reader-keeps-records",
    category="retention",
    template="keeps {amount} of topic {source}{limit} beyond retention, until it finishes them",
    step="to give them up, run `{command}`",
    cases={
        "mirror": Wording(
            template="keeps {amount} of topic {source}{limit} beyond retention, until it finishes them in "
            "the source cluster",
            step="",
        ),
        "absent": Wording(
            template="is in retain_for of topic {source}, but {lack}, and so keeps every record{so_far}",
            step="start that reader, or correct the name",
        ),
    },
)
"""Records wait for a reader beyond retention. The message has the command that releases them."""

RETENTION_UNCHECKED = _warning(
    "retention-unchecked",
    category="retention",
    template="could not check whether retention endangers unread records: {reason}",
)
"""That check failed, or a leader did not answer it.

Act on the reason, and check again.
"""

READERS_NOT_SHOWN = _notice(
    "readers-not-shown",
    category="retention",
    template="not shown: {rest}",
    step="`streamctl cluster health -o json` lists all",
)
"""The text leaves out further readers. JSON lists them all."""

# --- Queues ---

QUEUE_FAILING = _lasting("queue-failing", category="queue", template=RELAYED)
"""A queue's host reports a fault.

See `streamctl queue describe`.
"""

QUEUE_DEAD_LETTERS = _notice("queue-dead-letters", category="queue", template="{amount} in topic {letters}")
"""A queue has dead letters.

Replay or discard them.
"""

QUEUE_WITHOUT_WORKERS = _warning(
    "queue-without-workers",
    category="queue",
    template="jobs have waited for {age}, and it has no workers",
    step="start one, or pause the queue",
)
"""Ready jobs have [waited for a minute](queues.md#jobs-that-nobody-takes), and the queue has no workers."""

QUEUE_STALLED = _warning(
    "queue-stalled",
    category="queue",
    template="jobs wait, and no worker has taken or finished one for {age}",
    step="add workers, or restart those that hang, which `streamctl queue describe {queue}` lists",
)
"""Likewise, but it has workers, and none has taken or finished a job in that time."""

QUEUE_OVERDUE = _notice(
    "queue-overdue",
    category="queue",
    template="{amount}, up to {age} late",
    step="`streamctl queue describe` says why",
)
"""A job is over a minute past its due time, delay or backoff, for any reason."""

QUEUE_AWAITS_BUCKET = _notice(
    "queue-awaits-bucket",
    category="queue",
    template="the bucket is slow or failing, which holds back {amount}",
    step="`streamctl tier status` shows its state",
)
"""Due jobs are only in the bucket, which is slow or failing."""

QUEUE_AT_LIMIT = _warning(
    "queue-at-limit", category="queue", template="too many jobs are unfinished, so it reads no new ones"
)
"""A queue reads no new jobs.

See `streamctl queue describe`.
"""

QUEUE_NEAR_LIMIT = _notice(
    "queue-near-limit",
    category="queue",
    template="its retried, postponed or blocked jobs are at half of their limit or more",
)
"""A queue is halfway to that limit.

See `streamctl queue describe`.
"""

QUEUE_LIMITED = _notice(
    "queue-limited",
    category="queue",
    template="the queue is limited to a rate of {rate}, so starting {amount} takes {length}",
    step="`streamctl queue alter {queue} --rate` changes that",
    cases={"uncounted": Wording(template="the queue is limited to a rate of {rate}")},
)
"""Jobs wait for their queue's [rate](queues.md#rates-and-pauses)."""

QUEUE_PAUSED = _notice(
    "queue-paused",
    category="queue",
    template="a handler has paused the queue for another {length}{reason}",
    step="`streamctl queue resume {queue}` ends that early",
    cases={"ended": Wording(template="a handler has paused the queue recently{reason}", step="")},
)
"""A handler has paused a queue."""

QUEUE_PAUSING = _notice(
    "queue-pausing",
    category="queue",
    template="handlers have kept the queue paused for {length}{reason}",
    step="check the service that they call, and the workers' logs for a job that always pauses it",
)
"""Handlers have kept pausing a queue for five minutes."""

TICK_MISSED = _warning(
    "tick-missed",
    category="queue",
    template="a tick of its schedule {schedule} was due {age} ago, but no worker has enqueued it",
    step="start a worker that declares it and read its log, or remove it with `streamctl schedule delete`",
)
"""A [periodic job](../guides/periodic-jobs.md) was due two minutes ago, and has not been enqueued."""

SCHEDULE_UNDECLARED = _notice(
    "schedule-undeclared",
    category="queue",
    template="no running worker declares its schedule {schedule}, and none passes `schedules` to end it",
    step="if it was removed or renamed, give the workers a list, even an empty one, or run "
    "`streamctl schedule delete`",
)
"""A queue has workers, but none declares one of its
[schedules](../guides/periodic-jobs.md#changing-a-schedule).
"""

SCHEDULES_UNCHECKED = _warning(
    "schedules-unchecked", category="queue", template="the schedules cannot be checked: {reason}"
)
"""That check failed.

Act on the reason, and check again.
"""

# --- Streams applications ---

APPLICATION_UNCHECKED = _warning(
    "application-unchecked", category="application", template="cannot be checked: {reason}"
)
"""An application's offsets could not be read.

Act on the reason, and check again.
"""

APPLICATION_STOPPED = _warning(
    "application-stopped",
    category="application",
    template="no process runs it, and its input waits ({amount})",
    step="read its log and start it; if it is stopped on purpose, pass `--exempt-name {quoted}`, or remove "
    "it with `streamctl streams reset {quoted}`",
)
"""An application has had no process for a minute, and has unread input. It is left out if its last run had
`until="end"`, or if it is only mirrored to this cluster.
"""

APPLICATION_LATE_RECORDS = _lasting(
    "application-late-records",
    category="application",
    template="records came too late for its results",
    step="`streamctl consume {late} --until end` shows them, and `streamctl topic delete "
    "{late}` clears this once you have dealt with them",
)
"""Results lack [late records](streams-semantics.md#late-records), which the topic `APP.too-late` keeps."""

APPLICATION_LATE_RECORDS_LOST = _lasting(
    "application-late-records-lost",
    category="application",
    template="{amount} left out and not kept, the last {age} ago",
    step="its log names the step. Upgrade it, and let it create and write its topic "
    "APP.too-late. This clears after an hour without such records",
)
"""Results lack late records, and the application may not write that topic, or runs an earlier release."""

APPLICATION_SKIPPED_RECORDS = _notice(
    "application-skipped-records",
    category="application",
    template="{amount}, the last {age} ago",
    step="its log has the errors",
)
"""Records were skipped after errors."""

APPLICATION_DEAD_LETTERS = _notice(
    "application-dead-letters",
    category="application",
    template="{amount}, the last {age} ago",
    step="they are in the topic that its errors= names",
)
"""Records became dead letters."""

# --- Other workloads ---

CONNECTOR_FAILING = _lasting(
    "connector-failing",
    category="connector",
    template="{state}: {error}",
    cases={
        "unassigned": Wording(template="unassigned: no worker runs it"),
        "no-error": Wording(template="{state}"),
    },
)
"""A connector has failed, or no worker runs it.

Start a worker, or mend the error and restart the connector.
"""

CONNECTOR_RUN_FAILED = _notice(
    "connector-run-failed",
    category="connector",
    template="a one-off run failed before it copied anything ({reason})",
    step="run it again, or remove it with `streamctl connect delete {connector}`",
)
"""`connect run --once` has failed, and the connector has never copied anything."""

CONNECTOR_DEAD_LETTERS = _notice(
    "connector-dead-letters", category="connector", template="{amount} in this run, in topic {letters}"
)
"""A connector has rejected records.

Read them in that topic.
"""

CONNECTOR_NOTICE = _notice("connector-notice", category="connector", template=RELAYED)
"""A connector has a notice of its own.

Follow the message.
"""

MIRROR_NOT_COPYING = _lasting("mirror-not-copying", category="mirror", template="{state}: {reason}")
"""A link is stopped or degraded.

See `streamctl mirror status`.
"""

MIRROR_LAGGING = _warning(
    "mirror-lagging",
    category="mirror",
    template="is {lag} behind its source, so a failover would lose the writes of that time",
    step="`streamctl mirror status {item}` names the topics",
)
"""A running link is a minute or more [behind its
source](../operations/disaster-recovery.md#if-the-link-lags).
"""

TRANSACTION_HANGING = _lasting(
    "transaction-hanging",
    category="transaction",
    template="blocked for read-committed consumers by a hanging transaction of {owner}, open for {age}",
)
"""A transaction that no host will end blocks a topic.

See `streamctl transaction find-hanging`.
"""

TOPIC_BLOCKED = _warning(
    "topic-blocked",
    category="transaction",
    template="blocked for read-committed consumers by a transaction that no host knows",
    step="have an operator run `streamctl transaction find-hanging`",
)
"""The same, for a user who may describe all topics but not read this one, such as a monitor. It is missed
while another transaction stays open in that partition for the second that the check takes.
"""

TRANSACTION_OLD = _notice(
    "transaction-old",
    category="transaction",
    template="blocked for read-committed consumers by the transaction of {owner}, open for {age}",
)
"""A transaction has blocked a topic for 10 s.

Let its producer end it, or wait for its timeout.
"""

DEAD_LETTERS_EXPOSED = {
    category: _warning(
        "dead-letters-exposed",
        category=category,
        template="{principals} may read its dead letters in {letters}, but not the topic {source} that"
        " they copy",
        step="use another dead-letter topic, or narrow the rules that `streamctl acl list --topic "
        "{letters}` shows",
    )
    for category in ("application", "connector", "group", "queue")
}
"""Somebody may read dead letters, but not the topic that they copy."""

WIDE_STAR = _notice(
    "wide-star",
    category="acl",
    template="the rule `{rule}` also allows writing the cluster's own topics, such as __schemas",
    step="once `streamctl cluster upgrade` has raised the feature level, remove the rule and add it again",
)
"""A rule for the topic `*` dates from before feature level 30, and so
[covers the cluster's own topics](access-control.md#stars-and-the-clusters-own-topics).
"""

WORKLOADS_UNCHECKED = {
    category: _passing("workloads-unchecked", category=category, template="cannot be checked: {reason}")
    for category in ("connector", "mirror", "queue", "transaction")
}
"""Connectors, links, queues or transactions could not be checked. `--wait` waits only for an error that can
be retried.

Act on the reason, and check again.
"""

# --- Checks that were left out ---

_NEEDS_READ = "cannot be checked without `read` on {names}"
_GRANT = "to allow it, run `{grant}`"
CONNECTORS_DENIED = _denied("connectors-denied", category="connector", template=_NEEDS_READ, step=_GRANT)
"""You may not read `__connect`."""

MIRRORS_DENIED = _denied("mirrors-denied", category="mirror", template=_NEEDS_READ, step=_GRANT)
"""You may not read a link's `__mirror.NAME`."""

SCHEDULES_DENIED = _denied("schedules-denied", category="schedule", template=_NEEDS_READ, step=_GRANT)
"""You may not read a queue's `QUEUE.schedules`."""

TRANSACTIONS_DENIED = _denied(
    "transactions-denied", category="transaction", template=_NEEDS_READ, step=_GRANT
)
"""A transaction has blocked a topic for a second, and you may not see whose it is. That needs `read` on the
topic, or `cluster-action`.
"""

DEAD_LETTER_ACCESS_UNCHECKED = _warning(
    "dead-letter-access-unchecked",
    category="acl",
    template="access to dead letters was not checked: {reason}",
    cases={
        "unread": Wording(
            template="access to dead letters was not checked in full without `read` on {names}"
        ),
        "queue": Wording(template="access to the dead letters of {queue} was not checked: {reason}"),
    },
)
"""The check for `dead-letters-exposed` failed, or may not read `__connect` or an application's `APP.about`.

Act on the reason, and check again.
"""

CHECK_DENIED = {
    category: _denied("check-denied", category=category, template="cannot be checked in full: {reason}")
    for category in ("application", "connector", "group", "mirror", "queue", "transaction")
}
"""Another check was denied, such as that of a group that you may list but not describe.

Check as a user who has that right.
"""

EXTRA_MISSING = {
    category: _warning(
        "extra-missing",
        category=category,
        template="cannot be checked, because the extra '{extra}' is not installed",
        step="install it",
    )
    for category in ("application", "connector")
}
"""Connectors or applications exist, but `streamctl` lacks the extra that checks them."""

DENIED_TO_MONITORS = tuple(
    each.code
    for each in (
        CONNECTORS_DENIED,
        DEAD_LETTER_ACCESS_UNCHECKED,
        MIRRORS_DENIED,
        SCHEDULES_DENIED,
        TRANSACTIONS_DENIED,
    )
)
"""The codes of the checks that read records, which the role `monitor` does not allow."""


def warning_codes() -> frozenset[str]:
    """Return the codes of the warnings that this module declares."""
    declared = [
        kind for each in globals().values() for kind in (each.values() if isinstance(each, dict) else [each])
    ]
    return frozenset(
        each.code for each in declared if isinstance(each, HealthKind) and each.severity is Severity.WARNING
    )
