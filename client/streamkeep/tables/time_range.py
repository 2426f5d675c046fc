"""Selects exactly the records from `since` up to `until`, in any order of timestamps."""

from __future__ import annotations

from dataclasses import dataclass

from streamkeep.blocking import Client
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.tables.scanning import RangeReader, Ranges
from streamkeep.topic_partition import TopicPartition


@dataclass(frozen=True, slots=True)
class TimeRange:
    since_ms: int | None
    until_ms: int | None

    def select(self, batch: ConsumedBatch) -> ConsumedBatch:
        """Return the batch without its records of other times."""
        times = batch.timestamps_ms
        if not (self.since_ms or self.until_ms is not None) or (
            self._has(min(times)) and self._has(max(times))
        ):
            return batch
        rows = [row for row, time_ms in enumerate(times) if self._has(time_ms)]
        return ConsumedBatch(
            batch.topic_partition,
            offsets=[batch.offsets[row] for row in rows],
            timestamps_ms=[times[row] for row in rows],
            keys=None if batch.keys is None else [batch.keys[row] for row in rows],
            values=[batch.values[row] for row in rows],
            headers={new: batch.headers[row] for new, row in enumerate(rows) if row in batch.headers},
            leader_epoch=batch.leader_epoch,
            next_offset=batch.next_offset,
            size_bytes=batch.size_bytes,
            finished=batch.finished,
        )

    def ends(
        self, client: Client, reader: RangeReader, rest: Ranges
    ) -> tuple[dict[TopicPartition, int], int]:
        """Return the offset after each partition's last record of this range, and how many records were read.

        `rest` begins at the first records that have reached `until`. Brokers index only the greatest
        timestamps, so all of it must be read to find a late record.
        """
        ends, count = {at: offsets.start for at, offsets in rest.items()}, 0
        for batches in reader.read(client, rest):
            for batch in batches:
                count += len(batch)
                if min(batch.timestamps_ms) < (self.until_ms or 0) and (late := self.select(batch)):
                    ends[batch.topic_partition] = late.offsets[-1] + 1
        return ends, count

    def _has(self, time_ms: int) -> bool:
        return time_ms >= (self.since_ms or time_ms) and (self.until_ms is None or time_ms < self.until_ms)
