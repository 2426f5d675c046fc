"""Commits the changes to pointers that need no upload: deletions, retention and the release of segments."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from streamkeep_broker.log.retention import FOR_EVER
from streamkeep_broker.log.retention_clock import RetentionClock
from streamkeep_broker.tier.commits import Commits, change_of
from streamkeep_broker.tier.downloads import NotReadyError
from streamkeep_broker.tier.partition_tier import Leading, PartitionTier
from streamkeep_broker.tier.planning import retained_start
from streamkeep_broker.tier.state import SETTLED, TierState, follows_log_start
from streamkeep_common.errors import StreamkeepError, from_proto
from streamkeep_common.seams import Clock
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.coordinator_pb2 import AlterTiersRequest, TierChange

CHANGES_PER_CALL = 200


@dataclass(kw_only=True)
class Pointers:
    """Proposes the start and the released offset of the partitions that this broker leads."""

    commits: Commits
    clock: Clock
    retention_clock: RetentionClock
    retention_check_s: float

    async def commit_due(self, tiers: Iterable[PartitionTier]) -> None:
        due = [
            (leading, change)
            for tier in tiers
            if (leading := tier.leading()) is not None and (change := self._change(tier, leading)) is not None
        ]
        for first in range(0, len(due), CHANGES_PER_CALL):
            some = due[first : first + CHANGES_PER_CALL]
            try:
                response = await self.commits.send(AlterTiersRequest(changes=[change for _, change in some]))
            except StreamkeepError as error:
                for leading, _ in due[first:]:
                    leading.retention_problem = str(error)
                return
            for (leading, _), outcome in zip(some, response.outcomes, strict=True):
                leading.retention_problem = str(from_proto(outcome)) if outcome.code else ""

    def _change(self, tier: PartitionTier, leading: Leading) -> TierChange | None:
        log, pointer = tier.log, tier.pointer
        is_first = tier.state is TierState.LOCAL and tier.is_on
        if log.is_suspended or not (is_first or tier.state in SETTLED):
            return None
        start_offset = released = 0
        if not tier.serves or (follows_log_start(pointer) and not tier.is_leased):
            start_offset = log.log_start_offset
        if tier.serves:
            try:
                self._retain(tier, leading)
            except (DamagedObjectError, OSError) as error:
                leading.retention_problem = str(error)
            if (
                not leading.is_repairing
                and tier.state is TierState.ACTIVE
                and leading.releasable[0] <= pointer.end_offset
            ):
                released = leading.releasable[0]
            if not tier.is_leased:
                start_offset = max(start_offset, leading.wanted_start, *leading.deletions.values())
        if not is_first and start_offset <= pointer.start_offset and released <= pointer.released_offset:
            return None
        assert released <= pointer.end_offset, "only uploaded records are released"
        change = change_of(tier, leading)
        change.start_offset, change.released_offset = start_offset, released
        if released:
            change.released_timestamp_ms = leading.releasable[1]
        return change

    def _retain(self, tier: PartitionTier, leading: Leading) -> None:
        """Apply the total retention, once per interval."""
        log, settings, now_s = tier.log, tier.log.settings, self.clock.monotonic()
        if not log.is_mirror and leading.wanted_start > max(tier.pointer.start_offset, log.needed_from):
            # A group may have been named or reset while this start was waiting to be committed.
            leading.wanted_start, leading.retention_at_s = 0, 0.0
        if now_s < leading.retention_at_s:
            return
        try:
            manifest = tier.remote.manifest(tier.wake_manager)
        except NotReadyError:
            return
        leading.retention_at_s, leading.retention_problem = now_s + self.retention_check_s, ""
        if log.is_mirror:  # its link sends the start
            return
        is_limited = (settings.retention_ms, settings.retention_bytes) != (FOR_EVER, FOR_EVER)
        expires = settings.deletes and is_limited and not log.defects
        leading.wanted_start = retained_start(log, manifest, self.retention_clock.now_ms()) if expires else 0
