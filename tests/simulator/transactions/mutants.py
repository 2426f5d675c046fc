"""Transactions broken on purpose."""

from functools import wraps
from unittest.mock import patch

from streamkeep_broker.groups import pending_offsets
from streamkeep_broker.groups.offsets import offset_record
from streamkeep_broker.groups.records import offset_change
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.producers.producer_states import ProducerStates
from streamkeep_broker.transactions.host import TransactionShard
from streamkeep_common.records.frame import ABORT
from tests.simulator.mutant import Mutant, look_with
from tests.simulator.transactions import races
from tests.simulator.transactions.stage import play
from tests.simulator.transactions.story import run_seed
from tests.simulator.violation import InvariantError


def in_the_simulated_transactions(seed):
    return look_with(run_seed, seed)


def staged(race):
    @wraps(race)
    def look(_seed):
        try:
            play(race, brokers=races.BROKERS)
        except InvariantError as broken:
            return str(broken)
        return ""

    return look


def markers_without_epoch_check():
    return patch.object(ProducerStates, "has_reached", lambda *_: False)


def offsets_before_the_marker():
    rightly = pending_offsets.stage

    def stage(group, request, *, image, now_ms):
        return rightly(group, request, image=image, now_ms=now_ms) + [
            offset_change(group.name, topic.topic_id, item.partition, offset_record(item, now_ms))
            for topic in request.topics
            for item in topic.partitions
        ]

    return patch.object(pending_offsets, "stage", stage)


def sequences_outlive_an_abort():
    rightly = ProducerStates._apply_marker

    def apply_marker(self, header):
        before = self.by_id.get(header.producer_id)
        rightly(self, header)
        if before is not None and header.attributes & ABORT:
            self.by_id[header.producer_id].batches = before.batches

    return patch.object(ProducerStates, "_apply_marker", apply_marker)


def read_past_the_last_stable_offset():
    return patch.object(PartitionLog, "last_stable_offset", property(lambda log: log.high_watermark))


def markers_before_prepare_is_durable():
    rightly = TransactionShard._complete

    def complete(self, transactional_id, decision_stored):
        decision_stored.set()
        return rightly(self, transactional_id, decision_stored)

    return patch.object(TransactionShard, "_complete", complete)


def ids_expire_by_the_wall_clock():
    rightly = TransactionShard.expire

    async def expire(self):
        with patch.object(self._retention_clock, "expiry_time_ms", lambda _: self._clock.now_ms()):
            await rightly(self)

    return patch.object(TransactionShard, "expire", expire)


MUTANTS = (
    Mutant(
        "ids-by-wall-clock",
        "transactional ids expire by a clock that is ahead",
        ids_expire_by_the_wall_clock,
        staged(races.clock_is_ahead_at_expiry),
    ),
    Mutant(
        "marker-of-any-epoch",
        "a repeated marker ends the next transaction",
        markers_without_epoch_check,
        staged(races.marker_arrives_again),
    ),
    Mutant(
        "offsets-before-marker",
        "offsets count before their commit marker",
        offsets_before_the_marker,
        in_the_simulated_transactions,
        first_seed=2,
    ),
    Mutant(
        "dedup-after-abort",
        "new batches pass for duplicates of aborted ones",
        sequences_outlive_an_abort,
        in_the_simulated_transactions,
    ),
    Mutant(
        "no-last-stable-offset",
        "open transactions are read",
        read_past_the_last_stable_offset,
        in_the_simulated_transactions,
    ),
    Mutant(
        "markers-before-prepare",
        "markers leave before the outcome is durable",
        markers_before_prepare_is_durable,
        staged(races.host_dies_with_its_decision),
    ),
)
