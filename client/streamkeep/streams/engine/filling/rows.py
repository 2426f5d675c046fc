"""Computes a table's rows from a task's stores, and compares them with the copies that a join keeps."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import filterfalse, islice
from typing import Any, TypeVar

from streamkeep.serializers import SchemaRegistryError
from streamkeep.streams.engine.columns import Columns, Origin
from streamkeep.streams.engine.fill_work import Copies
from streamkeep.streams.engine.foreign_keys import Results
from streamkeep.streams.engine.operator import Operator, StatefulOperator
from streamkeep.streams.engine.state.history import RESERVED
from streamkeep.streams.engine.stateless import KeyedRows, MapRows, derived_row
from streamkeep.streams.engine.step import Role, Step, underlying_table
from streamkeep.streams.engine.tables import TableJoin
from streamkeep.streams.exact import identical
from streamkeep.topic_partition import TopicPartition

T = TypeVar("T", bound=Operator)
Item = TypeVar("Item")

Rows = dict[bytes, bytes | None]
"""Rows by key, in the form in which a join stores them."""

_NO_OFFSET = -1
_CHUNK_ROWS = 200
_ROW_OVERHEAD_BYTES = 200


def chunks(items: Iterable[Item]) -> Iterator[list[Item]]:
    remaining = iter(items)
    while chunk := list(islice(remaining, _CHUNK_ROWS)):
        yield chunk


def size_of(rows: Iterable[bytes | None]) -> int:
    rows = list(rows)
    return sum(map(len, filter(None, rows))) + _ROW_OVERHEAD_BYTES * len(rows)


def keys_of(*tables: TableRows, with_copies: bool = False) -> Iterator[bytes]:
    """Yield once each key that a join must compare with these tables, and `with_copies` all that it has."""
    compared = [each for each in tables if each.is_compared]
    stores = [each.table.store for each in compared]
    if with_copies or any(each.table.step.role is not Role.TABLE for each in compared):
        stores.append(tables[0].join.store)
    for number, store in enumerate(stores):
        keys = store.all_keys()
        for earlier in stores[:number]:
            keys = filterfalse(earlier.has, keys)
        yield from (key for key in keys if not key.startswith(RESERVED))


def operator_of(operators: Mapping[Step, Operator], step: Step, kind: type[T]) -> T:
    operator = operators[step]
    assert isinstance(operator, kind), f"step '{step.name}' must be a {kind.__name__}"
    return operator


class TableRows:
    """The rows of the table that `step` emits, as today's program computes them for `join`."""

    def __init__(self, step: Step, join: StatefulOperator, copies: Copies) -> None:
        self.step = step
        self.join = join
        self._copies = copies
        self.table = operator_of(join.context.operators, underlying_table(step), StatefulOperator)
        self.is_raw = step.role is Role.TABLE
        """Whether joins store the rows as their producers wrote them."""
        self.derivations: list[Step] = []
        """The `map`, `filter` and `with_key` steps between the stored table and `step`, in their order."""
        self.has_postponed = False
        self.skipped: list[bytes] = []
        """The keys of the latest chunk whose rows could not be computed."""
        while step is not self.table.step:
            if step.operator in (MapRows, KeyedRows):
                self.derivations.insert(0, step)
            step = step.inputs[0]
        self.is_compared = copies is not Copies.CURRENT
        if copies is Copies.UNKNOWN:
            self.is_compared = not self._is_joined and all(it.action == "filter" for it in self.derivations)

    def differing(self, keys: Iterable[bytes], copy_of: Callable[[bytes], bytes | None]) -> Rows:
        """Return the rows whose copies in `join` are missing or outdated."""
        rows: Rows = {}
        copies = self._copies
        for key, stored in self.known(keys):
            copy = copy_of(key)
            try:
                # A filter changes no row, so a new field shows without a call.
                if copies is Copies.UNKNOWN and (
                    copy is None or self.are_equal(self._row(key, stored, is_derived=False), copy)
                ):
                    continue
                if not self.are_equal(row := self._row(key, stored), copy):
                    rows[key] = row
            except Exception as error:
                if self.fail(key, error) and copy is not None:
                    rows[key] = None
        return rows

    def may_be_mixed(self, keys: Iterable[bytes]) -> bool:
        """Return whether other tasks may have yet to regroup or to join any of these rows again."""
        has_groups = any(each.role is Role.GROUP for each in self.step.upstream())
        is_regrouping = has_groups and not self.join.context.environment.are_groups_settled
        return is_regrouping or any(map(self.table.awaits_correction, keys))

    def fail(self, key: bytes, error: Exception) -> bool:
        """Apply the error policy to a row, and return True if it must then be deleted, as by an update that
        fails. A row that another version may have computed keeps its copy, and is tried again."""
        if self._copies is not Copies.NONE and self.may_be_mixed([key]):
            self.join.context.postpone(self.join.step.label, key, error)
            self.skipped.append(key)
            self.has_postponed = True
            return False
        self.join.fail(Columns([self.step.key.decode(key)], [self.table.store.peek(key)], [0]), 0, error)
        return True

    def value(self, key: bytes, stored: Any) -> Any:
        """Return a row's decoded value, or None. `stored` is its state, from `known`."""
        value = None if stored is None else self._value_of(stored)
        for step in self.derivations:
            value = derived_row(step, key, value)
        return value

    def version(self, key: bytes, data: bytes | None, rows: Rows) -> bytes | None:
        """Return the row for a record of the table's topic. `rows` is the result of `differing`."""
        if data == self.table.store.peek(key):
            return rows.get(key)
        try:
            return self._row(key, data)
        except Exception as error:
            self.fail(key, error)
            return None

    @property
    def _is_joined(self) -> bool:
        return self.table.step.role in (Role.TABLE_JOIN, Role.FOREIGN_KEY)

    def are_equal(self, row: bytes | None, copy: bytes | None) -> bool:
        """Return whether two stored rows have the same value. Their bytes can differ, as those of sets do."""
        if row == copy or row is None or copy is None or self.is_raw:
            return row == copy
        try:
            return identical(self.step.value.decode(row), self.step.value.decode(copy))
        except SchemaRegistryError:
            raise
        except Exception:  # The copy has an earlier type, for which a serializer may raise anything.
            return False

    def as_batch(self, rows: Rows, time: int) -> Columns:
        """Return rows as updates of the table, with their values still serialized."""
        keys, values = list(rows), list(rows.values())
        changelog = TopicPartition(self.table.step.topic, self.table.context.partition)
        origin = Origin(changelog, [_NO_OFFSET] * len(keys), keys, values, self.step.value.decode)
        return Columns(list(map(self.step.key.decode, keys)), values, [time] * len(keys), origin=origin)

    def known(self, keys: Iterable[bytes]) -> Iterator[tuple[bytes, Any]]:
        """Yield the table's state for those of the keys whose rows it knows now."""
        self.skipped = []
        for key in keys if self.is_compared else ():
            stored = self.table.store.peek(key)
            if isinstance(self.table, Results) and self.table.will_replace(stored):
                self.table.send_when_settled(key)
                self.skipped.append(key)
            # A source table that was filled again lacks the rows that retention has deleted. They still hold.
            elif stored is not None or self.table.step.role is not Role.TABLE:
                yield key, stored

    def _row(self, key: bytes, stored: bytes | None, *, is_derived: bool = True) -> bytes | None:
        if stored is None or self.is_raw:
            return stored
        value = self.value(key, stored) if is_derived else self._value_of(stored)
        return None if value is None else self.step.value.encode_state(value)

    def _value_of(self, stored: Any) -> Any:
        step = self.table.step
        if isinstance(self.table, TableJoin):
            return self.table.result(stored)
        if step.role is Role.TABLE:
            return step.value.decode(stored)
        return (step.config.reducer if step.role is Role.AGGREGATE else step.config).result(stored)
