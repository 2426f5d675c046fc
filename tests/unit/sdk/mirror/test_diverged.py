"""Which records a cut loses, against a model of random transactional logs."""

import random

from streamkeep.mirror.logs.diverged import Tail, diverged_topic
from streamkeep_common.records import CONTROL, TRANSACTIONAL, FrameHeader
from streamkeep_common.records.frame import ABORT
from streamkeep_common.topics import check_topic_name

EMPTY = FrameHeader._make([0] * len(FrameHeader._fields))


def random_log(rng):
    """Return batches of one record, and for each committed record the offset at which it became so."""
    batches, committed_at, open_offsets, sequences = (
        [],
        {},
        {1: [], 2: [], 3: []},
        dict.fromkeys((1, 2, 3), 0),
    )
    for offset in range(40):
        producer_id, batch = rng.randrange(4), EMPTY._replace(base_offset=offset, record_count=1)
        if not producer_id:
            committed_at[offset] = offset
        elif rng.random() < 0.7:
            batch = batch._replace(attributes=TRANSACTIONAL, base_sequence=sequences[producer_id])
            sequences[producer_id] += 1
            open_offsets[producer_id].append(offset)
        else:
            commits = rng.random() < 0.7
            batch = batch._replace(
                attributes=TRANSACTIONAL | CONTROL | (0 if commits else ABORT), record_count=0
            )
            committed_at |= dict.fromkeys(open_offsets[producer_id] if commits else (), offset)
            open_offsets[producer_id] = []
            if producer_id != 3:  # Like an older Kafka producer, this one keeps its sequence numbers.
                sequences[producer_id] = 0
        batches.append(batch._replace(producer_id=producer_id))
    return batches, committed_at


def test_a_search_that_has_seen_every_beginning_finds_exactly_the_lost_records():
    rng = random.Random(1)
    for _ in range(300):
        batches, committed_at = random_log(rng)
        cut = rng.randrange(len(batches))
        for start in reversed(range(cut + 1)):
            tail = Tail(cut)
            for batch in batches[start:]:
                tail.add(batch, b"")
            if not tail.lacks_beginning:
                break
        lost = sorted(offset for offset, decided in committed_at.items() if decided >= cut)
        records = (each for each in batches[tail.first_offset :] if each.record_count)
        found = [each.base_offset for each in records if tail.first_lost_offset(each) <= each.base_offset]
        assert (found, tail.records) == (lost, len(lost))


def test_topics_with_the_longest_names_get_valid_and_distinct_diverged_topics():
    names = {diverged_topic("t" * 248 + last) for last in "ab"}
    assert len(names) == 2
    for name in names:
        check_topic_name(name)
        assert name.endswith(".diverged")
