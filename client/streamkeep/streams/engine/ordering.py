"""Operators that buffer records and release them in watermark order.

A record's watermark is the event time that its source partition had reached when the record was read.
"""

from __future__ import annotations

from bisect import bisect_right
from operator import itemgetter

from streamkeep.streams.codecs import msgpack_codec
from streamkeep.streams.engine.columns import Columns
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.messages import (
    RecordChunk,
    Row,
    encode_chunks,
)
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.state.timers import Timers
from streamkeep.streams.engine.step import Step
from streamkeep.streams.engine.watermarks import Frontier, Watermark
from streamkeep.streams.times import END_OF_TIME, NO_TIME

_watermark = itemgetter(3)


class InOrder(StatefulOperator):
    """Buffers each record until all upstream partitions have caught up with it in event time, and emits the
    records in watermark order.
    """

    # The state store holds the buffered records in sorted chunks, which are numbered consecutively.

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, msgpack_codec(RecordChunk))
        self._due = Timers()
        self._serial = 0

    def resume(self) -> None:
        for key, chunk in self.store.committed_items():
            self._due.set(key, _watermark(chunk.rows[0]))
            self._serial = max(self._serial, int.from_bytes(key))

    def receive(self, batch: Columns, side: int) -> None:
        if side == 0 and (rows := sorted(self.encode_rows(batch), key=_watermark)):
            for part, _ in encode_chunks(rows, RecordChunk):
                self._serial += 1
                self._put(self._serial.to_bytes(8), part)

    def on_time(self, time: int) -> None:
        released: list[Row] = []
        for key in sorted(key for _, key in self._due.pop_due(time)):
            rows = self.store.get(key).rows
            cut = bisect_right(rows, time, key=_watermark)
            released += rows[:cut]
            self._put(key, rows[cut:])
        if released:
            self.emit(self.decode_rows(sorted(released, key=_watermark)))

    def holds_results(self) -> bool:
        return bool(self._due)

    def finish(self) -> None:
        self.on_time(END_OF_TIME)

    def _put(self, key: bytes, rows: list[Row]) -> None:
        self.store.put(key, RecordChunk(rows) if rows else None)
        self._due.set(key, _watermark(rows[0]) if rows else None)


class WaitForTable(InOrder):
    """Delays a stream's records until the table that they will be joined with has caught up in event time."""

    # The table is the second input, and only its watermark is used. This step's event time never passes the
    # stream's watermark, even if the stream is idle and the table keeps advancing.

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context)
        self._both = Frontier(range(2))
        self._stream = Watermark(NO_TIME)

    def receive_watermark(self, watermark: Watermark, side: int) -> None:
        self._both.update(side, watermark)
        if side == 0:
            self._stream = watermark
        self.frontier.time = max(self.frontier.time, min(self._both.time, self._stream.time))
        self.on_time(self.frontier.time - 1)  # The table may get more updates of the same millisecond.
        if side == 0 or not self._stream.idle:  # Only the stream can confirm that it is idle.
            time = min(self.frontier.time, self._stream.time)
            self.emit_watermark(Watermark(time, self._stream.idle, max(0, time - self._stream.recorded)))
