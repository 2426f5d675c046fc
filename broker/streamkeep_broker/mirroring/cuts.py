"""Truncates this broker's replicas of mirror topics when the cluster metadata requires it, as at a failover.

Such a truncation is called a *cut*. It has an offset and a leader epoch, and discards the records at and
above that offset which were written before that epoch. Every replica applies its cuts before it leads or
follows in that epoch or a later one, and then records the epoch in its directory. If the broker crashes
between those two steps, it safely repeats the truncation, because nothing has been appended since.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence

from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.mirroring.state import PartitionMirror
from streamkeep_proto.v1.metadata_pb2 import CUT_RESTART, CUT_TAIL, MirrorCut

_logger = logging.getLogger(__name__)


def needs_cut(log: PartitionLog, mirror: PartitionMirror) -> bool:
    """Return whether a mirror topic's log must be prepared before its replica may lead or follow.

    It must if the cluster metadata requires a truncation (a *cut*) that is not yet recorded on disk as done.
    It also must if the log's directory has not yet been marked as belonging to a mirror.
    """
    if log.cut_epoch is None:
        return bool(mirror.cuts) or mirror.is_mirror
    return bool(mirror.cuts) and mirror.cuts[-1].leader_epoch > log.cut_epoch


async def apply_cuts(logs: LogManager, log: PartitionLog, cuts: Sequence[MirrorCut]) -> None:
    """Apply the cuts that the log has not had, and record that. Raises like `LogManager.truncate`."""
    assert not log.owner.leads, "a leader's log is never cut"
    last_epoch = cuts[-1].leader_epoch if cuts else 0
    assert all(cut.leader_epoch <= last_epoch for cut in cuts), "the recorded epoch covers every cut"
    for cut in cuts:
        # A log that has reached the cut's epoch has applied the cut, even if the epoch was not saved.
        if cut.leader_epoch > max(log.cut_epoch or 0, log.leader_epochs.latest):
            await apply_cut(logs, log, cut)
            assert log.log_end_offset <= cut.offset, "a cut is recorded only when its records are gone"
    await logs.record_cut(log, last_epoch)


async def apply_cut(logs: LogManager, log: PartitionLog, cut: MirrorCut) -> None:
    """Truncate a mirror's log to the offset in `cut`, as the cluster metadata requires.

    Call this only while the log has no records from the cut's leader epoch or later. The log is emptied
    instead if it was compacted beyond that offset, or if the cut's kind is CUT_RESTART. Raises the errors of
    `LogManager.truncate`.
    """
    if log.log_end_offset == cut.offset and (cut.kind != CUT_RESTART or not log.size_bytes):
        return
    if log.log_end_offset < cut.offset and cut.kind != CUT_RESTART:
        return
    _logger.info("truncating mirror %r to offset %d for leader epoch %d", log, cut.offset, cut.leader_epoch)
    if cut.kind == CUT_RESTART or cut.offset < log.log_start_offset:
        await logs.truncate_fully(log, cut.offset)
    else:
        await logs.truncate(log, cut.offset, keeps_copied=cut.kind == CUT_TAIL)
