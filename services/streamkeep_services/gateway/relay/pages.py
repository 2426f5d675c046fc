"""Fetches for one page of a series, from what the earlier pages have fetched where it can.

Each page still subscribes at its cursor, so that a broker checks the caller's access and the position.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Any

from streamkeep.consumer.partition_reader import PartitionReader
from streamkeep_proto.v1.broker_pb2 import FetchedPartition
from streamkeep_services.gateway.relay.cache import CachedFetch
from streamkeep_services.gateway.relay.fetcher import BudgetFetcher


class _KeepingReader(PartitionReader):
    """Passes each intact response with records, and its offsets, to `keep`."""

    keep: Callable[[PartitionReader, range, FetchedPartition], None]

    def receive(self, fetched: FetchedPartition) -> None:
        start = self.fetch_offset
        super().receive(fetched)
        if self.fetch_offset > start and self.failure is None:
            self.keep(self, range(start, self.fetch_offset), fetched)

    def receive_again(self, message: bytes) -> None:
        watermarks = self.log_start_offset, self.end_offset, self.high_watermark
        super().receive(FetchedPartition.FromString(message))
        self.log_start_offset, self.end_offset, self.high_watermark = watermarks


class PageFetcher(BudgetFetcher):
    """Only a page that continues a series uses the cache, so that a new series sees a compaction."""

    _continues = False

    def new_reader(self, *arguments: Any, **options: Any) -> PartitionReader:
        reader = _KeepingReader(*arguments, **options)
        reader.keep = self._keep
        return reader

    def order_turns(self, *, continues: bool) -> None:
        """Once much is cached for the series, use that up first, or it would be dropped unread."""
        super().order_turns(continues=continues)
        self._continues = continues
        cached = {each: len(fetch.message) for each in self._low if (fetch := self._cached(each))}
        if sum(cached.values()) > self._budget.limit_bytes // 16:
            self._low = dict.fromkeys([*cached, *self._low])

    def _fetch(self, reader: PartitionReader) -> None:
        assert isinstance(reader, _KeepingReader)
        if (fetch := self._cached(reader)) is None:
            super()._fetch(reader)
            return
        reader.receive_again(fetch.message)
        self._restart(reader)  # The broker must continue after these records.
        self._count()
        self.offer(reader)

    def _cached(self, reader: PartitionReader) -> CachedFetch | None:
        return self._budget.cache.find(self._log(reader), reader.fetch_offset) if self._continues else None

    def _keep(self, reader: PartitionReader, offsets: range, fetched: FetchedPartition) -> None:
        now_s = self._client.clock.monotonic()
        self._budget.keep(CachedFetch(self._log(reader), offsets, fetched.SerializeToString(), now_s))

    def _log(self, reader: PartitionReader) -> Hashable:
        """Another leader may have other records, and another caller has its own quota."""
        epochs = self._client.metadata.view.cluster_epoch, self._routes[reader].leader_epoch
        return self._client, reader.topic_id, reader.topic_partition.partition, epochs
