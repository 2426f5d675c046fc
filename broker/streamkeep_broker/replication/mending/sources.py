"""Asks the other copies of a partition for the batches of a hole: its replicas first, and then the bucket."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from functools import partial
from typing import NamedTuple

from streamkeep_broker.log.compaction.extent import Extent
from streamkeep_broker.log.leader_epochs import BrokenEpochsError, LeaderEpochs
from streamkeep_broker.log.mending.copies import PIECE_BYTES
from streamkeep_broker.log.mending.holes import Hole
from streamkeep_broker.log.segment.files import MAX_OFFSET
from streamkeep_broker.replication.mending.splicing import Filling, History, Target, filling_of
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.tier.downloads import Wake
from streamkeep_broker.tier.remote_log import RemoteLog
from streamkeep_broker.tier.state import SETTLED, UNSETTLED
from streamkeep_common.errors import StreamkeepError, UnavailableError, raise_if_error
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.replication_pb2 import ReadCopyRequest, ReadCopyResponse

ReadCopy = Callable[[int, ReadCopyRequest], Awaitable[ReadCopyResponse]]
"""Asks the broker with this id. Raises StreamkeepError."""


class UnfilledError(Exception):
    """No copy can fill a hole now. `is_lost` says that all have answered, and none has the records."""

    def __init__(self, offset: int, obstacles: Sequence[str]) -> None:
        super().__init__(f"offset {offset}: {'; '.join(obstacles) or 'no copy has it'}")
        self.is_lost = not obstacles


class _Offer(NamedTuple):
    """The batches that one copy has at the beginning of a hole, which may be none."""

    broker_id: int
    """0 for the bucket."""
    frames: bytes
    history: History


class Sources:
    """The copies from which one replica fills its holes. `replicas` are the brokers to ask, in order."""

    def __init__(self, partition: Partition, read_copy: ReadCopy) -> None:
        self._partition = partition
        self._read_copy = read_copy
        self.replicas: list[int] = []

    async def fetch(self, hole: Hole, cleaned_end: int) -> Filling:
        """Return the first batches of the hole from any copy whose batches fit. Raises UnfilledError.

        `cleaned_end` is that of the log with the batches that it has taken so far. A copy that lowers it is
        the last choice, because the log can then no longer take batches whose tombstones were dropped.
        """
        obstacles, fitting = list[str](), list[Filling]()
        async with aclosing(self._offers(hole, obstacles)) as offers:
            async for broker_id, frames, history in offers:
                try:
                    filling = filling_of(frames, history, self._target(cleaned_end), hole)
                except StreamkeepError as error:
                    obstacles.append(_unreadable(broker_id, error))
                    continue
                if filling.frames and filling.cleaned_end == cleaned_end:
                    self.replicas.sort(key=broker_id.__ne__)  # it probably has the next ones too
                    return filling
                if filling.frames:
                    fitting.append(filling)
                elif filling.refusal:
                    obstacles.append(f"the copy {_place(broker_id)} cannot be used: {filling.refusal}")
        if not fitting:
            raise UnfilledError(hole.offset, obstacles)
        return max(fitting, key=lambda each: each.cleaned_end)

    def _target(self, cleaned_end: int) -> Target:
        log = self._partition.log
        return Target(
            log.leader_epochs,
            log.compacted._replace(cleaned_end=cleaned_end),
            log.high_watermark,
            log.log_start_offset,
            log.log_end_offset,
            log.is_mirror,
        )

    async def _offers(self, hole: Hole, obstacles: list[str]) -> AsyncGenerator[_Offer, None]:
        """Read one copy after another, and add those that cannot be read to `obstacles`."""
        for broker_id in list(self.replicas):
            number, copies = 0, 1
            while number < copies:
                try:
                    response = await self._read_copy(broker_id, self._request(hole, number))
                    copies = response.copies
                    raise_if_error(response.error)
                    yield _Offer(broker_id, response.frames, _history(response))
                except StreamkeepError as error:
                    obstacles.append(_unreadable(broker_id, error))
                number += 1
        try:
            if offer := await self._read_bucket(hole):
                yield offer
        except StreamkeepError as error:
            obstacles.append(_unreadable(0, error))

    def _request(self, hole: Hole, copy: int) -> ReadCopyRequest:
        log = self._partition.log
        return ReadCopyRequest(
            topic_id=log.topic_id,
            partition=log.partition,
            copy=copy,
            offset=hole.offset,
            end_offset=hole.end_offset,
        )

    async def _read_bucket(self, hole: Hole) -> _Offer | None:
        """Return None if the bucket lacks the records. Raises StreamkeepError if that is unknown."""
        tier = self._partition.tier
        if tier is not None and tier.state in UNSETTLED:
            raise UnavailableError(tier.recovery_problem)
        if tier is None or tier.state not in SETTLED:
            return None
        try:
            return await tier.remote.wait_for(partial(_uploaded, tier.remote, hole.offset))
        except DamagedObjectError as error:
            tier.note_damage(error, hole.offset)
            return None


def _uploaded(remote: RemoteLog, offset: int, wake: Wake) -> _Offer | None:
    """Only committed records are uploaded. Nothing says how far their leader had cleaned them."""
    if not remote.pointer.start_offset <= offset < remote.pointer.end_offset:
        return None
    manifest, epochs = remote.manifest(wake), LeaderEpochs()
    piece, _ = remote.read(offset, max_bytes=PIECE_BYTES, end_offset=MAX_OFFSET, wake=wake)
    for each in manifest.epochs:
        epochs.note_record(each.leader_epoch, each.start_offset)
    return _Offer(0, piece.data, History(epochs, Extent(0, 0, manifest.compacted_end), manifest.end_offset))


def _history(response: ReadCopyResponse) -> History:
    try:
        epochs = LeaderEpochs.decode(response.leader_epochs)
    except BrokenEpochsError:  # the batches carry their own, which is usually enough
        epochs = LeaderEpochs()
    extent = Extent(response.cleaned_end, 0, response.compacted_end)
    return History(epochs, extent if response.HasField("compacted_end") else None, response.high_watermark)


def _place(broker_id: int) -> str:
    return f"on broker {broker_id}" if broker_id else "in the bucket"


def _unreadable(broker_id: int, error: StreamkeepError) -> str:
    return f"the copy {_place(broker_id)} could not be read: {error.message}"
