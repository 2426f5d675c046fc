"""Computes a table's rows from a task's stores, and compares them with the copies that a join keeps."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, TypeVar

from streamkeep.serializers import SchemaRegistryError
from streamkeep.streams.engine.columns import Columns, Origin
from streamkeep.streams.engine.operator import Operator, StatefulOperator
from streamkeep.streams.engine.state.history import RESERVED
from streamkeep.streams.engine.stateless import MapRows
from streamkeep.streams.engine.step import Role, Step, underlying_table
from streamkeep.streams.engine.tables import TableJoin
from streamkeep.streams.exact import identical
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger

T = TypeVar("T", bound=Operator)

Rows = dict[bytes, bytes | None]
"""Rows by key, in the form in which a join stores them."""

_NO_OFFSET = -1
_logger = get_logger(__name__)


def operator_of(operators: Mapping[Step, Operator], step: Step, kind: type[T]) -> T:
    operator = operators[step]
    assert isinstance(operator, kind), f"step '{step.name}' must be a {kind.__name__}"
    return operator


class TableRows:
    """The rows of the table that `step` emits, as today's program computes them."""

    def __init__(self, step: Step, operators: Mapping[Step, Operator]) -> None:
        self.step = step
        self.table = operator_of(operators, underlying_table(step), StatefulOperator)
        self.is_raw = step.role is Role.TABLE
        """Whether joins store the rows as their producers wrote them."""
        self.derivations: list[Step] = []
        """The `map` and `filter` steps between the stored table and `step`, in their order."""
        while step is not self.table.step:
            if step.operator is MapRows:
                self.derivations.insert(0, step)
            step = step.inputs[0]

    def differing(
        self, join: StatefulOperator, copy_of: Callable[[bytes], bytes | None], *, is_new: bool
    ) -> Rows:
        """Return the rows whose copies in `join` are missing or outdated. A row that fails meets the error
        policy in a new join. Elsewhere its copy stays, so that a passing failure deletes nothing.
        """
        rows: Rows = {}
        for key in self._keys(join):
            copy = copy_of(key)
            try:
                row = self._encoded(key)
                # A function that reads the clock or draws a random number has not changed the row.
                if not self.are_equal(row, copy) and (is_new or self.are_equal(row, self._encoded(key))):
                    rows[key] = row
            except SchemaRegistryError:
                raise
            except Exception as error:
                if is_new:
                    join.fail(
                        Columns([self.step.key.decode(key)], [self.table.store.peek(key)], [0]), 0, error
                    )
                elif copy is not None and join.context.environment.may_warn("old row", join.step.name):
                    _logger.warning(
                        "step '%s' keeps the earlier form of rows that now fail, such as that of key %r: %r",
                        join.step.name,
                        key,
                        error,
                    )
        return rows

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

    def _keys(self, join: StatefulOperator) -> Iterator[bytes]:
        keys = self.table.store.all_keys()
        # A source table that was filled again lacks the rows that retention has deleted, but they still hold.
        if self.table.step.role is not Role.TABLE:
            keys += join.store.all_keys()
        return (key for key in dict.fromkeys(keys) if not key.startswith(RESERVED))

    def _encoded(self, key: bytes) -> bytes | None:
        stored: bytes | None = self.table.store.peek(key)
        if stored is None or self.is_raw:
            return stored
        value = self._value_of(stored)
        for step in self.derivations:
            value = step.config(value)
        return None if value is None else self.step.value.encode_state(value)

    def _value_of(self, stored: Any) -> Any:
        step = self.table.step
        if isinstance(self.table, TableJoin):
            return self.table.result(stored)
        if step.role is Role.TABLE:
            return step.value.read(stored)
        return (step.config.reducer if step.role is Role.AGGREGATE else step.config).result(stored)
