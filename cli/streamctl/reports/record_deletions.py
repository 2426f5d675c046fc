"""Plans and applies the deletion of the oldest records of partitions."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from streamctl.errors import CommandError, ExitCode
from streamctl.reports.table import Table
from streamctl.selection.offset_grammar import Position
from streamctl.selection.partition_offsets import check_offsets, find_offsets, known_offsets, named_partitions
from streamctl.text import counted
from streamkeep import StreamkeepError, TopicPartition

if TYPE_CHECKING:
    from streamctl.cluster import Cluster


@dataclass(frozen=True, slots=True)
class Deletion:
    """The records to delete in one partition: from `from_offset` up to `before_offset` (exclusive)."""

    topic_partition: TopicPartition
    from_offset: int
    before_offset: int

    @property
    def records(self) -> int:
        """An upper bound on the records that are deleted: the number of offsets in the deleted range.

        Compaction and transaction markers leave offsets that have no record.
        """
        return self.before_offset - self.from_offset

    def fields(self) -> dict[str, object]:
        return {
            "topic": self.topic_partition.topic,
            "partition": self.topic_partition.partition,
            "from_offset": self.from_offset,
            "before_offset": self.before_offset,
            "records": self.records,
        }


async def plan_deletions(cluster: Cluster, names: Sequence[str], before: Position) -> list[Deletion]:
    """Work out which records to delete in each partition: those before the position `before`.

    Raises CommandError if the position is past the end of any partition.
    """
    wanted = await named_partitions(cluster, names, to_change=True)
    found = known_offsets(await find_offsets(cluster, wanted, before))
    planned = []
    for each, offsets in found.items():
        until = offsets.resolve(before)
        if until > offsets.latest:
            raise CommandError(
                f"cannot delete up to offset {until}: {each.topic}:{each.partition} ends at "
                f"offset {offsets.latest}; use `--before end` to delete all records",
                ExitCode.USAGE,
            )
        planned.append(Deletion(each, offsets.earliest, max(until, offsets.earliest)))
    return planned


async def apply_deletions(cluster: Cluster, planned: Sequence[Deletion]) -> list[Deletion]:
    """Delete the planned records. Raises CommandError if that fails in any partition.

    Returns the deletions with `before_offset` set to each partition's new log start offset.
    """
    wanted = [each for each in planned if each.records]
    results = await cluster.admin.delete_records(
        {each.topic_partition: each.before_offset for each in wanted}
    )
    check_offsets(results)
    starts = {
        each: answer.log_start_offset
        for each, answer in results.items()
        if not isinstance(answer, StreamkeepError)
    }
    return [
        replace(each, before_offset=starts.get(each.topic_partition, each.before_offset)) for each in planned
    ]


def deletions_summary(deletions: Sequence[Deletion]) -> str:
    """Return a summary such as `up to 1,000 records of 2 partitions`."""
    total = sum(each.records for each in deletions)
    return f"{'up to ' if total else ''}{counted(total, 'record')} of {counted(len(deletions), 'partition')}"


def deletions_table(deletions: Sequence[Deletion]) -> Table:
    columns = ("TOPIC", "PARTITION", "FROM", "BEFORE", "RECORDS")
    return Table(
        columns,
        [(*each.topic_partition, each.from_offset, each.before_offset, each.records) for each in deletions],
    )
