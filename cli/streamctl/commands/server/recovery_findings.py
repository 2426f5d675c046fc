"""The kinds of finding that `coordinator recover` and `rebuild` report, apart from those about a bucket."""

from __future__ import annotations

from typing import Final

from streamkeep_common.findings import Kind, Severity

COORDINATOR_DROPPED: Final = Kind(
    "coordinator-dropped",
    Severity.WARNING,
    "Coordinator {item} at {address} is dropped, along with any changes that only it had.",
)
PARTITIONS_DROPPED: Final = Kind(
    "later-partitions-dropped",
    Severity.WARNING,
    "Partitions that were created after this log's last entry are dropped, and those that were since moved "
    "to other brokers, as by a rebalance, START EMPTY. Brokers keep their files as *.orphaned: `streamctl "
    "cluster health` lists them, and `streamctl log restore` copies their records back. If this is an old "
    "copy, `streamctl coordinator rebuild` keeps them in place instead, but loses all settings and users.",
)
OFFSETS_REUSED: Final = Kind(
    "offsets-reused",
    Severity.WARNING,
    "If the brokers' directories are from an earlier copy too, new records get the offsets of the lost ones. "
    "A SQL sink then stops and says how to go on, but a program of your own that stores its offsets outside "
    "the cluster skips them: set it back before producers start.",
)
DELETION_HELD: Final = Kind(
    "deletion-held",
    Severity.WARNING,
    "This log may have outdated settings, so retention and compaction are suspended, and the disks keep "
    "filling. Once the cluster runs, check its defaults and each topic's cleanup policy, retention and "
    "retain_for. Then run `streamctl backup apply-retention`.",
)
ENTRIES_COMMITTED: Final = Kind(
    "entries-committed",
    Severity.NOTICE,
    "The last {entries} entries may never have been committed; recovery commits them.",
)
LEVEL_RAISED: Final = Kind(
    "feature-level-raised",
    Severity.WARNING,
    "This log is from an older release, and the recovery raises its feature level to {level} for good. "
    "Servers of a release before 0.8.0 cannot join the cluster afterwards: stop all servers, and start them "
    "on this release.",
)
NAME_RESERVED: Final = Kind(
    "topic-name-reserved",
    Severity.WARNING,
    "The name of topic {item} is now reserved, so the recovery renames it to {new_name}.",
)
SIZES_UNKNOWN: Final = Kind(
    "sizes-unknown",
    Severity.WARNING,
    "UNKNOWN: the directories do not record the cluster's other brokers, nor any topic's partition count or "
    "replication factor. If one was left out, topics may be absent or have fewer replicas, or fewer "
    "partitions, which sends keys to other partitions. Compare these numbers with what you expect.",
)
ORIGIN_UNKNOWN: Final = Kind(
    "origin-unknown",
    Severity.WARNING,
    "Topic {topic} was restored or mirrored, but its logs do not record the id of its source, as release "
    "0.2.0 did not store it. A stateful Streams application that reads it stops until `streamctl group reset "
    "APP --shift-by 0`. A SQL sink writes every record again, unless you first set topic_id in its offsets "
    "table to the topic's id, without hyphens.",
)
TOPIC_RENAMED: Final = Kind(
    "rebuilt-topic-renamed", Severity.WARNING, "One topic is now named {topic}, because {why}."
)
ORPHANS_LEFT_OUT: Final = Kind(
    "orphans-left-out",
    Severity.WARNING,
    "The rebuild leaves out {logs} from an earlier recovery. Copy their records with `streamctl log restore` "
    "once the cluster runs.",
)
BUCKET_UNKNOWN: Final = Kind(
    "bucket-unknown",
    Severity.NOTICE,
    "No log names a bucket, but those of release 0.2.0 never do. If the cluster had one, run `streamctl tier "
    "enable` with its old URL. Use this release's `streamctl broker inventory`: with "
    "an earlier one's files, records that are only in the bucket count as deleted until then.",
)
MAY_BE_TIERED: Final = Kind(
    "may-be-tiered",
    Severity.WARNING,
    "The first records of {topic} were either deleted or moved to a bucket; logs of release 0.2.0 do not say "
    "which. It gets tier=on, and its writers and the readers of those records wait until the cluster has its "
    "old bucket again. If it was not tiered, run `streamctl topic alter {topic} --set tier=off` first; if no "
    "topic was, rebuild with --bucket ignore.",
)
