"""Mirroring, broken on purpose."""

from unittest.mock import patch

from streamkeep.mirror import copier
from streamkeep_broker.log.background.cleaner import Cleaner
from streamkeep_broker.log.producers.producer_states import ProducerStates
from streamkeep_broker.mirroring.cuts import Cutter
from streamkeep_broker.services.restore_points import _Attempt
from streamkeep_common.topics import TRANSACTIONS_TOPIC
from streamkeep_proto.v1.metadata_pb2 import CUT_TAIL, MirrorCut
from tests.sim.mirroring.story import run_seed
from tests.sim.mutant import Mutant, look_with


def between_two_clusters(seed):
    return look_with(run_seed, seed)


def take_points_without_a_hold():
    async def hold(self, _host, _hold_ms, _holds):
        return range(len(self._image.topic(TRANSACTIONS_TOPIC).partitions))

    return patch.object(_Attempt, "_hold", hold)


def remember_copied_producers():
    return patch.object(ProducerStates, "forget_before", lambda *_: None)


def adopt_the_live_log_start():
    rightly = copier._Attempt._commit_progress

    async def commit_progress(self):
        log_start = await self._source.log_start(self._partition)
        if self._appender.stored.log_start_offset < log_start <= self._appender.stored.end_offset:
            self._appender.set_limits(
                log_start_offset=log_start, compaction_limit=0, lag_ms=None, on_stored=lambda: None
            )
        await rightly(self)

    return patch.object(copier._Attempt, "_commit_progress", commit_progress)


def compact_past_the_point():
    rightly = Cleaner._due

    def due(self, log, now_ms, *, waits):
        log.compaction_limit = log.high_watermark
        return rightly(self, log, now_ms, waits=waits)

    return patch.object(Cleaner, "_due", due)


def lead_without_cutting():
    rightly = Cutter.begin

    def begin(self, replica, cuts):
        """The replica notes the cuts as applied, but at an offset that its log never reaches."""
        harmless = [MirrorCut(offset=2**62, kind=CUT_TAIL, leader_epoch=each.leader_epoch) for each in cuts]
        rightly(self, replica, harmless)

    return patch.object(Cutter, "begin", begin)


MUTANTS = tuple(
    Mutant(name, mistake, break_it, between_two_clusters, first_seed)
    for name, mistake, break_it, first_seed in (
        ("mirror-no-hold", "a restore point does not hold commits", take_points_without_a_hold, 1),
        (
            "mirror-producers-kept",
            "a promoted partition remembers the other cluster's producers",
            remember_copied_producers,
            2,
        ),
        (
            "mirror-live-log-start",
            "a mirror adopts the source's current log start instead of the restore point's",
            adopt_the_live_log_start,
            10,
        ),
        ("mirror-compacts-ahead", "a mirror is compacted past the restore point", compact_past_the_point, 2),
        ("mirror-cut-skipped", "a replica leads without applying its cut", lead_without_cutting, 2),
    )
)
