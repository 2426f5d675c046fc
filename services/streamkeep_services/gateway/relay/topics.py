"""Reads a topic from a cursor, without a group."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress

from streamkeep._cluster.client import Client
from streamkeep._cluster.cluster_view import TopicView
from streamkeep.consumer.partition_reader import UNKNOWN
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.consumer.starts import find_starts
from streamkeep.offsets import AtTime, OffsetQuestion, list_offsets
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import NoQuorumError, OffsetOutOfRangeError, StreamkeepError, TimedOutError
from streamkeep_services.gateway.relay.budget import MemoryBudget
from streamkeep_services.gateway.relay.cursors import MAX_PARTITIONS, Cursor
from streamkeep_services.gateway.relay.fetcher import BudgetFetcher
from streamkeep_services.gateway.relay.pages import PageFetcher
from streamkeep_services.gateway.relay.starts import Start

_PATIENCE_S = 3.0
"""How long partitions without a leader may delay the start of the others."""


class TopicReader:
    """Reads these partitions of a topic, or by default all, including those that are added later.

    It never skips a record: if the next ones are gone, or those before the cursor have been replaced, it
    raises OffsetOutOfRangeError. Call `open` first, and `close` in any case. After an error, continue
    with a new reader from the last cursor that was obtained before it. A reader that `is_page` leaves
    what it has fetched to the next one.
    """

    def __init__(
        self,
        client: Client,
        budget: MemoryBudget,
        topic: str,
        partitions: Iterable[int] = (),
        *,
        is_page: bool = False,
    ) -> None:
        self._client, self._topic, self._topic_id = client, topic, b""
        self._cluster_epoch = 0
        self._chosen = tuple(sorted(set(partitions)))
        self._fetcher = (PageFetcher if is_page else BudgetFetcher)(client, budget)
        self._is_page = is_page
        self._unread: dict[TopicPartition, int] = {}
        """The partitions that have not caught up, with their ends at the start, or UNKNOWN."""

    async def open(self, start: Start | str) -> None:
        """Begin at `start`, once the brokers have checked it and the access."""
        start = Start(start) if isinstance(start, str) else start
        cursor = Cursor.parse(str(start.place), self._chosen) if start.is_cursor else None
        metadata = self._client.metadata
        view = await metadata.current_topic(self._topic, timeout_s=self._client.request_timeout_s)
        if cursor is not None and not self._fits(cursor, view):
            view = await self._confirm(cursor)
        self._topic_id, self._cluster_epoch = view.topic_id, metadata.view.cluster_epoch
        self._assign(view, await self._look_up(view, start) if cursor is None else cursor.positions)
        is_answered = await self._fetcher.until_answered(any, self._client.request_timeout_s)
        if not await self._fetcher.until_answered(all, _PATIENCE_S):
            self._check_leader_epochs(view)
        for reader in self._fetcher.readers.values():
            if reader.failure is not None:
                raise reader.failure
        if not is_answered:
            raise TimedOutError(f"no broker has answered for topic '{self._topic}'", advice="Try again.")
        self._fetcher.order_turns(continues=start.is_cursor or bool(start.offsets))
        if not self._is_page and start != Start("latest"):
            await self._find_ends()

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

    def has_caught_up(self) -> bool:
        """Return whether `take` has returned every record that was acknowledged before `open`."""
        for each, end in list(self._unread.items()):
            reader = self._fetcher.readers[each]
            self._unread[each] = reader.high_watermark if end == UNKNOWN else end
            if 0 <= self._unread[each] <= reader.position:
                del self._unread[each]
        return not self._unread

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

    async def _look_up(self, view: TopicView, start: Start) -> dict[int, tuple[int, int]]:
        for number in start.offsets:
            view.partition(number)
            if self._chosen and number not in self._chosen:
                raise ValueError(f"partition {number} has a start offset, but is not among the chosen ones")
        positions = {number: (offset, 0) for number, offset in start.offsets.items()}
        others = [each for each in self._partitions(view) if each.partition not in positions]
        client, timeout_s = self._client, self._client.request_timeout_s
        if isinstance(start.place, int):
            times = dict.fromkeys(others, AtTime(start.place))
            found = await find_starts(client, times, timeout_s=timeout_s, isolation="read_committed")
            return positions | {each.partition: (offset, 0) for each, offset in found.items()}
        question: OffsetQuestion = "latest" if start.place == "latest" else "earliest"
        questions = dict.fromkeys(others, question)
        answers = await list_offsets(client, questions, timeout_s=timeout_s, isolation="read_committed")
        for each, answer in answers.items():
            if isinstance(answer, StreamkeepError):
                raise answer
            positions[each.partition] = answer.offset, answer.leader_epoch if question == "latest" else 0
        return positions

    async def _find_ends(self) -> None:
        """Ask for confirmed ends, because a new leader's first watermark can be too low.

        A partition that gives none must not delay the others, so its watermark has to do.
        """
        readers = self._fetcher.readers
        self._unread = dict.fromkeys(readers, UNKNOWN)
        asked: dict[TopicPartition, OffsetQuestion] = {
            each: "latest" for each, reader in readers.items() if reader.end_offset != UNKNOWN
        }
        ends = await list_offsets(self._client, asked, timeout_s=_PATIENCE_S)
        self._unread |= {each: it.offset for each, it in ends.items() if not isinstance(it, StreamkeepError)}

    def _assign(self, view: TopicView, positions: Mapping[int, tuple[int, int]]) -> None:
        """Add the partitions that are not read yet. One without a position is new, and starts at 0."""
        readers = dict(self._fetcher.readers)
        for each in self._partitions(view):
            if each not in readers:
                offset, epoch = positions.get(each.partition, (0, 0))
                readers[each] = self._fetcher.new_reader(
                    each, self._topic_id, offset, 0, null_headers=True, last_read_epoch=epoch
                )
                readers[each].position_epoch = epoch
        self._fetcher.assign(list(readers.values()))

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
