"""The test driver, which runs an application without a broker, a thread or a real clock."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import repeat
from typing import Any

import msgspec

from streamkeep.datatypes.defaults import with_defaults
from streamkeep.producer.arguments import HeadersArgument, header_pairs
from streamkeep.streams.codecs import UNTYPED, Codec, codec_of, skipping_none
from streamkeep.streams.engine.context import Write
from streamkeep.streams.engine.stateless import Record
from streamkeep.streams.engine.step import Step
from streamkeep.streams.engine.watermarks import Watermark
from streamkeep.streams.memory_run import MemoryRun
from streamkeep.streams.metrics import Metrics
from streamkeep.streams.times import Duration, Instant, duration_ms, instant_ms


class Driver:
    """Sends records to an application under test and reads its output, like TopologyTestDriver. `app.test()`
    yields it. Each call returns when all its effects are committed.

    The driver serializes state and repartitioned values just as `App.run` does. A step that needs a `value=`
    type and lacks one therefore fails in tests too.
    """

    def __init__(self, run: MemoryRun, sources: Mapping[str, Step]) -> None:
        self._run = run
        self._sources = sources
        self._time = 0

    @property
    def metrics(self) -> Metrics:
        """Return the metrics of the test so far."""
        return self._run.environment.metrics

    def send(
        self,
        topic: str,
        value: object,
        *,
        key: object = None,
        at: Instant | None = None,
        headers: HeadersArgument | None = None,
        partition: int | None = None,
    ) -> None:
        """Append one record to a topic that the application reads. Bytes are sent unchanged, and a value of
        None is a tombstone. `at` is the timestamp. It defaults to the latest timestamp so far, or 0 for the
        first record."""
        source = self._sources.get(topic)
        if source is None:
            raise ValueError(f"the application reads {', '.join(self._sources)}, not '{topic}'")
        if partition is not None and not 0 <= partition < self._run.layout.topic_partitions[topic]:
            raise ValueError(f"topic '{topic}' has no partition {partition}: see app.test(partitions=)")
        time = self._time if at is None else instant_ms(at)
        self._time = max(self._time, time)
        self._run.note_time(time)
        pairs = [header_pairs(headers)] if headers else None
        self._run.write(
            Write(
                topic, [_encoded(source.key, key)], [_encoded(source.value, value)], [time], pairs, partition
            )
        )
        self._run.settle()
        self._run.note_time(self._event_time())

    def advance(self, by: Duration) -> None:
        """Advance event time, which closes windows and fires timers, and advance the wall clock as much.

        The event time of every input partition is set to the latest event time of any of them, plus `by`.
        Without this call, a partition that has received no record holds back event time.
        """
        by_ms = duration_ms(by, "by")
        sources = [each for task in self._run.tasks.values() for each in task.sources]
        self._time = self._event_time() + by_ms
        self._run.advance_clock(by_ms)
        for step in self._run.layout.in_flow_order():
            for source in (each for each in sources if each.step is step):
                source.time = max(source.time, self._time)
                source.emit_watermark(Watermark(source.time))
                self._run.settle()

    def advance_clock(self, by: Duration) -> None:
        """Advance only the wall clock, which fires the timers that were set with `clock="wall"`. The clock
        starts at `app.test(now=)`. Without that, the timers' results are dated from the latest record.
        """
        self._run.advance_clock(duration_ms(by, "by"))

    def end(self) -> None:
        """Signal the end of the input, as in `run(until="end")`: all windows close and all pending
        event-time timers fire.
        """
        self._run.finish()

    def restart(self) -> None:
        """Simulate an application restart: start all tasks again from their committed state."""
        for spec in self._run.layout.tasks:
            self._run.start(spec)
        # A restarted step has lost its inputs' watermarks, so resend them, as a real run does periodically.
        for source in [each for task in self._run.tasks.values() for each in task.sources]:
            source.emit_watermark(Watermark(source.time))
        self._run.settle()

    def read(self, topic: str, *, key: Any = None, value: Any = None) -> list[tuple[Any, Any]]:
        """Return the keys and values of all records of a topic so far, decoded as the types `key` and
        `value`. By default a key is decoded as text, and a value as JSON, falling back to text and then to
        bytes."""
        return [(record.key, record.value) for record in self.records(topic, key=key, value=value)]

    def records(self, topic: str, *, key: Any = None, value: Any = None) -> list[Record[Any, Any]]:
        """Like `read`, but return whole `Record` objects, which include timestamps and headers."""
        known = (*self._run.layout.topic_partitions, *self._run.environment.options.own_topics)
        if topic not in known and not self._run.layout.graph.chooses_topics:
            raise ValueError(f"the application neither reads nor writes a topic '{topic}'")
        decode_key = skipping_none(_text_or_bytes if key is None else codec_of(key).decode)
        decode_value = skipping_none(_json_or_text if value is None else codec_of(value).decode)
        records: list[Record[Any, Any]] = []
        for write in self._run.topics[topic]:
            keys, values = map(decode_key, write.keys or repeat(None)), map(decode_value, write.values)
            records += map(
                Record,
                keys,
                values,
                write.times or repeat(self._time),
                map(tuple, write.headers or repeat(())),
            )
        return records

    def _event_time(self) -> int:
        return max(self._time, *(each.time for task in self._run.tasks.values() for each in task.sources))


def _encoded(codec: Codec, value: object) -> bytes | None:
    if value is None or isinstance(value, bytes):
        return value
    return (UNTYPED if codec.name == "bytes" else codec).encode(with_defaults(value))


def _text_or_bytes(data: bytes) -> str | bytes:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


def _json_or_text(data: bytes) -> Any:
    try:
        return msgspec.json.decode(data)
    except (UnicodeDecodeError, msgspec.DecodeError):
        return _text_or_bytes(data)
