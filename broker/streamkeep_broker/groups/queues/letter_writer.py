"""Writes the dead letters of a share group's queue, and only then finishes their records.

Until then the records stay in the queue's stored state, so a new host takes over. It may repeat a letter.
Without a dead-letter topic, those that reached the delivery limit stay there, and nothing is copied.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Sequence
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import Final, NamedTuple, Protocol

from streamkeep_broker.groups.queues.dispatcher import Dispatcher
from streamkeep_broker.groups.queues.frames import Frame
from streamkeep_broker.groups.queues.reader import TopicReader
from streamkeep_broker.groups.queues.state import REJECTED, UNDELIVERABLE, QueueState, Range
from streamkeep_broker.groups.shares import calls
from streamkeep_broker.groups.shares.configs import DELIVERY_LIMIT
from streamkeep_broker.groups.shares.letters import (
    Destination,
    Letter,
    check_setters,
    encode_letters,
    letter_headers,
)
from streamkeep_broker.groups.store import GroupEnvironment, GroupStore
from streamkeep_common.errors import (
    BatchTooLargeError,
    InvalidBatchError,
    StreamkeepError,
    TimedOutError,
    UnknownTopicError,
)
from streamkeep_common.image import TopicImage
from streamkeep_common.limits import KIB
from streamkeep_common.queues import consecutive
from streamkeep_common.settings import TopicSettings
from streamkeep_common.share_groups import COPY_RECORD, DEAD_LETTER_TOPIC, describe_offsets, share_queue_name
from streamkeep_common.tasks import AutoResetEvent
from streamkeep_proto.v1.groups_pb2 import ConfigSetter
from streamkeep_proto.v1.queues_pb2 import QueueDefinition

BATCH_BYTES: Final = 256 * KIB
GATHER_S: Final = 0.02
"""The pause between passes, in which further records gather. It doubles while passes fail."""
MAX_RETRY_S: Final = 2.0
READ_TIMEOUT_S: Final = 3.0
WARNING_INTERVAL_S: Final = 10.0
_KEPT: Final = (
    "they reached the delivery limit, and the group has no dead-letter topic; `streamctl queue redrive {0}` "
    "delivers them again, and `streamctl queue discard {0}` drops them"
)
_NOWHERE: Final[tuple[int, int]] = -1, -1

_logger = logging.getLogger(__name__)


class Queue(Protocol):
    """What the writer needs of a `HostedQueue`."""

    definition: QueueDefinition
    state: QueueState
    dispatcher: Dispatcher
    reader: TopicReader

    def wake(self) -> None: ...

    def flush(self) -> None: ...


class _Plan(NamedTuple):
    """The group's configs for one pass."""

    destination: Destination
    setters: Sequence[ConfigSetter]
    delivery_limit: int


class LetterWriter:
    """Works through one queue's undeliverable records in passes. Call `wake` when there may be new ones."""

    def __init__(self, queue: Queue, store: GroupStore, environment: GroupEnvironment) -> None:
        self.problem = ""
        """Why the last pass has left records waiting."""
        self._queue = queue
        self._store = store
        self._environment = environment
        self._clock = environment.clock
        self._group, self._source = queue.definition.share_group, queue.definition.topic
        self._kept = _KEPT.format(share_queue_name(self._group, self._source))
        self._woken = AutoResetEvent()
        self._fetched = AutoResetEvent()
        self._wanted = _NOWHERE
        """The partition and offset of the record that is being copied."""
        self._frame: Frame | None = None
        self._next_warning_s = -float("inf")

    def wake(self) -> None:
        if self._queue.state.undeliverable:
            self._woken.set()

    def fetched(self) -> None:
        """Take the wanted batch as it arrives, because a full cache may evict it at once."""
        if self._wanted != _NOWHERE and self._take_frame() is not None:
            self._fetched.set()

    async def run(self) -> None:
        pause_s = GATHER_S
        while await self._woken.wait():
            while self._queue.state.undeliverable:
                self._report(await self._pass())
                self._wanted, self._frame = _NOWHERE, None
                pause_s = min(2 * pause_s, MAX_RETRY_S) if self.problem else GATHER_S
                await self._clock.sleep(pause_s)
            self.problem = ""

    def _report(self, problem: str) -> None:
        is_known, self.problem = self.problem == problem == self._kept, problem
        if problem and not is_known and (now_s := self._clock.monotonic()) >= self._next_warning_s:
            self._next_warning_s = now_s + WARNING_INTERVAL_S
            _logger.warning(
                "share group %s keeps records of %s waiting: %s", self._group, self._source, problem
            )

    async def _pass(self) -> str:
        """Try each record once, and return the first problem. One partition's does not stop the others."""
        try:
            if await self._keeps_all():
                self._queue.dispatcher.expire_exhausted()
                self._queue.wake()
                return self._kept
            ranges = [each for each in self._queue.state if each.state in UNDELIVERABLE]
            self._queue.flush()
            await self._store.wait_until_stored()  # Otherwise a record with a letter could come again.
            configs = await calls.describe_configs(self._environment.peers, self._group)
        except StreamkeepError as error:
            return f"cannot read the group's configs: {error.message}"
        limit = int(configs.configs.get(DELIVERY_LIMIT, self._environment.share_delivery_limit))
        plan, problems = _Plan(Destination.of(configs.configs), configs.setters, limit), []
        for partition, found in groupby(ranges, key=attrgetter("partition")):
            try:
                if plan.destination.topic:
                    await self._write_all(plan, partition, list(found))
                else:
                    self._drop([each for each in found if each.state == REJECTED])
            except StreamkeepError as error:
                problems.append(f"cannot write to topic {plan.destination.topic}: {error.message}")
        return problems[0] if problems else ""

    async def _keeps_all(self) -> bool:
        """Return whether there is nothing to write or drop. That can last for weeks, so it must be cheap."""
        if self._queue.state.records[REJECTED]:
            return False
        return not (await calls.read_configs(self._environment.peers, self._group)).get(DEAD_LETTER_TOPIC)

    def _drop(self, ranges: Sequence[Range]) -> None:
        """Give up on rejected records whose group no longer has a dead-letter topic."""
        if ranges:
            _logger.warning(
                "share group %s dropped records that were rejected: %s-%d offsets %s (its dead-letter topic "
                "was unset)",
                self._group,
                self._source,
                ranges[0].partition,
                describe_offsets((each.start, each.end) for each in ranges),
            )
        self._queue.dispatcher.finish_undeliverable((each[:3] for each in ranges), has_letters=False)
        self._queue.wake()

    async def _write_all(self, plan: _Plan, partition: int, ranges: Sequence[Range]) -> None:
        limit_bytes = min(BATCH_BYTES, TopicSettings.of(self._find_topic(plan).settings).max_batch_bytes // 2)
        too_large = None
        async for letters in self._batches(plan, ranges, limit_bytes):
            try:
                await self._write(plan, partition, letters, limit_bytes)
            except BatchTooLargeError as error:
                too_large = too_large or BatchTooLargeError(
                    f"the copy of offset {letters[0].offset} in {self._source}-{partition} is too large "
                    f"({error.message}); raise the topic's max_batch_bytes, or unset {COPY_RECORD}"
                )
        if too_large is not None:
            raise too_large

    async def _write(self, plan: _Plan, partition: int, letters: Sequence[Letter], limit_bytes: int) -> None:
        batch = encode_letters(letters, self._clock.now_ms(), limit_bytes)
        topic = self._find_topic(plan)
        if topic.name != self._source:  # A record of that topic is a letter already, and would loop forever.
            await calls.write_letters(self._environment.peers, topic, partition, batch)
        self._finish(partition, letters)

    def _finish(self, partition: int, letters: Sequence[Letter]) -> None:
        runs = consecutive([each.offset for each in letters])
        self._queue.dispatcher.finish_undeliverable(((partition, *each) for each in runs), has_letters=True)
        self._queue.wake()

    def _find_topic(self, plan: _Plan) -> TopicImage:
        """Return the dead-letter topic, if the setters' rights allow a write to it now."""
        topics = self._environment.topics
        check_setters(topics, plan.setters, self._source, plan.destination)
        if (topic := topics.image.topic(plan.destination.topic)) is None:
            raise UnknownTopicError("it does not exist; create it with share_dead_letters=on")
        return topic

    async def _batches(
        self, plan: _Plan, ranges: Sequence[Range], limit_bytes: int
    ) -> AsyncIterator[list[Letter]]:
        """Yield the letters in lists, which exceed the limit only if they have a single one."""
        letters: list[Letter] = []
        size_bytes = 0
        for each in ranges:
            count = min(each.failures + each.losses + 1, plan.delivery_limit)
            describe = partial(
                letter_headers, self._group, delivery_count=count, is_rejected=each.state == REJECTED
            )
            for offset in range(each.start, each.end):
                key, value = (
                    await self._read(each.partition, offset) if plan.destination.copies else (None, None)
                )
                letter = Letter(offset, key, value, describe((self._source, each.partition, offset)))
                if letters and size_bytes + letter.size_bytes > limit_bytes:
                    yield letters
                    letters, size_bytes = [], 0
                letters.append(letter)
                size_bytes += letter.size_bytes
        yield letters

    async def _read(self, partition: int, offset: int) -> tuple[bytes | None, bytes | None]:
        """Return a record's key and value, or neither if it has been deleted or cannot be decoded."""
        frame = await self._fetch(partition, offset)
        try:
            return (None, None) if frame is None else frame.key_and_value(offset)
        except InvalidBatchError as error:
            _logger.warning("cannot copy offset %d of %s-%d: %s", offset, self._source, partition, error)
            return None, None

    async def _fetch(self, partition: int, offset: int) -> Frame | None:
        held = self._frame
        if (
            held is not None
            and self._wanted[0] == partition
            and held.base_offset <= offset < held.next_offset
        ):
            return held
        self._wanted, self._frame = (partition, offset), None
        deadline_s = self._clock.monotonic() + READ_TIMEOUT_S
        while (frame := self._take_frame()) is None:
            source = self._queue.reader.sources.get(partition)
            if source is not None and offset < source.log_start_offset:
                return None
            if self._clock.monotonic() >= deadline_s:
                raise TimedOutError(f"cannot read offset {offset} of {self._source}-{partition} to copy it")
            await self._fetched.wait(READ_TIMEOUT_S / 10)
        return frame

    def _take_frame(self) -> Frame | None:
        if self._frame is None:
            self._frame = self._queue.reader.old_frame(*self._wanted)
        return self._frame
