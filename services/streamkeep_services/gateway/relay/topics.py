"""Reads a topic from a cursor, without a group."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Literal

from streamkeep._cluster.client import Client
from streamkeep._cluster.cluster_view import TopicView
from streamkeep.consumer.partition_reader import UNKNOWN, PartitionReader
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.offsets import list_offsets
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import NoQuorumError, OffsetOutOfRangeError, StreamkeepError, TimedOutError
from streamkeep_services.gateway.relay.budget import MemoryBudget
from streamkeep_services.gateway.relay.cursors import MAX_PARTITIONS, Cursor
from streamkeep_services.gateway.relay.fetcher import BudgetFetcher

_PATIENCE_S = 3.0
"""How long partitions without a leader may delay the start of the others."""


class TopicReader:
    """Reads these partitions of a topic, or by default all, including those that are added later.

    It never skips a record: if the next ones are gone, or those before the cursor have been replaced, it
    raises OffsetOutOfRangeError. Call `open` first, and `close` in any case. After an error, continue
    with a new reader from the last cursor that was obtained before it.
    """

    def __init__(
        self, client: Client, budget: MemoryBudget, topic: str, partitions: Iterable[int] = ()
    ) -> None:
        self._client, self._topic, self._topic_id = client, topic, b""
        self._cluster_epoch = 0
        self._chosen = tuple(sorted(set(partitions)))
        self._fetcher = BudgetFetcher(client, budget)

    async def open(self, start: str) -> None:
        """Begin at "earliest", "latest" or a cursor, once the brokers have checked it and the access."""
        cursor = None if start in ("earliest", "latest") else Cursor.parse(start, self._chosen)
        await self._client.metadata.learn([TopicPartition(self._topic, 0)], force=True)
        view = await self._client.metadata.topic(self._topic, timeout_s=self._client.request_timeout_s)
        if cursor is not None and not self._fits(cursor, view):
            view = await self._confirm(cursor)
        self._topic_id, self._cluster_epoch = view.topic_id, self._client.metadata.view.cluster_epoch
        if cursor is None:
            self._assign(view, await self._look_up(view, "latest" if start == "latest" else "earliest"))
        else:
            self._assign(view, cursor.positions)
        is_answered = await self._until_answered(any, self._client.request_timeout_s)
        if not await self._until_answered(all, _PATIENCE_S):
            self._check_leader_epochs(view)
        for reader in self._fetcher.readers.values():
            if reader.failure is not None:
                raise reader.failure
        if not is_answered:
            raise TimedOutError(f"no broker has answered for topic '{self._topic}'", advice="Try again.")
        self._fetcher.shuffle()

    async def close(self) -> None:
        await self._fetcher.close()

    @property
    def cursor(self) -> Cursor:
        """The position after the records that `take` has returned."""
        readers = self._fetcher.readers.items()
        positions = {each.partition: (reader.position, reader.position_epoch) for each, reader in readers}
        return Cursor(self._topic_id, self._cluster_epoch, self._chosen, positions)

    @property
    def is_at_end(self) -> bool:
        """Whether every partition has been read up to the end that its leader reported last."""
        return all(0 <= reader.end_offset <= reader.position for reader in self._fetcher.readers.values())

    async def take(self, max_records: int, timeout_s: float) -> list[ConsumedBatch]:
        """Wait until the cursor moves, or for `timeout_s`, and return the records that it has passed."""
        fetcher, moves = self._fetcher, self._fetcher.moves
        await asyncio.sleep(0)
        if not (batches := self._take_fetched(max_records)):
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    while not batches and fetcher.moves == moves:
                        await fetcher.wait()
                        batches = self._take_fetched(max_records)
        self._check_cluster_epoch()
        view = self._client.metadata.view.topics.get(self._topic)
        if (
            view
            and view.topic_id == self._topic_id
            and len(self._chosen or view.partitions) > len(fetcher.readers)
        ):
            self._assign(view, {})
        return batches

    def _fits(self, cursor: Cursor, view: TopicView) -> bool:
        origin = view.topic_id, self._client.metadata.view.cluster_epoch
        return (cursor.topic_id, cursor.cluster_epoch) == origin and max(cursor.positions) < len(
            view.partitions
        )

    async def _confirm(self, cursor: Cursor) -> TopicView:
        """Refuse a cursor for good only by current metadata. Another process may have had newer."""
        metadata = self._client.metadata
        if (error := await metadata.refresh(at_once=True)) or metadata.view.stale:
            raise error or NoQuorumError("without a quorum, the cursor cannot be checked")
        view = await metadata.topic(self._topic, timeout_s=self._client.request_timeout_s)
        if not self._fits(cursor, view):
            raise OffsetOutOfRangeError(
                f"the cursor is from another topic or cluster, or from before '{self._topic}' was recreated "
                "or the cluster was restored or recovered"
            )
        return view

    def _take_fetched(self, max_records: int) -> list[ConsumedBatch]:
        self._fetcher.allow(max_records)
        return list(iter(self._fetcher.take, None))

    def _partitions(self, view: TopicView) -> list[TopicPartition]:
        numbers = self._chosen or range(len(view.partitions))
        if len(numbers) > MAX_PARTITIONS:
            raise ValueError(
                f"choose at most {MAX_PARTITIONS} partitions of '{self._topic}', not {len(numbers)}"
            )
        for number in self._chosen:
            view.partition(number)
        return [TopicPartition(self._topic, number) for number in numbers]

    async def _look_up(
        self, view: TopicView, start: Literal["earliest", "latest"]
    ) -> dict[int, tuple[int, int]]:
        questions, timeout_s = dict.fromkeys(self._partitions(view), start), self._client.request_timeout_s
        answers = await list_offsets(self._client, questions, timeout_s=timeout_s, isolation="read_committed")
        positions = {}
        for each, answer in answers.items():
            if isinstance(answer, StreamkeepError):
                raise answer
            positions[each.partition] = answer.offset, answer.leader_epoch if start == "latest" else 0
        return positions

    def _assign(self, view: TopicView, positions: Mapping[int, tuple[int, int]]) -> None:
        """Add the partitions that are not read yet. One without a position is new, and starts at 0."""
        readers = dict(self._fetcher.readers)
        for each in self._partitions(view):
            if each not in readers:
                offset, epoch = positions.get(each.partition, (0, 0))
                readers[each] = PartitionReader(
                    each, self._topic_id, offset, 0, null_headers=True, last_read_epoch=epoch
                )
                readers[each].position_epoch = epoch
        self._fetcher.assign(list(readers.values()))

    async def _until_answered(self, enough: Callable[[Iterable[bool]], bool], timeout_s: float) -> bool:
        readers, answered = self._fetcher.readers.values(), self._fetcher.answered
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not enough(it.end_offset != UNKNOWN or it.failure is not None for it in readers):
                    answered.clear()
                    await answered.wait()
                return True
        return False

    def _check_cluster_epoch(self) -> None:
        """A cluster that was restored from its directories repeats leader epochs, so they prove nothing."""
        if self._cluster_epoch != self._client.metadata.view.cluster_epoch:
            raise OffsetOutOfRangeError(
                "the cluster has been recovered by force, so other records may have the cursor's offsets"
            )

    def _check_leader_epochs(self, view: TopicView) -> None:
        """Refuse a cursor from a history that the cluster has lost. Brokers would ask to retry it forever."""
        for each, reader in self._fetcher.readers.items():
            is_ahead = reader.position_epoch > view.partition(each.partition).leader_epoch
            if is_ahead and reader.end_offset == UNKNOWN and not self._client.metadata.view.stale:
                raise OffsetOutOfRangeError(f"{each} was restored from a copy that is older than the cursor")
