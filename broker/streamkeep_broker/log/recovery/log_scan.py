"""Scans a log's segments after a crash, and tells incomplete writes from corruption.

An incomplete write (a torn tail) is truncated, along with everything after it. Corruption is kept, reported
and skipped. The `recovery` module handles the log start offset and the steps after the scan. Blocking; raises
OSError.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from streamkeep_broker.log.recovery.recovered_files import RecoveredFiles
from streamkeep_broker.log.recovery.recovered_states import RecoveredStates
from streamkeep_broker.log.segment.frame_walk import Frame
from streamkeep_broker.log.segment.segment import Defect, Segment
from streamkeep_broker.log.segment.segment_index import SegmentIndex
from streamkeep_broker.log.segment.segment_scan import Damage, SegmentScan


def is_torn_tail(*, offset: int, floor: int, followed: bool, sealed: bool, whole: bool) -> bool:
    """Return whether damage at `offset` is an incomplete write left by a crash, rather than corruption.

    It is corruption if the data was already flushed, which means that it is below `floor` or in or before a
    `sealed` segment. It is corruption if it is `followed` by a valid batch in the same file, because a crash
    damages only the end of a file. And it is corruption if the batch is `whole`, because a lost write leaves
    a short file or zeros. That needs no reboot: a failed write-back or a detached volume does it too.
    """
    return offset >= floor and not followed and not sealed and not whole


@dataclass(slots=True)
class Findings:
    """The corruption that recovery found in a log, and messages about the repairs that it made."""

    defects: list[Defect] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    """Messages for the server's log."""
    was_torn: bool = False

    def add_defect(self, defect: Defect, segment: Segment | None = None) -> None:
        """Report corruption, and mark it in `segment` so that those bytes are never served."""
        if segment is not None:
            segment.defects = (*segment.defects, defect)
        self.defects.append(defect)
        self.notes.append(str(defect))


class LogScan:
    """One recovery scan of a log's segments, up to the end or to an incomplete write left by a crash."""

    # Offsets below `floor` were durable, so damage there is corruption rather than an incomplete write.

    def __init__(
        self,
        files: RecoveredFiles,
        states: RecoveredStates,
        findings: Findings,
        *,
        floor: int,
        interval_bytes: int,
    ) -> None:
        self._files = files
        self._states = states
        self._findings = findings
        self._floor = floor
        self._interval_bytes = interval_bytes
        self.segments: list[Segment] = []
        """All segments of the log, including those that were not scanned."""
        self.flushed_end_offset = floor

    def run(self, recovery_point: int) -> None:
        """Scan the segments from the recovery point on, and earlier ones if state must be rebuilt.

        Earlier segments are needed if the leader epoch file or a producer snapshot is missing or damaged.
        """
        start = self._choose_start(recovery_point)
        self.segments = [self._files.unread_segment(number) for number in range(start)]
        for number in range(start, len(self._files.bases)):
            if not self._scan_segment(number):
                self._findings.was_torn = True
                self._drop_segments(number + 1)
                break
        self._seal(self.segments[start:-1])
        self.segments[-1].file.sync()  # the rollback of a failed write may not have been synced

    def _choose_start(self, recovery_point: int) -> int:
        """Return the index of the first segment that recovery must scan.

        This is the segment that holds the recovery point, or an earlier one if that is not sealed, or if the
        leader epochs or the producer state up to that segment cannot be loaded from their files.
        """
        start = self._files.number_of(recovery_point)
        while start > 0 and not self._files.is_sealed(self._files.bases[start - 1]):
            start -= 1
        if not (self._states.read_epochs() and self._epochs_reach(start)):
            start = 0
        while not self._states.read_snapshot(self._files.bases[start], self._files.bases) and start > 0:
            start -= 1
        return start

    def _epochs_reach(self, number: int) -> bool:
        """Return whether the leader epoch file covers all segments before the one at index `number`."""
        end = self._files.end_before(number, interval_bytes=self._interval_bytes)
        return end is not None and self._states.knows_epoch_of(end)

    def _scan_segment(self, number: int) -> bool:
        """Scan one segment. Return False if the log ends here because a crash left an incomplete write."""
        bases = self._files.bases
        if self.segments and not self._joins(self.segments[-1], bases[number]):
            self._doubt_unless_unsealed(self.segments[-1])
            self._drop_segments(number)
            return False
        if self.segments and not self._findings.defects:
            self._states.keep_snapshot(bases[number], segment_base=bases[number - 1])
        segment = self._files.unread_segment(number)
        segment.index = SegmentIndex.empty(segment.base_offset)
        self.segments.append(segment)
        scan = SegmentScan(segment.file, size=segment.size, base_offset=segment.base_offset)
        for item in scan.items():
            if isinstance(item, Frame):
                self._apply_frame(segment, item)
            elif not item.is_unreadable and self._is_torn(
                segment, offset=item.offset, followed=item.following is not None, whole=item.is_whole
            ):
                self._doubt_unless_unsealed(segment)
                self._cut(segment, item)
                return False
            else:
                self._keep(segment, item)
        is_last = number == len(bases) - 1
        segment.next_offset = scan.offset if is_last or not segment.defects else bases[number + 1]
        return True

    def _joins(self, before: Segment, base_offset: int) -> bool:
        """Return False if a crash changed the end of the segment `before`, so that the log must end there.

        A crash can lose its last batches, or bring back those of a failed write. Any other gap or overlap
        with the next segment, at `base_offset`, is recorded as corruption.
        """
        offset = before.next_offset
        if offset == base_offset:
            return True
        if self._is_torn(before, offset=min(offset, base_offset), followed=False):
            return False
        reason = f"expected offset {offset}, but the next segment starts at {base_offset}"
        self._findings.add_defect(Defect(before.path, before.size, before.size, offset, reason), before)
        before.next_offset = base_offset
        return True

    def _apply_frame(self, segment: Segment, frame: Frame) -> None:
        header = frame.header
        assert segment.index is not None
        segment.index.note(
            header.base_offset,
            frame.position,
            header.frame_bytes,
            header.largest_timestamp_ms,
            interval_bytes=self._interval_bytes,
        )
        self._states.apply_frame(header)

    def _is_torn(self, segment: Segment, *, offset: int, followed: bool, whole: bool = False) -> bool:
        bases = self._files.bases
        return is_torn_tail(
            offset=offset,
            floor=self._floor,
            followed=followed,
            sealed=any(self._files.is_sealed(base) for base in bases if base >= segment.base_offset),
            whole=whole,
        )

    def _doubt_unless_unsealed(self, torn: Segment) -> None:
        """Mark the log as doubted if the segment that seems torn has rolled, and has no offset index.

        Only that file's name says whether the segment was sealed. A power cut may have lost the name of a new
        index, or a sealed segment may have been damaged and its index removed. Stopping would be wrong in the
        first case, and trusting the shorter log in the second, so the other replicas decide.
        """
        if torn.base_offset == self._files.bases[-1] or self._files.is_being_sealed(torn.base_offset):
            return
        self._files.mark_doubted()
        self._findings.notes.append(
            f"{torn.path} is incomplete and has no index, so the truncated records may have been "
            "acknowledged; any other replica is preferred to this one"
        )

    def _keep(self, segment: Segment, damage: Damage) -> None:
        """Report a corrupt range without truncating it. The next valid batch is indexed to stay readable."""
        assert segment.index is not None
        defect = Defect(segment.path, damage.position, damage.end_position, damage.offset, damage.reason)
        self._findings.add_defect(defect, segment)
        if damage.following is not None:
            segment.index.mark(damage.following.header.base_offset, damage.end_position)

    def _cut(self, segment: Segment, damage: Damage) -> None:
        lost = segment.size - damage.position
        self._findings.notes.append(
            f"{segment.path}: truncated {lost} bytes at byte {damage.position}, offset {damage.offset}: "
            f"a crash left an incomplete write ({damage.reason})"
        )
        segment.file.truncate(damage.position)
        segment.file.sync()
        segment.size, segment.next_offset = damage.position, damage.offset

    def _drop_segments(self, number: int) -> None:
        """Remove the segments from index `number` on, because they follow an incomplete write left by a
        crash.

        Nothing in them was acknowledged as durable.
        """
        for base_offset in self._files.bases[number:]:
            self._findings.notes.append(
                f"{self._files.path_of(base_offset)}: removed: the previous segment "
                "lost its tail in a crash, so nothing in this one was acknowledged as durable"
            )
            self._files.remove_segment(base_offset)
        del self._files.bases[number:]

    def _seal(self, scanned: list[Segment]) -> None:
        """Sync the scanned inactive segments, and mark them as completely flushed (sealed).

        After a process crash, their data may still be only in the page cache.
        """
        if self._findings.defects or not scanned:
            return
        self._files.sync_names()  # a sealed segment implies that the next segment's file exists
        for segment in scanned:
            self._files.seal(segment)
            assert segment.index is not None
            segment.largest, segment.index = segment.index.largest, None
            self.flushed_end_offset = max(self.flushed_end_offset, segment.next_offset)
