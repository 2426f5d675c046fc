"""Validates a share consumer's acknowledgements, and turns them into ranges. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.share_records import AcknowledgementBatch, AcknowledgeType


class ShareError(Exception):
    """Refuses a share session's request, or its acknowledgements for one partition."""

    def __init__(self, code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


class Acknowledgement(NamedTuple):
    """The offsets from `start` up to `end`, which all have the same AcknowledgeType."""

    start: int
    end: int
    kind: int


def parse_acknowledgements(
    batches: Sequence[AcknowledgementBatch], *, is_renewal: bool
) -> list[Acknowledgement]:
    """Return one partition's acknowledgements in ascending order. Raises ShareError if they are malformed."""
    parsed, end = [], 0
    for batch in batches:
        kinds, count = batch.acknowledge_types, batch.last_offset - batch.first_offset + 1
        if count < 1 or batch.first_offset < end:
            raise ShareError(ErrorCode.INVALID_REQUEST, "acknowledged offsets must ascend without overlap")
        if len(kinds) not in (1, count):
            raise ShareError(
                ErrorCode.INVALID_REQUEST, f"{count} offsets cannot have {len(kinds)} acknowledge types"
            )
        end = batch.first_offset
        for kind, run in groupby(kinds):
            if not AcknowledgeType.GAP <= kind <= AcknowledgeType.RENEW:
                raise ShareError(ErrorCode.INVALID_REQUEST, f"there is no acknowledge type {kind}")
            if kind == AcknowledgeType.RENEW and not is_renewal:
                raise ShareError(ErrorCode.INVALID_REQUEST, "a request that renews locks must set IsRenewAck")
            start, end = end, end + (count if len(kinds) == 1 else len(list(run)))
            parsed.append(Acknowledgement(start, end, kind))
    return parsed
