"""Passes on the results that a join of tables has computed again because the program has changed.

Tables take all of them. Each travels together with its earlier value, so that `changes()` can tell a deleted,
new, altered and unchanged row apart, even after a `map` or `filter`.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence
from enum import IntEnum
from functools import partial
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from streamkeep.serializers import SchemaRegistryError
from streamkeep.streams.engine.columns import Columns, Correction, Headers
from streamkeep.streams.engine.operator import Operator
from streamkeep.streams.engine.reach import has_foreign_key_join, reach_of
from streamkeep.streams.engine.stateless import MapRows, RowsWithHeaders, TableChanges, derived_row
from streamkeep.streams.engine.step import Step
from streamkeep.streams.exact import identical

UNKNOWN: Final = object()
"""Stands for an earlier result that today's functions cannot compute."""


class Rewrite(IntEnum):
    """Who needs a result even if it equals what today's functions make of the row's earlier form.

    Results are not stored, so that comparison misses what the change of a type or of those functions does.
    The values are stored.
    """

    NOBODY = 0
    TABLES = 1
    DELETIONS = 2
    """The tables, and also the streams if the result is None, because it may not have been None before."""


class Recomputed(Struct):
    """A row's result, and what today's functions make of its earlier form. None means no result."""

    key: bytes
    value: Any
    earlier: Any
    time: int
    rewrite: Rewrite
    is_new: bool = False
    """Whether no step has counted the row."""
    was_withdrawn: bool = False
    """Whether an earlier correction has deleted the result."""
    headers: Headers = ()

    def differs(self) -> bool:
        try:
            return self.value is not self.earlier and not identical(self.value, self.earlier)
        except (TypeError, ValueError):  # Arrays do not compare to one truth value.
            return True


def earlier_result(function: Callable[[Any], Any], earlier: Any) -> Any:
    """Apply a function to the earlier form of a row, for which it was not written."""
    try:
        return UNKNOWN if earlier is UNKNOWN else function(earlier)
    except SchemaRegistryError:
        raise
    except Exception:
        return UNKNOWN


def pass_on(table: Operator, rows: Sequence[Recomputed], *, is_mixed: bool = False) -> set[bytes]:
    """Give recomputed rows to the readers of `table`, and return the keys that must be tried again.

    `is_mixed` says that another version of the program has computed a part of each. Otherwise a row that
    fails is at fault itself, and meets the error policy.
    """
    failed: set[bytes] = set()
    if table.step in table.context.unwritten:
        rows = [replace(each, rewrite=Rewrite.DELETIONS) for each in rows]
    if not (rows := [each for each in rows if each.rewrite or each.differs()]):
        return failed
    for step, side in dict.fromkeys((output.step, side) for output, side in table.outputs):
        reader = table.context.operators[step]
        if isinstance(reader, TableChanges):
            failed |= _pass_to_stream(reader, rows, is_mixed=is_mixed)
        elif reader.step not in table.context.unfilled:
            batch = _batch(table.step, rows, correction := Correction(is_mixed))
            if isinstance(reader, MapRows | RowsWithHeaders):
                failed |= pass_on(reader, _derived(reader, batch, rows), is_mixed=is_mixed)
            else:
                reader.receive(batch, side)
            failed.update(rows[index].key for index in correction.failed)
    return failed


def _derived(
    reader: MapRows | RowsWithHeaders, batch: Columns, rows: Sequence[Recomputed]
) -> list[Recomputed]:
    batch, derived = reader.derive(batch), []
    for index, value in enumerate(batch.values):
        row = rows[batch.row(index)]
        earlier = row.earlier
        if isinstance(reader, MapRows):
            derive = partial(derived_row, reader.step, row.key)
            earlier = value if earlier is row.value else earlier_result(derive, earlier)
        headers = batch.headers[index] if batch.headers else ()
        derived.append(replace(row, value=value, earlier=earlier, headers=headers))
    return derived


def _pass_to_stream(changes: TableChanges, rows: Sequence[Recomputed], *, is_mixed: bool) -> set[bytes]:
    steps, passes_altered = changes.context.environment.partitions, has_foreign_key_join(changes.step)
    events, altered = [], []
    for row in rows:
        if row.value is None:
            if row.earlier is not None or row.rewrite is Rewrite.DELETIONS:
                events.append(row)
        elif not row.differs():
            continue
        elif passes_altered and row.is_new:
            events.append(row)
        elif passes_altered or row.was_withdrawn:
            altered.append(row)
    reach = reach_of(changes.step, steps)
    failed: set[bytes] = set()
    for part, receivers in ((events, None), (altered, reach)):
        correction = Correction(is_mixed)
        changes.emit(_batch(changes.step, part, correction if is_mixed or receivers else None, receivers))
        failed.update(part[index].key for index in correction.failed)
    return failed


def _batch(
    step: Step,
    rows: Sequence[Recomputed],
    correction: Correction | None,
    reach: Container[Step] | None = None,
) -> Columns:
    headers = [each.headers for each in rows]
    return Columns(
        [step.key.decode(each.key) for each in rows],
        [each.value for each in rows],
        [each.time for each in rows],
        headers=headers if any(headers) else None,
        reach=reach,
        correction=correction,
    )
