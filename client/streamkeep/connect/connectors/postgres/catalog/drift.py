"""Detects changes to a table's rows that the replication stream does not report. No I/O.

It compares two fingerprints: summaries of the table's catalog entries at different times.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from streamkeep.connect.connectors.postgres.catalog.definitions import Definition
from streamkeep.connect.connectors.postgres.offset import UNKNOWN, Captured, Fingerprint, Heap, StoredType


def fingerprint(table: Definition, types: Iterable[StoredType]) -> Fingerprint:
    key = [table.columns[column.name] for column in table.key]
    return Fingerprint(
        coverage=table.coverage,
        key_versions=tuple(column.version for column in key),
        key_labels=tuple(label for column in key for label in column.labels),
        heaps=tuple(leaf.heap for leaf in table.leaves),
        types=tuple(sorted(types)),
    )


def with_fingerprint(captured: Captured, new: Fingerprint) -> Captured:
    """Return a copy of a table's replication state with the fingerprint `new`, its latest catalog summary."""
    # Keep the old type definitions, because changes still in the WAL may use a type that was dropped.
    old = captured.fingerprint
    types = {each.oid: each for each in (*(old.types if old else ()), *new.types)}
    return replace(captured, fingerprint=replace(new, types=tuple(sorted(types.values()))))


def have_keys_changed(old: Fingerprint, new: Fingerprint) -> bool:
    """Return whether existing rows may have different keys in the catalog state `new` than in `old`, because
    a key column was rewritten or one of its enum labels was renamed."""
    is_rewritten = bool(rewritten(old.heaps, new.heaps)) and old.key_versions != new.key_versions
    return is_rewritten or not set(old.key_labels) <= set(new.key_labels)


def suspect_heaps(old: Fingerprint, table: Definition, new: Fingerprint) -> set[int]:
    """Return the oids of the table or of its partitions that may hold rows that were never replicated. These
    are the ones that were attached or rewritten between the catalog states `old` and `new`.
    """
    attachments = {heap.oid: heap.attachment for heap in old.heaps}
    attached = {
        leaf.oid
        for leaf in table.leaves
        if leaf.was_attached and attachments.get(leaf.oid) != leaf.attachment
    }
    # A rewrite may come from SET UNLOGGED, which suspends replication. PostgreSQL refuses that only for a
    # table that a publication names. For any other, it looks the same as a harmless rewrite such as VACUUM
    # FULL.
    return attached | (rewritten(old.heaps, new.heaps) - ({table.root.oid} if table.membership else set()))


def has_lost_rows(old: Fingerprint, new: Fingerprint, suspects: Collection[int]) -> bool:
    """Return whether one of a table's PostgreSQL partitions was removed, replaced or truncated.

    `old` and `new` are the catalog states to compare. `suspects` are the oids of partitions whose rows may
    have changed.
    """
    unchanged = {heap.oid for heap in new.heaps if heap.oid not in suspects}
    return any(
        oid not in unchanged for oid in rewritten(old.heaps, new.heaps) | {heap.oid for heap in old.heaps}
    )


def after_truncate(captured: Captured) -> Captured:
    """Return a table's replication state updated for a TRUNCATE in the replication stream.

    The ids of its data files (filenodes) are marked as unknown, so that the new data files that TRUNCATE
    creates are not mistaken for a table rewrite.
    """
    if captured.fingerprint is None:
        return captured
    heaps = tuple(heap._replace(filenode=UNKNOWN) for heap in captured.fingerprint.heaps)
    return replace(captured, fingerprint=replace(captured.fingerprint, heaps=heaps))


def with_partition(captured: Captured, oid: int) -> Captured:
    """Return a table's replication state with the PostgreSQL partition `oid` added to its known
    partitions.
    """
    # Recording it now ensures that a drop before the next catalog lookup is noticed.
    old = captured.fingerprint
    if old is None or any(heap.oid == oid for heap in old.heaps):
        return captured
    return replace(captured, fingerprint=replace(old, heaps=(*old.heaps, Heap(oid, oid, UNKNOWN))))


def rewritten(old: Iterable[Heap], new: Iterable[Heap]) -> set[int]:
    """Return the oids of the tables and partitions whose data file (filenode) changed between the catalog
    states `old` and `new`. One that is missing from `old` counts as rewritten if its filenode differs from
    its oid, because PostgreSQL creates them equal.
    """
    before = {heap.oid: heap.filenode for heap in old}
    return {heap.oid for heap in new if before.get(heap.oid, heap.oid) not in (UNKNOWN, heap.filenode)}
