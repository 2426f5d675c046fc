"""Writes a stored table to the output topics that lack its rows, or have them from another program."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any

from streamkeep.streams.engine.columns import Columns, Correction, map_column
from streamkeep.streams.engine.fill_work import Copies, short_name
from streamkeep.streams.engine.filling.rows import TableRows, chunks, keys_of, size_of
from streamkeep.streams.engine.grouping.groups import Group
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.reach import paths_to_sinks


class OutputWriter:
    """Passes a table's rows to the outputs with these short names, and to no other step. They are dated
    `time`, unless they have a time of their own.
    """

    def __init__(self, table: StatefulOperator, outputs: Collection[str], time: int) -> None:
        self._table = table
        self._rows = TableRows(table.step, table, Copies.OUTDATED)
        paths = paths_to_sinks(table.step, table.context.operators)
        self._reach = {step for path in paths if short_name(path[0].topic) in outputs for step in path}
        self._time = time
        self.has_failed = False
        """Whether a failure was postponed, so that a row keeps its earlier result."""

    def write(self) -> Iterator[int]:
        """Yield about how many bytes each part has written."""
        for chunk in chunks(keys_of(self._rows)):
            results, before = self._table.context.results, len(self._table.context.results)
            self._write(dict(self._rows.known(chunk)))
            yield size_of(value for each in results[before:] for value in each.values)

    def _write(self, stored: dict[bytes, Any]) -> None:
        keys, step = list(stored), self._table.step
        rows, errors = map_column(
            lambda key: (step.key.decode(key), self._rows.value(key, stored[key])), keys
        )
        batch, correction = [], Correction(self._rows.may_be_mixed(keys))
        for index, error in errors.items():
            if self._rows.fail(keys[index], error):
                batch.append((step.key.decode(keys[index]), None, self._time))
        for index, (key, row) in enumerate(zip(keys, rows, strict=True)):
            state = stored[key]
            if index in errors or row[1] is None:
                continue
            if not isinstance(state, Group):
                batch.append((*row, self._time))
            elif state.has_columns(row[1]):  # Otherwise the values of a new aggregate are on their way.
                batch.append((*row, state.time))
        if batch:
            decoded, values, times = map(list, zip(*batch, strict=True))
            self._table.emit(Columns(decoded, values, times, reach=self._reach, correction=correction))
        self.has_failed |= self._rows.has_postponed or bool(correction.failed)
