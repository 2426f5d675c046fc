"""Says when the offsets that `since` and `until` select are not exactly the records of that time."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass

from streamkeep.blocking import Client
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.datatypes.time_bounds import Stray, exact_condition, first_before, late_searches, time_text
from streamkeep.tables.notices import Notice
from streamkeep.tables.scanning import SAMPLE_BYTES, RangeReader, Ranges, value_bytes
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import ClosedError, StreamkeepError
from streamkeep_common.limits import KIB

_PROBE_BUFFER_BYTES = 64 * KIB
_WINDOW_BYTES = SAMPLE_BYTES // 16
"""The most that is read of one window of all partitions together, apart from a batch of each."""
_MAX_OVERRUN = 10_000
"""How many offsets after a window are examined too, if they have arrived in its last batch."""


@dataclass(frozen=True, slots=True)
class TimeRange:
    since_ms: int | None
    until_ms: int | None

    def early_notice(self, batches: Sequence[ConsumedBatch]) -> Notice | None:
        """Return the warning for the first of these records that is from before `since`, if any is."""
        for batch in batches:
            if self.since_ms and (stray := first_before(self.since_ms, batch.offsets, batch.timestamps_ms)):
                return self.stray_notice(batch.topic_partition, stray, "`since` includes earlier records")
        return None

    def stray_notice(self, at: TopicPartition, stray: Stray, effect: str) -> Notice:
        return Notice(
            f"the timestamps of topic {at.topic} are out of order, so {effect}: partition {at.partition}, "
            f"offset {stray.offset} is from {time_text(stray.timestamp_ms)}; {self.advice}"
        )

    @property
    def advice(self) -> str:
        bounds = "`since`" if self.until_ms is None else "`until`"
        condition = exact_condition(self.since_ms, self.until_ms)
        return f"for the exact range, leave out {bounds} and filter by {condition}"


class CutOff:
    """What a table must say about `rest`, the offsets that `until` cuts off its partitions."""

    def __init__(self, times: TimeRange, rest: Ranges, *, is_compacted: bool) -> None:
        self.records_sampled = 0
        self._times, self._rest, self._is_compacted = times, rest, is_compacted
        self._searches = late_searches(rest, times.until_ms or 0)
        self._failure: StreamkeepError | None = None

    def search(self, client: Client, reader: RangeReader) -> None:
        """Sample the offsets for late records. The table does not need them, so a failure is a warning."""
        try:
            while windows := {at: it for at, each in self._searches.items() if (it := each.next_window())}:
                self._read(client, reader, windows)
        except ClosedError:
            raise
        except StreamkeepError as error:
            self._failure = error

    def _read(self, client: Client, reader: RangeReader, windows: Ranges) -> None:
        sizes, share_bytes = Counter[TopicPartition](), _WINDOW_BYTES // len(windows)
        ranges = {
            at: range(it.start, min(it.stop + _MAX_OVERRUN, self._rest[at].stop))
            for at, it in windows.items()
        }
        done: set[TopicPartition] = set()
        for batches in reader.read(
            client, ranges, has_enough=lambda at: at in done, buffer_bytes=_PROBE_BUFFER_BYTES
        ):
            for batch in batches:
                self._searches[at := batch.topic_partition].add(batch.offsets, batch.timestamps_ms)
                sizes[at] += value_bytes(batch)
                self.records_sampled += len(batch)
                if sizes[at] >= share_bytes or batch.offsets[-1] >= windows[at][-1]:
                    done.add(at)

    def notices(self, partitions: Container[TopicPartition]) -> Iterator[Notice]:
        """Yield the warnings for a read of these partitions."""
        if not (cut := [at for at in self._searches if at in partitions]):
            return
        if self._is_compacted:
            yield Notice(
                f"topic {cut[0].topic} is compacted and has records after `until`, so the answer lacks any "
                "earlier record that compaction has removed in their favor; to query past states, keep the "
                "history in a topic that is not compacted"
            )
        if late := [(at, stray) for at in cut if (stray := self._searches[at].found)]:
            yield self._times.stray_notice(*late[0], "`until` cuts off records from before that time")
        elif self._failure:
            yield Notice(
                f"the records of topic {cut[0].topic} after `until` could not be checked for timestamps that "
                f"are out of order ({self._failure.message}); {self._times.advice}"
            )
