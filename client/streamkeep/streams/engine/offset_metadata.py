"""Reads and writes the JSON that an application commits as the metadata of each offset."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from streamkeep.groups.offsets import CommittedOffset
from streamkeep.streams.engine.fill_work import Code, Work
from streamkeep.streams.engine.windows.windowing import Kept
from streamkeep.streams.losses import Loss, has_failures
from streamkeep.streams.times import NO_TIME


class OffsetMetadata(msgspec.Struct, omit_defaults=True):
    """The metadata that a task commits with an offset. It holds the source partition's event time, how long
    the partition has been without records, and the event time of each of the task's steps.
    """

    time: int = NO_TIME
    silent_ms: int = 0
    steps: dict[str, int] = msgspec.field(default_factory=dict)
    watermark_dated: int | None = None
    """The time up to which the table rows that a stream-table join has stored may have inexact timestamps."""
    # Older releases stored the watermark as a row's timestamp, and did not write this field. It is also None
    # if the task has no such join.
    kept: dict[str, Kept] = msgspec.field(default_factory=dict)
    """Which closed windows can still be corrected, for each step that takes corrections."""
    recorded: dict[str, int] = msgspec.field(default_factory=dict)
    """The records' own time, for each of those steps that has published windows ahead of it."""
    losses: dict[str, Loss] = msgspec.field(default_factory=dict)
    """The task's recent losses. Only its first input has them."""
    digests: list[str] = msgspec.field(default_factory=list)
    """The versions of the program that have computed the rows of the task's joins, as in `FillPlan`."""
    code: dict[str, Code] = msgspec.field(default_factory=dict)
    """The versions that have computed their results. Here and below, steps go by their `short_name`."""
    work: dict[str, Work] = msgspec.field(default_factory=dict)
    """What was left to do, if the task was still being filled."""
    retries: list[str] = msgspec.field(default_factory=list)
    """As in `Context`."""
    early: list[str] = msgspec.field(default_factory=list)
    """The joins of streams that have `has_missed`."""
    seen: dict[str, tuple[int, int]] = msgspec.field(default_factory=dict)
    """As in `GlobalLookup`."""
    first_copy: int = 0
    """As in `Source`."""
    lead_in_end: int = 0
    """The offset at which the lead-in of a reset ends, until the task has passed it."""
    skipped_by: str | None = None
    """For a table that has skipped an update, the digest of its types. It is "" if only other records of the
    task have failed, and None if none has, or if an earlier release has committed the offset.
    """
    is_bounded: bool = False
    """Whether the run had `until="end"`, so that health does not miss the application once it has ended."""

    # The session adds the rest to what its tasks commit.
    compacted_end: int = 0
    current_ms: int = 0
    """These two are the state of a table's `DeletionWatch`."""
    snapshot: int = 0
    """A hash that identifies the latest snapshot of which rows were read."""
    columns: list[str] = msgspec.field(default_factory=list)
    """The columns of the last captured row before the offset, if they are known and fit."""
    state: dict[str, tuple[str, int]] | None = None
    """The identity and the end of each changelog, by a hash of its name. Earlier releases write none."""

    def records_time(self, step: str) -> int:
        """Return the time up to which a window step has closed its windows because of its records."""
        return self.recorded.get(step, self.steps.get(step, NO_TIME))


def has_skipped_rows(table: OffsetMetadata, task: Iterable[OffsetMetadata]) -> bool:
    """Return whether a table may have skipped updates. `task` has the metadata of all its task's inputs,
    because earlier releases have recorded only that something in the task has failed.
    """
    if table.skipped_by is not None:
        return bool(table.skipped_by)
    return table.time != NO_TIME and any(has_failures(each.losses) for each in task)


def own_metadata(committed: CommittedOffset) -> OffsetMetadata | None:
    """Return None for an offset that an operator or another program has set, as with `group reset`."""
    try:
        return msgspec.json.decode(committed.metadata, type=OffsetMetadata)
    except msgspec.DecodeError:
        return None


def metadata_of(committed: CommittedOffset) -> OffsetMetadata:
    """Like `own_metadata`, with the defaults in place of None."""
    return own_metadata(committed) or OffsetMetadata()


def with_metadata(offset: int, metadata: OffsetMetadata) -> CommittedOffset:
    return CommittedOffset(offset, msgspec.json.encode(metadata).decode())


def amended(committed: CommittedOffset, **fields: object) -> CommittedOffset:
    """Return an offset that a task is about to commit, with other values for these fields."""
    metadata = msgspec.json.decode(committed.metadata, type=OffsetMetadata)
    return with_metadata(committed.offset, msgspec.structs.replace(metadata, **fields))
