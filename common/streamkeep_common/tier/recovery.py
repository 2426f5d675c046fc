"""What a forced recovery of the metadata means for the cluster's bucket.

The recovered cluster may be a copy whose original still runs, or may exist to undo what the bucket has
recorded. Only the operator knows, so the cluster holds off until it is told.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, TypeAlias

from streamkeep_common.findings import Finding, Kind, Severity
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.image.apply import LOST_EPOCHS
from streamkeep_proto.v1.metadata_pb2 import (
    BUCKET_ADOPTED,
    BUCKET_IGNORED,
    BUCKET_LOST,
    BUCKET_REBUILT,
    BUCKET_UNDECIDED,
    BucketChoice,
    TierStoreRecord,
)

Choice: TypeAlias = BucketChoice.ValueType

CHOOSE: Final = (
    "run `streamctl tier adopt` to take over the bucket with its newer records and deletions or, if this is "
    "a copy or should undo those, `streamctl tier ignore` to continue in a new folder"
)
HELD: Final = f"since its recovery, the cluster does not use the bucket, and tiered partitions wait: {CHOOSE}"

_IF_COPIED: Final = (
    "If the brokers' directories are from an earlier copy, adopting leaves groups and compacted topics as "
    "they were then: consumers repeat their work, and a Streams application with a repartition topic may "
    "stop until you run `streamctl streams reset`"
)
UNDECIDED: Final = Kind(
    "bucket-undecided",
    Severity.WARNING,
    "the cluster will not use its bucket {item} until it is told to; writers to tiered topics and readers of "
    f"the bucket's records wait. Once it runs, {CHOOSE}. {_IF_COPIED}",
)
ADOPTED: Final = Kind(
    "bucket-adopted",
    Severity.WARNING,
    "tiered topics take the newer records and deletions in the bucket {item}, and the cluster deletes "
    f"objects there; no other cluster with its id may still be using it. {_IF_COPIED}",
)
IGNORED: Final = Kind(
    "bucket-ignored",
    Severity.NOTICE,
    "the cluster continues in a new folder of its bucket {item}, and copies there what its disks lack; it "
    "never deletes from the old folder, and does not get the newer records in it",
)


def is_held(store: TierStoreRecord | None) -> bool:
    """Return whether the operator has yet to say what the cluster may do with its bucket."""
    return store is not None and store.choice in (BUCKET_UNDECIDED, BUCKET_REBUILT)


def choose(store: TierStoreRecord, choice: Choice, *, cluster_id: str, token: str) -> None:
    """Note the choice in `store`. `token` names the new folder, if the choice needs one."""
    store.choice = choice
    if choice in (BUCKET_IGNORED, BUCKET_LOST) and store.folder != f"{cluster_id}.{token}":
        store.folder, store.marker = f"{cluster_id}.{token}", ""


def may_have_lost_pointers(image: ClusterImage, topic: TopicImage) -> bool:
    """Return whether a partition without a pointer may have had one that a forced recovery has dropped."""
    is_older = topic.partitions[0].leader_epoch >= LOST_EPOCHS  # a recovery raises the epochs that far
    return image.cluster_epoch > 1 and is_older


def bucket_findings(store: TierStoreRecord | None) -> Iterator[Finding]:
    """Yield what the operator must know about the bucket of a recovered cluster."""
    if store is not None:
        yield {BUCKET_ADOPTED: ADOPTED, BUCKET_IGNORED: IGNORED}.get(store.choice, UNDECIDED)(item=store.url)
