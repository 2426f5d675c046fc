"""The result of a metadata command (a function that handles one request, such as creating a topic).

A command collects metadata records in a `Draft`, and returns them with its response as a `Decision`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, TypeAlias, TypeVar

from streamkeep_common.image import ClusterImage, apply
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord

R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)


@dataclass(frozen=True, slots=True)
class Decision(Generic[R_co]):
    """The records to commit as one entry (empty if nothing changes) and the response to send afterwards."""

    records: tuple[MetadataRecord, ...]
    answer: R_co


Command: TypeAlias = Callable[[ClusterImage], Decision[R]]


class Draft:
    """Collects a command's metadata records, and provides the metadata image with those records applied.

    This lets each item of a request see the effects of earlier items, such as a duplicate topic name or the
    load added by new replicas. Records are applied only when `image` is read, so a command does not pay for
    applying records whose effect it never looks at.
    """

    def __init__(self, image: ClusterImage) -> None:
        self.index = image.index + 1
        """The index of the metadata log entry that will hold the records."""
        self.new_partitions = 0
        self._image = image
        self._records: list[MetadataRecord] = []
        self._applied = 0

    @property
    def image(self) -> ClusterImage:
        if self._applied < len(self._records):
            new = self._records[self._applied :]
            self._image, _ = apply(self._image, new, self._image.index + 1)
            self._applied = len(self._records)
        return self._image

    def write(self, *records: MetadataRecord) -> None:
        self._records.extend(records)
        self.new_partitions += sum(record.HasField("partition") for record in records)

    def decide(self, answer: R, *, validate_only: bool = False) -> Decision[R]:
        """Return the command's decision: the collected records and the response `answer`.

        With `validate_only`, the records are left out, so that nothing changes.
        """
        return Decision(() if validate_only else tuple(self._records), answer)
