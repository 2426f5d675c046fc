"""The operator that applies the changes of groups, and emits their results."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from operator import attrgetter
from types import GenericAlias
from typing import Any

import msgspec

from streamkeep.streams.codecs import Codec, msgpack_codec
from streamkeep.streams.engine.columns import Columns, columns_of, group_indexes, picker
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.grouping.groups import Group, GroupChange, Grouping
from streamkeep.streams.engine.grouping.members import Index, Place, StoredMember
from streamkeep.streams.engine.grouping.multiset import MissingValueError, Page
from streamkeep.streams.engine.grouping.postponed import Postponed, Retry
from streamkeep.streams.engine.grouping.reversible import Tally, UnreadableValueError
from streamkeep.streams.engine.grouping.values import by_type
from streamkeep.streams.engine.key_checks import check_equal_keys_have_equal_bytes
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.state.history import RESERVED
from streamkeep.streams.engine.step import Step
from streamkeep.streams.errors import StateError
from streamkeep.streams.json_types import encode_json

Update = tuple[Any, Any, int]
"""The key, value and time of a result."""


class GroupOperator(StatefulOperator):
    """The base class of the operators that receive each `GroupChange` under its group's key."""

    def __init__(self, step: Step, context: Context, codec: Codec) -> None:
        super().__init__(step, context, codec)
        self.grouping: Grouping = step.config
        self._decoder: msgspec.json.Decoder[list[Any]] = msgspec.json.Decoder(
            GenericAlias(list, self.grouping.values_type)
        )

    def receive(self, batch: Columns, _side: int) -> None:
        check_equal_keys_have_equal_bytes(self.step, self.context, batch.keys)
        updates: list[Update] = []
        for key, indexes in group_indexes(batch.keys).items():
            try:
                updates += self.apply_changes(key, picker(indexes)(batch.values))
            except MissingValueError as error:
                raise self._state_error(
                    f"must remove a row that group {key!r} does not have, so records of its repartition "
                    "topic were skipped or read twice"
                ) from error
        self.emit(columns_of(updates))

    def apply_changes(self, key: bytes, changes: Sequence[GroupChange], /) -> Iterable[Update]:
        """Bring a group's state up to date, and return the results that have changed."""
        raise NotImplementedError

    def contributions(self, changes: Sequence[GroupChange]) -> tuple[list[Any], list[Any]]:
        """Return the values of the contributions that enter a group, and of those that leave it."""
        return self._decoded(each.added for each in changes), self._decoded(each.removed for each in changes)

    def place(self, key: bytes, aggregate: str, kind: str) -> Place:
        return Place(self.store, RESERVED + msgspec.msgpack.encode((key, aggregate, kind)), kind)

    def decode_key(self, key: bytes) -> Any:
        try:
            return self.step.key.decode(key)
        except (ValueError, msgspec.DecodeError) as error:
            raise self._state_error(f"has the group {key!r}, which no longer fits key=: {error}") from error

    def _decoded(self, parts: Iterable[bytearray]) -> list[Any]:
        return self._decoder.decode(b"[%b]" % b"".join(parts)[:-1])

    def _state_error(self, problem: str) -> StateError:
        return StateError(
            f"step '{self.grouping.name}' {problem}",
            advice="Compute the groups again from their table: streamctl streams reset "
            f"{self.context.environment.options.name} --step {self.grouping.name}",
        )


class GroupResults(GroupOperator):
    """Stores each group under its key, and the pages of its multisets under reserved keys. It emits a result
    when that changes, and a deletion when the group's last row has left.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, msgpack_codec(Group | Page | Index | StoredMember | Retry))
        self._postponed = Postponed(self)

    def apply_changes(self, key: bytes, changes: Sequence[GroupChange]) -> Iterable[Update]:
        group = self.store.get(key) or Group()
        self._apply(key, group, changes)
        return self._store_group(key, group)

    def flush(self) -> None:
        due = self._postponed.take_due()
        self.emit(columns_of([each for key in due for each in self._store_group(key, self.store.get(key))]))

    def _store_group(self, key: bytes, group: Group) -> list[Update]:
        """Store a group, and return its result if that has changed."""
        self.store.put(key, group if group.rows else None)
        self._postponed.discard(key)
        try:
            result = self._result(key, group) if group.rows else None
        except UnreadableValueError as error:
            self._postponed.add(key, Retry(), error)
            return []
        before, group.emitted = group.emitted, None if result is None else encode_json(result)
        return [] if group.emitted == before else [(self.decode_key(key), result, group.time)]

    def _apply(self, key: bytes, group: Group, changes: Sequence[GroupChange]) -> None:
        added, removed = self.contributions(changes)
        group.rows += len(added) - len(removed)
        group.time = max(group.time, *(each.time for each in changes))
        if group.rows < 0:
            raise MissingValueError(key)
        for field, name in self.grouping.fields.items():
            aggregate, value_of = self.grouping.aggregates[name], attrgetter(field)
            tallies = group.tallies.setdefault(name, {})
            entering, leaving = by_type(list(map(value_of, added))), by_type(list(map(value_of, removed)))
            for kind in entering | leaving:
                tally = tallies.pop(kind, None) or Tally()
                new, old = entering.get(kind, ()), leaving.get(kind, ())
                tally.count += len(new) - len(old)
                if tally.count < 0:
                    raise MissingValueError(key)
                aggregate.update(tally, new, old, self.place(key, name, kind))
                if tally.count:
                    tallies[kind] = tally

    def _result(self, key: bytes, group: Group) -> dict[str, Any] | None:
        try:
            return self.grouping.compute(group)
        except (TypeError, OverflowError) as error:
            self.fail(Columns([self.decode_key(key)], [None], [group.time]), 0, error)
            return None
