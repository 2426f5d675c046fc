"""Finds the first difference between a Kafka partition and its mirror."""

from __future__ import annotations

from streamkeep.mirror.logs.unmatched import Unmatched, UnmatchedKeys
from streamkeep.mirror.sources.kafka.converting import KafkaRecord, can_be_copied
from streamkeep_common.records.compacted import NO_TIMESTAMP


class Differences:
    """Compares two logs that are passed to it in offset order.

    The two sides are compacted independently. A record that only one of them has is therefore no difference
    if it is a tombstone, or if a later record has its key. Only such keys are remembered. Nor is a record
    that cannot be copied a difference, because an operator must have skipped it.
    """

    def __init__(self, *, is_compacted: bool) -> None:
        self._is_compacted = is_compacted
        self._first = ""
        self._unmatched = UnmatchedKeys()

    def close(self) -> None:
        self._unmatched.close()

    @property
    def is_final(self) -> bool:
        """Whether a difference was found that no later record can explain."""
        return bool(self._first)

    @property
    def first(self) -> str:
        """A description of the first difference so far, or "" if there is none."""
        if self._first or (found := self._unmatched.first_value()) is None:
            return self._first
        offset, is_in_kafka = found
        return _only(offset, is_in_kafka=is_in_kafka) + (
            "" if is_in_kafka else ", whose key Kafka has deleted"
        )

    def compare(self, original: KafkaRecord | None, copy: KafkaRecord | None) -> None:
        """Compare Kafka's record with the mirror's at one offset. At most one of them is None."""
        record = original or copy
        assert record is not None
        self.supersede(record.key)
        if original is not None and copy is not None:
            if not _is_copy(original, copy):
                self._first = self._first or f"the records at offset {record.offset} differ"
            return
        if copy is None and not can_be_copied(record):
            return
        if not self._is_compacted:
            self._first = self._first or _only(record.offset, is_in_kafka=copy is None)
        elif record.key is not None and record.value is not None:
            self._unmatched.add([Unmatched(record.key, record.offset, copy is None, has_value=True)])

    def supersede(self, key: bytes | None) -> None:
        """Note that a later record has this key."""
        if self._is_compacted:
            self._unmatched.supersede([key])


def _only(offset: int, *, is_in_kafka: bool) -> str:
    return f"only {'Kafka' if is_in_kafka else 'the mirror'} has the record at offset {offset}"


def _is_copy(original: KafkaRecord, copy: KafkaRecord) -> bool:
    return (
        (original.key, original.value) == (copy.key, copy.value)
        and original.timestamp_ms in (copy.timestamp_ms, NO_TIMESTAMP)
        and list(original.headers) == list(copy.headers)
    )
