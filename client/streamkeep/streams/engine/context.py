"""The context that the operators of one task share: state stores, pending output, and the error policy."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial
from typing import Any, NamedTuple

from streamkeep._topics.dead_letters import TRUNCATED
from streamkeep.datatypes.defaults import with_defaults
from streamkeep.producer.arguments import record_size
from streamkeep.serializers import SchemaRegistryError
from streamkeep.streams.codecs import encode_by_type
from streamkeep.streams.engine.calls import Caller
from streamkeep.streams.engine.columns import Columns, Headers
from streamkeep.streams.engine.lead_in import LeadIn
from streamkeep.streams.engine.pacing import UNPACED, Pacing
from streamkeep.streams.engine.partitioners import PartitionerWatch
from streamkeep.streams.engine.state.latest import LatestRows
from streamkeep.streams.engine.state.store import Backend
from streamkeep.streams.engine.step import Step
from streamkeep.streams.errors import ProcessingError, StateError
from streamkeep.streams.exact import PREFIX
from streamkeep.streams.losses import Loss
from streamkeep.streams.metrics import Metrics
from streamkeep.streams.options import Options
from streamkeep.streams.placement import Placements
from streamkeep.streams.published_types import without_types
from streamkeep.streams.times import NO_TIME
from streamkeep.streams.warning_codes import WarningCode, warn
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.limits import KIB, MAX_BATCH_BYTES, MAX_HEADERS_PER_RECORD
from streamkeep_common.records import FRAME_HEADER_BYTES
from streamkeep_common.topics import late_topic

_logger = get_logger(__name__)

_MAX_MESSAGE = 1_000
_WARNING_INTERVAL_MS = 10_000
_EXCERPT_BYTES = 64 * KIB


class Write(NamedTuple):
    """Serialized records to write to one topic. If `times` is None, they get the current time."""

    topic: str
    keys: Sequence[bytes | None] | None
    values: Sequence[bytes | None]
    times: Sequence[int] | None = None
    headers: Sequence[Headers] | None = None
    partition: int | None = None


@dataclass(slots=True)
class Environment:
    """The options, partition counts, global tables and metrics that all tasks of a process share."""

    options: Options
    partitions: Mapping[Step, int]
    """The number of tasks that run each step."""
    topic_partitions: Mapping[str, int]
    global_tables: Mapping[str, LatestRows]
    now_ms: Callable[[], int]
    caller: Caller
    on_skipped: Callable[[str], None]
    metrics: Metrics
    wall_clock_ms: Callable[[], int]
    """The clock of wall-clock timers. It equals `now_ms`, except in a test that was given no start time."""
    max_letter_bytes: int = MAX_BATCH_BYTES
    """The dead-letter topic's `max_batch_bytes`."""
    can_keep_late: Callable[[], bool] = lambda: True
    """Creates the topic of late records if it is missing, and says whether it may be written."""
    check_copy: Callable[[str], None] = lambda _topic: None
    """Ends the session if a table was empty at the start, and its first copy has begun since."""
    wall_shift_ms: int = 0
    """What is added to `wall_clock_ms` to date a timer's results, in a test that was given no start time."""
    earliest_windows: Mapping[Step, int] = field(default_factory=dict)
    """After a reset to a time, the start of each step's first window that has all its records."""
    missed_until: Mapping[str, int] = field(default_factory=dict)
    """As in `About`."""
    lead_in: LeadIn = field(default_factory=LeadIn)
    placements: Placements = field(default_factory=lambda: Placements({}))
    right_versions: Mapping[str, str] = field(default_factory=dict)
    """As in `FillPlan`."""
    misplaced: dict[str, str] = field(default_factory=dict)
    """Describes a key that another partitioner has placed, for each changelog whose queries are affected."""
    seen_keys: dict[Step, dict[bytes, bytes]] = field(default_factory=dict)
    """For each step, the serialized keys that it has recently seen, indexed by a form that equal keys share.

    This is used to detect equal keys that are serialized differently.
    """
    partitioners: dict[Step, PartitionerWatch] = field(default_factory=dict)
    are_groups_settled: bool = False
    """Whether the stored groups are known to be this program's, so that it answers for their failures."""
    warned_ms: dict[tuple[str, str], int] = field(default_factory=dict)

    def may_warn(self, problem: str, place: str) -> bool:
        """Return whether it is time to warn of a problem in a step or topic. The caller then logs it."""
        now_ms, last_ms = self.now_ms(), self.warned_ms.get((problem, place))
        if last_ms is not None and abs(now_ms - last_ms) < _WARNING_INTERVAL_MS:
            return False
        self.warned_ms[problem, place] = now_ms
        return True

    def latest_time(self) -> int:
        """Return the latest event time that is still plausible: the current time plus `max_clock_skew`. Any
        later time counts as being in the future.
        """
        return self.now_ms() + self.options.max_clock_skew_ms


class Phase(Enum):
    """What a task is doing. Only `Task.filling` changes it."""

    FILLING = auto()
    """It brings its stored rows up to date with the program. It reads no input, and defers no call."""
    RUNNING = auto()


@dataclass(slots=True)
class Context:
    """The state stores and pending output that the operators of one task share.

    `results` holds the records for output topics, and `internal` those for repartition topics. `backends`
    maps each changelog topic to its local store.
    """

    environment: Environment
    partition: int
    backends: Mapping[str, Backend]
    pacing: Pacing = UNPACED
    phase: Phase = Phase.RUNNING
    operators: dict[Step, Any] = field(default_factory=dict)
    unfilled: set[Step] = field(default_factory=set)
    """The steps that have yet to copy their tables' rows in the filling phase, and so need no corrections."""
    unwritten: set[Step] = field(default_factory=set)
    """The joins whose own functions have changed, and that have yet to rewrite all their results."""
    retries: set[str] = field(default_factory=set)
    """The changelogs of the joins that may have pending results, which the task's next start tries again."""
    results: list[Write] = field(default_factory=list)
    internal: list[Write] = field(default_factory=list)
    failed_offsets: dict[TopicPartition, int] = field(default_factory=dict)
    """The greatest offset of each input at which a record has failed."""
    losses: dict[str, Loss] = field(default_factory=dict)
    """The task's "skipped" records, its "dead letters", and the "late" records that no topic keeps."""
    resumed_time: int = NO_TIME
    """The event time that the task's sources had reached when it started."""

    def write(self, write: Write) -> None:
        self.results.append(write)
        self.environment.metrics.written += len(write.values)

    def keep_late(self, step: str, batch: Columns, indexes: Sequence[int], reason: str) -> bool:
        """Write late records in the form of dead letters. Return False if their topic cannot be written."""
        if not self.environment.can_keep_late():
            self._lose("late", len(indexes))
            return False
        facts = ({"step": step, "message": reason, "time": str(batch.times[each])} for each in indexes)
        letters = map(partial(_letter, batch, MAX_BATCH_BYTES), indexes, facts)
        keys, values, headers = zip(*letters, strict=True)
        topic = late_topic(self.environment.options.name)
        self.results.append(Write(topic, keys, values, headers=headers, partition=0))
        return True

    def count_failed(self, records: int) -> None:
        self.environment.metrics.failed += records
        self._lose("dead letters" if self.environment.options.dead_letter_topic else "skipped", records)

    def _lose(self, kind: str, records: int) -> None:
        self.losses[kind] = self.losses.get(kind, Loss()).plus(records, self.environment.now_ms())

    def postpone(self, step: str, key: object, error: Exception) -> None:
        """Warn of a row that has failed between two versions of the program. The caller tries it again."""
        if isinstance(error, SchemaRegistryError):
            raise error
        if self.environment.may_warn("postponed", step):
            warn(
                _logger,
                WarningCode.RECORD_FAILED,
                "step '%s' keeps the earlier result of rows that fail between two versions, such as "
                "that of key %r: %r. Each is tried again when it changes or its task starts. If this "
                "continues once all processes have the same code and constants, fix the function or the row.",
                step,
                key,
                error,
            )

    def fail(self, step: str, batch: Columns, index: int, error: Exception) -> None:
        """Apply the error policy to a record that failed: raise ProcessingError, skip it, or write a dead
        letter."""
        if isinstance(error, SchemaRegistryError):  # The record is not at fault, so it must not be skipped.
            raise error
        if isinstance(error, StateError):
            raise StateError(f"in step '{step}', {error.message}", advice=error.advice) from error
        facts = {"step": step, "type": type(error).__name__, "message": str(error)[:_MAX_MESSAGE]}
        if batch.origin is None:
            place = f"a record with key {batch.keys[index]!r}"
        else:
            name, offset = batch.origin.topic_partition, int(batch.origin.offsets[batch.row(index)])
            place = f"{name.topic}-{name.partition} at offset {offset}"
            self.failed_offsets[name] = max(offset, self.failed_offsets.get(name, -1))
        description = f"step '{step}' failed on {place}: {facts['type']}: {facts['message']}"
        options = self.environment.options
        if options.errors == "stop":
            raise ProcessingError(description) from error
        self.count_failed(1)
        if self.environment.may_warn("failed", step):
            self.environment.on_skipped(description)
        if options.dead_letter_topic is not None:
            key, value, headers = _letter(batch, self.environment.max_letter_bytes, index, facts)
            self.write(Write(options.dead_letter_topic, [key], [value], headers=[headers]))


def _letter(
    batch: Columns, max_bytes: int, index: int, facts: dict[str, str]
) -> tuple[bytes | None, bytes | None, Headers]:
    """Return the key, value and headers of a dead letter, or of an excerpt if it would be too large."""
    if batch.origin is None:
        key, value = _encode_or_repr(batch.keys[index]), _encode_or_repr(batch.values[index])
        value = value and without_types(value)  # It may be a stored row.
    else:
        (topic, partition), offsets, keys, values, decode = batch.origin
        row = batch.row(index)
        key, value = keys[row], _readable(values[row], decode)
        facts = facts | {"topic": topic, "partition": str(partition), "offset": str(offsets[row])}
    added = [(f"error.{name}", text.encode(errors="replace")) for name, text in facts.items()]
    headers, room = [*(batch.headers[index] if batch.headers else ()), *added], max_bytes - FRAME_HEADER_BYTES
    if record_size(value, key, tuple(headers)) > room or len(headers) > MAX_HEADERS_PER_RECORD:
        size = min(_EXCERPT_BYTES, room // 8)
        key, value = key and key[:size], value and value[:size]
        headers = [*((name, text[:size]) for name, text in added), (TRUNCATED, b"true")]
    return key, value, headers


def _readable(data: bytes | None, decode: Callable[[bytes], Any] | None) -> bytes | None:
    """Convert a value from the forms of internal topics to plain JSON, for a dead letter."""
    if data is None or decode is None:
        return data
    if not data.startswith(PREFIX):
        return without_types(data)
    try:
        return _encode_or_repr(decode(data))
    except ValueError:
        return data


def _encode_or_repr(value: Any) -> bytes | None:
    """Encode a key or value for a dead letter, falling back to its `repr` if it cannot be encoded."""
    try:
        return None if value is None else encode_by_type(with_defaults(value))
    except (TypeError, ValueError):
        return repr(value).encode(errors="replace")
