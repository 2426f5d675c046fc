"""Connects a group or transaction host (a `Host`) to the partitions of its internal topic.

When this broker becomes a partition's leader, the host's `elected` is called, then `replay` with the existing
records, oldest first, and then `restore` and `loaded`. `resigned` is called when the leadership ends, which
may be at any time after `elected`. A new leader epoch on the same broker causes `resigned` followed by
`elected`.

Only records below the high watermark are replayed, and `loaded` is called only once the watermark has passed
all records of earlier epochs, so replayed state is never rolled back.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext
from functools import partial
from typing import Any

from streamkeep_broker.hosting.host import Host
from streamkeep_broker.hosting.store import Record
from streamkeep_broker.log.read import ReadCursor
from streamkeep_broker.replication.leadership_check import LeadershipCheck
from streamkeep_broker.replication.leading.leadership import Leadership
from streamkeep_broker.replication.own_appends import AwaitedAppend
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_broker.replication.read_failures import read_failure
from streamkeep_common.errors import NotLeaderError, StreamkeepError
from streamkeep_common.records import decode_batch, encode_batch
from streamkeep_common.records.frame import produced_header
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import AutoResetEvent, cancel_and_wait, run_watched
from streamkeep_proto.v1.records_pb2 import LogSegment

REPLAYED_AT_ONCE_BYTES = 32 << 10
"""The number of bytes replayed before yielding to the event loop. That can be 500 batches."""
RETRY_S = 0.5
"""The delay before retrying a failed read of an internal topic."""

NO_PRODUCER = 0
"""The producer id of the broker's own writes. They are never retried, so they need no duplicate check."""


class InternalTopic:
    """Tells `host` when this broker starts or stops leading a partition of an internal topic.

    `host` is the group or transaction host that stores its state in the topic.
    """

    def __init__(
        self,
        host: Host[Any],
        *,
        partitions: Partitions,
        leadership_check: LeadershipCheck,
        clock: Clock,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._host = host
        self._partitions = partitions
        self._leadership_check = leadership_check
        self._clock = clock
        self._on_failure = on_failure
        self._is_started = False
        self._logs: dict[int, _LeaderLog] = {}
        self._loads: dict[int, asyncio.Task[None]] = {}
        self._turn = asyncio.Lock()

    def start(self) -> None:
        """Start reporting leadership changes to the coordinator. Calling this again has no effect."""
        if not self._is_started:
            self._is_started = True
            self._partitions.on_leadership.append(self._leadership_changed)
            for partition in self._partitions:
                self._leadership_changed(partition)

    async def stop(self) -> None:
        """Disconnect the group or transaction host from this topic. Later appends are rejected."""
        if self._is_started:
            self._partitions.on_leadership.remove(self._leadership_changed)
        for log in self._logs.values():
            log.close()
        await cancel_and_wait(*self._loads.values())

    def _leadership_changed(self, partition: Partition) -> None:
        if partition.log.topic != self._host.topic:
            return
        number = partition.log.partition
        before = self._logs.get(number)  # may belong to a deleted topic with the same name
        if before is not None and (before.partition is partition or partition.leads):
            self._logs.pop(number).close()
            self._loads.pop(number).cancel()
            self._host.resigned(number)
        if partition.leadership is not None:
            log = self._logs[number] = _LeaderLog(
                partition, partition.leadership, self._leadership_check, self._clock
            )
            self._host.elected(number, log)
            self._loads[number] = run_watched(self._load(number, log), self._on_failure)

    async def _load(self, number: int, log: _LeaderLog) -> None:
        await log.replay(partial(self._host.replay, number), self._turn)
        await self._host.restore(number)
        self._host.loaded(number)


class _LeaderLog:
    """Reads and appends to one partition of an internal topic while this broker leads it."""

    # Only replicated records may be loaded. While loading, this object registers as a reader of the
    # partition, to be told when the high watermark moves.

    def __init__(
        self,
        partition: Partition,
        leadership: Leadership,
        leadership_check: LeadershipCheck,
        clock: Clock,
    ) -> None:
        self.partition = partition
        self.leader_epoch = leadership.leader_epoch
        self._epoch_start_offset = leadership.epoch_start_offset
        self._leadership_check = leadership_check
        self._clock = clock
        self._watermark_moved = AutoResetEvent()
        self._is_closed = False
        partition.add_reader(self)

    async def replay(self, apply: Callable[[Iterable[Record]], None], turn: asyncio.Lock) -> None:
        """Pass the records from before this leader epoch to `apply`, one batch at a time.

        Waits for each batch to be replicated first. The partitions that load together share `turn`, so that
        only one continues in each iteration of the event loop. Otherwise they would hold up the heartbeats.
        """
        log = self.partition.log
        offset, cursor = log.log_start_offset, ReadCursor(verifies_all=True)
        while offset < self._epoch_start_offset:
            offset = max(offset, log.log_start_offset)
            end_offset = min(log.high_watermark, self._epoch_start_offset)
            if offset >= end_offset:
                await self._watermark_moved.wait()
                continue
            try:
                data, offset = await log.read(
                    offset, max_bytes=REPLAYED_AT_ONCE_BYTES, end_offset=end_offset, cursor=cursor
                )
            except (StreamkeepError, OSError) as error:
                read_failure(self.partition, error)
                await self._clock.sleep(RETRY_S)
                continue
            for batch in LogSegment.FromString(data).batches:
                if batch.record_count:  # compaction leaves empty batches
                    records = decode_batch(batch, check=False)
                    keys = records.keys or [None] * len(records.values)
                    apply((key or b"", value) for key, value in zip(keys, records.values, strict=True))
            async with turn if offset < end_offset else nullcontext():
                await asyncio.sleep(0)
        self.partition.remove_reader(self)

    def close(self) -> None:
        self._is_closed = True
        self.partition.remove_reader(self)

    # --- ShardLog ---

    @property
    def may_be_replaced(self) -> bool:
        return self._leadership_check.may_be_replaced(self.partition)

    def append(self, records: Sequence[Record]) -> asyncio.Future[int]:
        self._check_open()
        pending = AwaitedAppend()
        batch = encode_batch(
            keys=[key for key, _ in records],
            values=[value for _, value in records],
            timestamps_ms=self._clock.now_ms(),
            producer_id=NO_PRODUCER,
            producer_epoch=0,
            base_sequence=0,
        )
        payload = b"".join(batch.records)
        self.partition.append(
            produced_header(batch.produced, payload), payload, leader_epoch=0, pending=pending, is_own=True
        )
        if pending.error is not None and pending.base_offset < 0:
            pending.stored.cancel()  # it may be completed later, and nothing awaits it
            raise pending.error
        return pending.stored

    async def confirm(self) -> None:
        self._check_open()
        pending, leadership = AwaitedAppend(), self.partition.check_leads(self.leader_epoch)
        leadership.wait(pending, self.partition.log.log_end_offset)
        leadership.check_waiters()
        await pending.stored
        await self._leadership_check.confirm(self.partition, self.leader_epoch)

    def _check_open(self) -> None:
        if self._is_closed:
            raise NotLeaderError(
                f"this broker does not lead {self.partition.name} in leader epoch {self.leader_epoch}"
            )
        self._leadership_check.check_not_replaced(self.partition)

    # --- Reader ---

    def moved(self) -> None:
        self._watermark_moved.set()

    def ended(self, error: StreamkeepError) -> None:
        """Do nothing, because `InternalTopic` learns of lost leadership through its own callback."""

    def image_changed(self) -> None:
        """Do nothing, because metadata changes do not affect the loading of the partition's records."""
