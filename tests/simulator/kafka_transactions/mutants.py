"""Kafka's transactions, broken on purpose."""

from unittest.mock import patch

from streamkeep_broker.log.compaction.rewriter import Rewriter
from streamkeep_broker.log.producers.producer_states import ProducerStates
from streamkeep_broker.transactions import machine, markers
from tests.simulator.kafka_transactions.story import run_seed
from tests.simulator.mutant import Mutant, look_with


def with_kafka_producers(seed):
    return look_with(run_seed, seed)


def restart_sequences_with_the_stored_epoch():
    rightly = ProducerStates.check
    return patch.object(ProducerStates, "check", lambda self, *batch: rightly(self, *batch[:4]))


def continue_sequences_in_a_new_client_epoch():
    rightly = ProducerStates.check

    def check(self, *batch):
        is_kafka = len(batch) > 4 and batch[4] is not None
        return rightly(self, *batch[:4], 0 if is_kafka else None)

    return patch.object(ProducerStates, "check", check)


def inherit_an_earlier_producers_sequence():
    rightly = ProducerStates.next_sequence
    return patch.object(
        ProducerStates, "next_sequence", lambda self, producer_id, _: rightly(self, producer_id, 0)
    )


def write_markers_without_a_sequence():
    return patch.object(markers, "continuing_client_epoch", lambda _: None)


def drop_the_marker_with_the_sequence():
    rightly = Rewriter._keeps_marker
    return patch.object(
        Rewriter, "_keeps_marker", lambda self, header: rightly(self, header._replace(base_sequence=0))
    )


def keep_the_client_epoch_after_a_timeout():
    rightly = machine.abort

    def abort(request, record, context):
        aborted = rightly(request, record, context)
        aborted.kafka.CopyFrom(record.kafka)
        return aborted

    return patch.object(machine, "abort", abort)


MUTANTS = tuple(
    Mutant(name, mistake, break_it, with_kafka_producers)
    for name, mistake, break_it in (
        (
            "kafka-sequence-restarts",
            "a v1 producer's sequence must restart whenever the stored epoch has advanced",
            restart_sequences_with_the_stored_epoch,
        ),
        (
            "kafka-sequence-continues",
            "a sequence continues although the producer has a new client epoch",
            continue_sequences_in_a_new_client_epoch,
        ),
        (
            "kafka-marker-inherits",
            "a marker carries forward the sequence of an earlier client epoch",
            inherit_an_earlier_producers_sequence,
        ),
        ("kafka-marker-resets", "a marker resets a v1 producer's sequence", write_markers_without_a_sequence),
        (
            "kafka-marker-compacted",
            "compaction drops the marker that has a producer's next sequence",
            drop_the_marker_with_the_sequence,
        ),
        (
            "kafka-timeout-unnoticed",
            "a producer keeps its client epoch when its transaction times out",
            keep_the_client_epoch_after_a_timeout,
        ),
    )
)
