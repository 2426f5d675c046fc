"""The command that records which clusters this one has replaced. Only its backups use that record."""

from __future__ import annotations

from streamkeep_common.errors import InvalidRequestError
from streamkeep_common.image import ClusterImage
from streamkeep_common.limits import MAX_PREDECESSORS
from streamkeep_common.seams.bucket import is_object_name
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_proto.v1.coordinator_pb2 import SetPredecessorsRequest, SetPredecessorsResponse
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord, PredecessorsRecord


def set_predecessors(
    image: ClusterImage, request: SetPredecessorsRequest
) -> Decision[SetPredecessorsResponse]:
    """Replace the cluster's list of predecessors."""
    if len(request.predecessors) > MAX_PREDECESSORS:
        raise InvalidRequestError(f"a cluster may have at most {MAX_PREDECESSORS} predecessors")
    names = (name for each in request.predecessors for name in (each.folder, each.backup))
    if not all("/" not in name and is_object_name(name) for name in names):
        raise InvalidRequestError("a predecessor's folder and backup must be names that a bucket can have")
    record = PredecessorsRecord(predecessors=request.predecessors)
    record.DiscardUnknownFields()  # a newer client's field in the metadata log would stop every process
    draft = Draft(image)
    if tuple(record.predecessors) != image.predecessors:
        draft.write(MetadataRecord(predecessors=record))
    return draft.decide(SetPredecessorsResponse(), validate_only=request.validate_only)
