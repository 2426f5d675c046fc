"""The relay's ranges against models with one entry for each record. kafka-python decodes the batches."""

import random

import pytest

from streamkeep_broker.kafka.relay.acknowledgements import ShareError, parse_acknowledgements
from streamkeep_broker.kafka.relay.arrivals import Delivery
from streamkeep_broker.kafka.relay.locks import Lock, Locks
from streamkeep_broker.kafka.relay.merge import acquired_records, merge_batches
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.share_records import AcknowledgementBatch
from streamkeep_common.queues import consecutive
from streamkeep_common.records import Codec
from streamkeep_common.records.compacted import Stamp, compacted_frame
from tests.support.kafka.batches import Row, rows_by_offset, split_batches


def frame_of(rows, codec):
    values, keys, headers, times_ms = zip(*rows.values(), strict=True)
    headers = {index: each for index, each in enumerate(headers) if each}
    return compacted_frame(
        100,
        130,
        Stamp(1, 0),
        offsets=list(rows),
        keys=keys,
        values=values,
        timestamps_ms=times_ms,
        headers=headers,
        codec=codec,
    )


@pytest.mark.parametrize("seed", range(30))
def test_interleaved_leases_of_compacted_batches_merge_into_exactly_their_records(seed):
    rng = random.Random(seed)
    rows = {
        at: Row(
            rng.choice((None, b"", b"%d" % at)),
            rng.choice((None, b"k%d" % at)),
            rng.choice(((), (("h", b"%d" % at),))),
            rng.randrange(9_999),
        )
        for at in sorted(rng.sample(range(100, 130), rng.choice((12, 30))))
    }
    choices = rng.choice(((1,), (0, 1), (1, 2), (0, 1, 2, 3)))
    counts = {at: count for at in rows if (count := rng.choice(choices))}
    deliveries = []
    for count in set(counts.values()):
        leased = {at: rows[at] for at in counts if counts[at] == count}
        frame = frame_of(rng.choice((rows, leased)), rng.choice(list(Codec)))
        deliveries += (Delivery(0, *each, count, frame) for each in consecutive(list(leased)))

    def merge():
        yield (yield from merge_batches(deliveries))

    *_, data = merge()

    assert list(rows_by_offset(data).items()) == [(at, rows[at]) for at in counts]
    covered = [
        each.base_offset + delta
        for each in split_batches(data)
        for delta in range(each.last_offset_delta + 1)
    ]
    assert covered == sorted(set(covered))
    acquired = acquired_records(deliveries)
    assert [
        (at, each.delivery_count)
        for each in acquired
        for at in range(each.first_offset, each.last_offset + 1)
    ] == list(counts.items())


@pytest.mark.parametrize("seed", range(5))
def test_ranges_of_locks_behave_like_a_lock_for_each_record(seed):
    rng, locks, model = random.Random(seed), Locks(), {}

    def expanded(found):
        return {(each.partition, at): each.expires_s for each in found for at in range(each.start, each.end)}

    for step in range(500):
        span = rng.randrange(2), (start := rng.randrange(20)), start + rng.randint(1, 5)
        places = expanded([lock := Lock(*span, 1, step)])
        assert locks.covers(*span) == (places.keys() <= model.keys())
        if locks.covers(*span):
            assert expanded(locks.remove(*span)) == {each: model.pop(each) for each in places}
        elif places.keys().isdisjoint(model):
            locks.add(lock)
            model |= places
        assert (expanded(locks), locks.record_count) == (model, len(model))
        assert all(locks.next_expiry_s <= each for each in model.values())


@pytest.mark.parametrize(
    "batches",
    [
        [(-1, 0, [1])],
        [(2, 1, [1])],
        [(0, 1, [1]), (1, 2, [1])],
        [(0, 0, [])],
        [(0, 2, [1, 1])],
        [(0, 0, [5])],
        [(0, 0, [4])],
    ],
)
def test_malformed_acknowledgements_are_refused(batches):
    given = [
        AcknowledgementBatch(first_offset=a, last_offset=b, acknowledge_types=kinds)
        for a, b, kinds in batches
    ]

    with pytest.raises(ShareError) as refusal:
        parse_acknowledgements(given, is_renewal=False)

    assert refusal.value.code == ErrorCode.INVALID_REQUEST
