"""Mirroring, broken on purpose."""

from unittest.mock import patch

from streamkeep.mirror import status
from streamkeep.mirror.copying import copier
from streamkeep.mirror.operations import failback, plans, truncation
from streamkeep.mirror.operations.failover import Promotion
from streamkeep_broker.groups import offsets
from streamkeep_broker.log.background.cleaner import Cleaner
from streamkeep_broker.log.producers.producer_states import ProducerStates
from streamkeep_broker.replication import runner
from streamkeep_broker.services.restore_points import _Attempt
from streamkeep_common.topics import TRANSACTIONS_TOPIC
from streamkeep_proto.v1.metadata_pb2 import CUT_TAIL, MirrorCut
from tests.simulator.mirroring import operator_story
from tests.simulator.mirroring.story import run_seed
from tests.simulator.mutant import Mutant, look_with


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

    def due(self, log, *, waits):
        log.compaction_limit = log.high_watermark
        return rightly(self, log, waits=waits)

    return patch.object(Cleaner, "_due", due)


def lead_without_cutting():
    rightly = runner.apply_cuts

    async def apply_cuts(logs, log, cuts):
        """The replica notes the cuts as applied, but at an offset that its log never reaches."""
        harmless = [MirrorCut(offset=2**62, kind=CUT_TAIL, leader_epoch=each.leader_epoch) for each in cuts]
        await rightly(logs, log, harmless)

    return patch.object(runner, "apply_cuts", apply_cuts)


def before_the_oracle(seed):
    return look_with(operator_story.run_seed, seed)


def trust_a_voided_point():
    return patch.object(status, "voided_partitions", lambda _stored, _mirror: [])


def conceal_a_second_copy():
    return patch.object(truncation, "_may_drop_tombstones", lambda _found, _kept: False)


def freeze_before_checking():
    async def check_groups(_self, _mirrors, _state):
        """The switchover finds the busy group only when it sets the offsets."""

    return patch.object(Promotion, "check_groups", check_groups)


def keep_acls_to_one_direction():
    return patch.object(failback, "handed_over", lambda _live, demoted, _in_both: demoted)


def rewind_moved_groups():
    return patch.object(offsets, "mirror_period", lambda _image, _topic_id: 0)


def skip_from_the_branch():
    return patch.object(plans, "first_new_offset", lambda kept_offset, _used_offset, skip: kept_offset + skip)


_OF_VERDICTS = tuple(
    Mutant(name, mistake, break_it, before_the_oracle, first_seed)
    for name, mistake, break_it, first_seed in (
        ("mirror-void-lag", "the lag counts a restore point that a cut has voided", trust_a_voided_point, 5),
        (
            "mirror-silent-recopy",
            "a failback hides that the link may empty a mirror",
            conceal_a_second_copy,
            21,
        ),
        (
            "mirror-late-refusal",
            "a switchover freezes the source before it refuses",
            freeze_before_checking,
            45,
        ),
        ("mirror-acl-returns", "the reversed link keeps a revoked rule", keep_acls_to_one_direction, 45),
        ("mirror-group-rewound", "the link rewinds a group that has moved", rewind_moved_groups, 1),
        ("mirror-offsets-reused", "every failover skips from its own branch", skip_from_the_branch, 20),
    )
)

MUTANTS = _OF_VERDICTS + tuple(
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
