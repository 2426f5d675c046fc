"""The comparison of a Kafka partition with its mirror, against a model of compaction."""

from contextlib import closing

from hypothesis import given
from hypothesis import strategies as st

from streamkeep.mirror.sources.kafka.converting import KafkaRecord
from streamkeep.mirror.sources.kafka.differences import Differences

LOGS = st.lists(
    st.tuples(st.sampled_from([b"a", b"b", b"c"]), st.sampled_from([None, b"1", b"2"])), max_size=12
)


def compacted(log, below, *, drops_tombstones=False):
    last = {each.key: each.offset for each in log if each.offset < below}
    kept = [each for each in log if each.offset >= below or last[each.key] == each.offset]
    return [each for each in kept if each.value or each.offset >= below or not drops_tombstones]


def table(log):
    return {key: value for key, value in {each.key: each.value for each in log}.items() if value}


def first_difference(original, copy, *, is_compacted=True):
    differences = Differences(is_compacted=is_compacted)
    theirs, ours = ({each.offset: each for each in side} for side in (original, copy))
    for offset in sorted(theirs.keys() | ours.keys()):
        differences.compare(theirs.get(offset), ours.get(offset))
    with closing(differences):
        return differences.first


@given(LOGS, st.integers(0, 12), st.integers(0, 12), st.integers(0, 12))
def test_compacted_logs_differ_exactly_if_their_tables_do(rows, outage, in_kafka, in_mirror):
    log = [KafkaRecord(offset, key, value, 0) for offset, (key, value) in enumerate(rows)]
    original = compacted(log, in_kafka, drops_tombstones=True)
    copy = compacted(log[:outage] + [each for each in original if each.offset >= outage], in_mirror)
    assert bool(first_difference(original, copy)) == (table(original) != table(copy))


def test_without_compaction_every_missing_added_or_changed_record_is_a_difference():
    log = [KafkaRecord(offset, b"key", b"value", 5, [("a", b"1")]) for offset in range(3)]
    assert first_difference(log, log, is_compacted=False) == ""
    assert first_difference(log, log[1:], is_compacted=False) == "only Kafka has the record at offset 0"
    assert first_difference(log[:2], log, is_compacted=False) == "only the mirror has the record at offset 2"
    for change in ({"key": None}, {"value": b""}, {"timestamp_ms": 6}, {"headers": []}):
        copy = [log[0], log[1]._replace(**change), log[2]]
        assert first_difference(log, copy, is_compacted=False) == "the records at offset 1 differ"


def test_a_record_that_could_only_be_skipped_is_no_difference():
    first = KafkaRecord(0, b"key", b"value", 5)
    for unfit in ({"timestamp_ms": -5}, {"headers": [("a", b"")] * 1_025}, {"value": bytes(9 << 20)}):
        log = [first, first._replace(offset=1, **unfit)]
        assert first_difference(log, [first], is_compacted=False) == ""
        assert first_difference(log[1:], [first]) == ""
