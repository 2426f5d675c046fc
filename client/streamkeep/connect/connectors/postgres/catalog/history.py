"""Keeps a table's history up to date, and finds the changes that make its topic's records stale. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from streamkeep.connect.connectors.postgres.catalog import drift
from streamkeep.connect.connectors.postgres.catalog.definitions import Definition
from streamkeep.connect.connectors.postgres.offset import Attribute, Heap, History, Leaf, Table, TopicShape

_MAX_CAUSES = 5
_TEXT_AND_VARCHAR = {25, 1043}


class Moment(NamedTuple):
    """The database's clock and WAL position, just after its catalog was read."""

    time_ms: int
    lsn: int


def begin(table: Table, definition: Definition, shape: TopicShape, now: Moment) -> History:
    """Return the history of a table whose past is unknown, so that any partition may have been removed."""
    leaves = tuple(
        Leaf(each.heap, now.time_ms if each.is_default or each.was_attached else 0, now.time_ms)
        for each in definition.leaves
    )
    return History(
        table.topic,
        table.label,
        table.oid,
        shape,
        definition.attributes,
        leaves,
        now.time_ms,
        definition.last_number,
    )


def with_causes(old: History, causes: Iterable[str], now: Moment) -> History:
    """Add reasons why the topic is stale. Only the latest few are kept."""
    if new := tuple(causes):
        known = (each for each in old.causes if each not in new)
        return replace(old, causes=(*known, *new)[-_MAX_CAUSES:], noticed_ms=now.time_ms)
    return old


def with_alterations(old: History, causes: Iterable[str], now: Moment) -> History:
    """Like `with_causes`, for changes of the table's columns."""
    new = tuple(causes)
    return replace(with_causes(old, new, now), is_altered=True) if new else old


def topic_changes(old: TopicShape, new: TopicShape) -> Iterator[str]:
    if old.id != new.id:
        yield (
            "the topic was replaced, so it lacks the earlier rows and reuses their offsets (a sink with "
            "partition_by needs an empty folder before the repair)"
        )
    elif old.partitions != new.partitions:
        yield (
            f"the topic now has {new.partitions} partitions, so consumers can read a key's old record after "
            "its new one (let them catch up before the repair)"
        )


def column_changes(old: History, table: Definition, is_published: Callable[[str], bool]) -> Iterator[str]:
    """Describe the changes to columns after which existing rows may differ from their records."""
    before = {each.number: each for each in old.columns if not each.is_dropped}
    is_rewritten = bool(_rewritten(old, table))
    for new in table.attributes:
        known = before.pop(new.number, None)
        if not (is_published(new.name) or (known and is_published(known.name))):
            continue
        if known:
            yield from _changes_of(known, new, is_rewritten=is_rewritten)
        else:
            yield from _effects_of_adding(new, old, table, is_rewritten=is_rewritten)
    yield from (
        f"column {each.name} was dropped"
        for each in before.values()
        if each.is_sent and is_published(each.name)
    )


def with_retired(old: History, names: Iterable[str]) -> History:
    """Remember names that the table's columns no longer have."""
    return replace(old, retired_names=tuple(sorted({*old.retired_names, *names})))


def with_leaves(old: History, table: Definition, streamed: Iterable[Heap], now: Moment) -> History:
    """Record which partitions may have lost their rows. `streamed` has those that the stream has shown."""
    known = {each.heap.oid: each for each in old.leaves}
    attachments = {each.oid: each.attachment for each in table.leaves}
    stayed = {oid for oid, each in known.items() if attachments.get(oid) == each.heap.attachment}
    rewritten = _rewritten(old, table)
    has_lost = rewritten or stayed != known.keys() or any(each.oid not in attachments for each in streamed)
    removed_ms = now.time_ms if has_lost else old.removed_ms
    # ALTER TABLE gives every partition a new data file, which hides whether one was truncated as well.
    versions = {(each.number, each.version) for each in old.columns}
    is_altered = stayed <= rewritten and any(
        (it.number, it.version) not in versions for it in table.attributes
    )
    leaves = []
    for each in table.leaves:
        if each.is_default or each.oid not in stayed or (each.oid in rewritten and not is_altered):
            leaves.append(Leaf(each.heap, removed_ms, removed_ms))
        elif each.oid in rewritten:
            leaves.append(Leaf(each.heap, known[each.oid].replaced_ms, removed_ms))
        else:
            leaves.append(known[each.oid])
    return replace(old, leaves=tuple(leaves), removed_ms=removed_ms)


def _rewritten(old: History, table: Definition) -> set[int]:
    return drift.rewritten((each.heap for each in old.leaves), (each.heap for each in table.leaves))


def _effects_of_adding(
    new: Attribute, old: History, table: Definition, *, is_rewritten: bool
) -> Iterator[str]:
    unseen = set(range(old.last_number + 1, table.last_number)) - {each.number for each in table.attributes}
    if new.is_sent and (is_rewritten or any(new.name in each.filled for each in table.leaves)):
        yield f"column {new.name} was added with values"
    elif any(number < new.number for number in unseen):
        yield f"column {new.name} may have been dropped and added again"
    elif new.is_sent and new.name in old.retired_names:
        yield f"column {new.name} has the name of an earlier one"


def _changes_of(old: Attribute, new: Attribute, *, is_rewritten: bool) -> Iterator[str]:
    if not new.is_sent:
        return
    if not old.is_sent:
        yield f"column {new.name} is no longer generated"
    if old.name != new.name:
        yield f"column {old.name} was renamed to {new.name}"
    if old.type_oid != new.type_oid and {old.type_oid, new.type_oid} != _TEXT_AND_VARCHAR:
        yield f"column {new.name} has a new type"
    elif is_rewritten and old.version != new.version:
        yield f"column {new.name} was rewritten"
    elif not set(old.type_parts) <= set(new.type_parts):
        yield f"a label or field in the type of column {new.name} has changed"
