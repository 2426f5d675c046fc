"""Hashes the last value of each key in a log, off the event loop, while the broker keeps appending."""

from __future__ import annotations

from contextlib import aclosing
from dataclasses import asdict
from typing import NamedTuple

from streamkeep_broker.log.background.heavy_work import HeavyWork
from streamkeep_broker.log.background.last_values import LastValuesTask
from streamkeep_broker.log.background.tasks import DAMAGED, LAST_VALUES
from streamkeep_broker.log.compaction.segment_frames import file_of
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_common.errors import CorruptLogError, OffsetNotAvailableError, StorageFailedError
from streamkeep_common.progress import OnProgress

ATTEMPTS = 5
"""How many times hashing is attempted. Retention or truncation may remove the files that are being read."""


class HashedValues(NamedTuple):
    """A hash over the last value of each key in a log, and the number of keys that have a value."""

    sha256: bytes
    keys: int


async def hash_last_values(
    heavy_work: HeavyWork,
    log: PartitionLog,
    from_offset: int,
    to_offset: int,
    *,
    map_bytes: int,
    on_progress: OnProgress,
) -> HashedValues:
    """Hash the last value of each key between these offsets, to compare replicas of a compacted topic."""
    async with log.cleaning.lock:
        on_progress(0, 0)
        return await _hash(
            heavy_work, log, from_offset, to_offset, map_bytes=map_bytes, on_progress=on_progress
        )


async def _hash(
    heavy_work: HeavyWork,
    log: PartitionLog,
    from_offset: int,
    to_offset: int,
    *,
    map_bytes: int,
    on_progress: OnProgress,
) -> HashedValues:
    for _ in range(ATTEMPTS):
        if log.compacted.compacted_end > to_offset:
            raise OffsetNotAvailableError(
                f"{log.name} is compacted beyond offset {to_offset}; request a higher end offset "
                "to hash its values"
            )
        segments = [
            each for each in log.segments if each.next_offset > from_offset and each.base_offset < to_offset
        ]
        task = LastValuesTask(
            directory=str(log.path),
            segments=[file_of(each) for each in segments],
            from_offset=from_offset,
            to_offset=to_offset,
            map_bytes=map_bytes,
            aborted=log.transactions.aborted.overlapping(from_offset, to_offset),
        )
        try:
            async with aclosing(heavy_work.do({"kind": LAST_VALUES, "task": asdict(task)})) as results:
                while "read_bytes" in (result := await anext(results)):
                    on_progress(result["read_bytes"], result["total_bytes"])
        except FileNotFoundError:
            continue
        if DAMAGED not in result:
            return HashedValues(bytes.fromhex(result["sha256"]), result["keys"])
        if log.still_has(segments):
            raise CorruptLogError(f"{log.path}: {result[DAMAGED]}")
    raise StorageFailedError(f"the files of {log.name} changed during every attempt to read them")
