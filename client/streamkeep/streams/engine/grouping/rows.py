"""The operator that turns a table's updates into changes of their groups."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from math import isfinite
from types import NoneType
from typing import Any

import msgspec

from streamkeep._program.user_functions import UNRUN, unrun_error
from streamkeep.datatypes.defaults import all_with_defaults
from streamkeep.streams.codecs import STORED_BYTES
from streamkeep.streams.engine.columns import Columns, map_column, picker
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.grouping.groups import MAX_CONTRIBUTION_BYTES, GroupChange, Grouping
from streamkeep.streams.engine.grouping.members import contributed
from streamkeep.streams.engine.grouping.positions import key_position, position_of, ranked_position
from streamkeep.streams.engine.grouping.reversible import Count, Listing, Rules, Total
from streamkeep.streams.engine.messages import MAX_CHUNK_BYTES
from streamkeep.streams.engine.operator import StatefulOperator, serialized_keys, unreadable_keys
from streamkeep.streams.engine.step import Step
from streamkeep.streams.errors import Refusal
from streamkeep.streams.refusals import refuse

_SEPARATOR = b"\n"
"""What follows a stored contribution's JSON and comma, before its group's key. Compact JSON never has it."""

Errors = dict[int, Exception]
_encode = msgspec.json.Encoder().encode


class GroupRows(StatefulOperator):
    """Stores each row's contribution, and emits one `GroupChange` for each changed group at a commit."""

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, STORED_BYTES)
        self._grouping: Grouping = step.config
        self._changes: dict[bytes, GroupChange] = {}
        # New positions must fit among those that an earlier release has stored.
        order = position_of if step.is_inherited else ranked_position
        self._rules = Rules(context.environment.right_versions.get(step.topic, ""), order)

    def resume(self) -> None:
        if self._grouping.key.serializer is not None:
            groups = (data.partition(_SEPARATOR)[2] for _, data in self.store.backend.items())
            self.placement.check_references(self._grouping.key, groups)

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        contributions, errors = self.contributions(keys, batch.values)
        for index in sorted(errors):
            self.fail(batch, index, errors[index])
        if batch.postpones_failures:
            for index in errors:
                contributions[index] = self.store.peek(keys[index])
        self.replace(keys, contributions, batch.times)

    def try_row(self, key: bytes, value: Any, _side: int) -> None:
        for error in self.contributions([key], [value])[1].values():
            raise error

    def contributions(
        self, row_keys: Sequence[bytes], rows: Sequence[Any]
    ) -> tuple[list[bytes | None], Errors]:
        """Return the rows' contributions in their stored form, and the errors by index. A row has none if it
        is deleted or fails.
        """
        grouped, groups, errors = self._groups(rows)
        keys, key_errors = self._group_keys(groups)
        values, value_errors = self._values(picker(grouped)(row_keys), picker(grouped)(rows))
        errors |= {grouped[index]: error for index, error in (value_errors | key_errors).items()}
        joint = b"," + _SEPARATOR
        found: list[bytes | None] = [None] * len(rows)
        for index, data, key in zip(grouped, values, keys, strict=True):
            if index not in errors:
                found[index] = data + joint + key
        return found, errors

    def replace(
        self, keys: Sequence[bytes], contributions: Sequence[bytes | None], times: Sequence[int]
    ) -> None:
        """Give the rows with these keys new contributions."""
        peek, put, change_of = self.store.peek, self.store.put, self._change_of
        for key, new, time in zip(keys, contributions, times, strict=True):
            if (old := peek(key)) == new:
                continue
            put(key, new)
            left = None
            if old is not None:
                data, _, left = old.partition(_SEPARATOR)
                change = change_of(left, time)
                change.removed += data
            if new is not None:
                data, _, entered = new.partition(_SEPARATOR)
                if entered != left:
                    change = change_of(entered, time)
                change.added += data

    def flush(self) -> None:
        changes, self._changes = self._changes, {}
        self._send(changes)

    def _change_of(self, group: bytes, time: int) -> GroupChange:
        """Return the message that takes a group's next update."""
        change = self._changes.get(group)
        if change is not None and len(change.added) + len(change.removed) > MAX_CHUNK_BYTES:
            self._send({group: change})
            change = None
        if change is None:
            change = self._changes[group] = GroupChange(bytearray(), bytearray(), time)
        elif time > change.time:
            change.time = time
        return change

    def _send(self, changes: dict[bytes, GroupChange]) -> None:
        self.emit(Columns(list(changes), list(changes.values()), [each.time for each in changes.values()]))

    def _groups(self, rows: Sequence[Any]) -> tuple[Sequence[int], Sequence[Any], Errors]:
        """Return the indexes of the rows that have a group, those groups, and the errors by index."""
        present = [index for index, row in enumerate(rows) if row is not None]
        groups, failures = map_column(self._grouping.by, picker(present)(rows))
        if NoneType not in set(map(type, groups)):
            return present, groups, {}
        pick = picker([at for at in range(len(groups)) if at not in failures])
        if self._grouping.drops_none and None in pick(groups):
            problem = (
                f"step '{self._grouping.name}' has rows whose group is None, which 0.8.0 has left out of its "
                "results"
            )
            advice = (
                "To add the group None, give the group_by a new version=. To go on without those rows, "
                "filter the table before it. Neither needs a reset."
            )
            refuse([Refusal(problem, advice, self.step.declared_at)])
        return pick(present), pick(groups), {present[at]: error for at, error in failures.items()}

    def _group_keys(self, groups: Sequence[Any]) -> tuple[list[bytes], Errors]:
        codec = self._grouping.key
        adds_defaults = codec.defaults is not None and codec.defaults.are_written
        whole = all_with_defaults(groups) if adds_defaults else groups
        keys, errors = serialized_keys(codec, whole)
        for index, error in errors.items():
            if isinstance(groups[index], UNRUN):
                errors[index] = unrun_error(groups[index])
            elif isinstance(error, TypeError):
                errors[index] = TypeError(
                    f"the group {groups[index]!r} cannot be written as {codec.name} ({error}); name its type "
                    "with group_by(..., key=)"
                )
        return keys, unreadable_keys(codec, keys) | _oversized(keys, "group's key") | errors

    def _values(self, keys: Sequence[bytes], rows: Sequence[Any]) -> tuple[list[bytes], Errors]:
        grouping, columns = self._grouping, []
        positions, errors = map_column(
            partial(key_position, self.step.key), keys if grouping.listings else ()
        )
        for name in grouping.kinds:
            if isinstance(aggregate := grouping.aggregates[name], Listing):
                column, failures = self._members(aggregate, rows, positions)
            else:
                column, failures = _column(aggregate, rows)
            columns.append(column)
            errors |= failures
        values, failures = map_column(_encode, list(map(grouping.values_type, *columns)))
        return values, _oversized(values, "aggregated values", grouping.max_values_bytes) | failures | errors

    def _members(
        self, listing: Listing, rows: Sequence[Any], positions: Sequence[bytes]
    ) -> tuple[Sequence[Any], Errors]:
        ranked, errors = ([None] * len(rows), {}) if listing.by is None else map_column(listing.by, rows)
        members, failures = map_column(listing.member, rows, ranked, positions, [self._rules] * len(rows))
        return [each and contributed(each) for each in members], failures | errors


def _column(aggregate: Count, rows: Sequence[Any]) -> tuple[Sequence[Any], Errors]:
    values, errors = (rows, Errors()) if aggregate.of is None else map_column(aggregate.of, rows)
    kinds = set(map(type, values))
    if kinds <= aggregate.ready_types or (
        kinds == {float} and isinstance(aggregate, Total) and isfinite(sum(values))
    ):
        return values, errors
    prepared, failures = map_column(aggregate.prepare, values)
    return prepared, failures | errors


def _oversized(column: Sequence[bytes | None], what: str, limit: int = MAX_CONTRIBUTION_BYTES) -> Errors:
    if max(map(len, filter(None, column)), default=0) <= limit:
        return {}
    return {
        index: ValueError(f"the row's {what} would take {len(data)} bytes; the limit is {limit}")
        for index, data in enumerate(column)
        if data and len(data) > limit
    }
