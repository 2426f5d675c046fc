"""The command that creates a cluster."""

from __future__ import annotations

from streamkeep_common.image import MAX_FEATURE_LEVEL, ClusterImage
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_proto.v1.metadata_pb2 import (
    ClusterRecord,
    FeatureLevelRecord,
    MetadataRecord,
    QuorumRecord,
)


def create_cluster(cluster_id: str, quorum: QuorumRecord) -> Decision[None]:
    """Return the records of a new cluster's first log entry: the cluster id, feature level and quorum.

    Applying them raises InconsistentMetadataError if the quorum has no voter or lists a member twice.
    """
    draft = Draft(ClusterImage())
    draft.write(
        MetadataRecord(cluster=ClusterRecord(cluster_id=cluster_id)),
        MetadataRecord(feature_level=FeatureLevelRecord(level=MAX_FEATURE_LEVEL)),
        MetadataRecord(quorum=quorum),
    )
    return draft.decide(None)
