"""The operator that applies the changes of groups, and emits their results."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from operator import attrgetter
from types import GenericAlias
from typing import Any

import msgspec

from streamkeep.streams.codecs import msgpack_codec
from streamkeep.streams.engine.columns import Columns, columns_of, group_indexes, picker
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.grouping.groups import Group, GroupChange, Grouping
from streamkeep.streams.engine.grouping.multiset import MissingValueError, Multiset, Page, Tree
from streamkeep.streams.engine.grouping.reversible import Tally
from streamkeep.streams.engine.grouping.values import by_type
from streamkeep.streams.engine.key_checks import check_equal_keys_have_equal_bytes
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.state.history import RESERVED
from streamkeep.streams.engine.step import Step
from streamkeep.streams.errors import StateError


class GroupResults(StatefulOperator):
    """Stores each group under its key, and the pages of its multisets under reserved keys. It emits a result
    when that changes, and a deletion when the group's last row has left.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, msgpack_codec(Group | Page))
        self._grouping: Grouping = step.config
        self._decoder: msgspec.json.Decoder[list[Any]] = msgspec.json.Decoder(
            GenericAlias(list, self._grouping.values_type)
        )

    def receive(self, batch: Columns, _side: int) -> None:
        check_equal_keys_have_equal_bytes(self.step, self.context, batch.keys)
        updates = []
        for key, indexes in group_indexes(batch.keys).items():
            group = self.store.get(key) or Group()
            before = group.emitted
            try:
                self._apply(key, group, picker(indexes)(batch.values))
            except MissingValueError as error:
                raise self._state_error(
                    f"must remove a row that group {key!r} does not have, so records of its repartition "
                    "topic were skipped or read twice"
                ) from error
            result = self._result(key, group) if group.rows else None
            group.emitted = None if result is None else msgspec.json.encode(result)
            self.store.put(key, group if group.rows else None)
            if group.emitted != before:
                updates.append((self._decode_key(key), result, group.time))
        self.emit(columns_of(updates))

    def _apply(self, key: bytes, group: Group, changes: Sequence[GroupChange]) -> None:
        added = self._contributions(each.added for each in changes)
        removed = self._contributions(each.removed for each in changes)
        group.rows += len(added) - len(removed)
        group.time = max(group.time, *(each.time for each in changes))
        if group.rows < 0:
            raise MissingValueError(key)
        for field, name in self._grouping.fields.items():
            aggregate, value_of = self._grouping.aggregates[name], attrgetter(field)
            tallies = group.tallies.setdefault(name, {})
            entering, leaving = by_type(list(map(value_of, added))), by_type(list(map(value_of, removed)))
            for kind in entering | leaving:
                tally = tallies.pop(kind, None) or Tally()
                new, old = entering.get(kind, ()), leaving.get(kind, ())
                tally.count += len(new) - len(old)
                if tally.count < 0:
                    raise MissingValueError(key)
                aggregate.update(tally, new, old, partial(self._multiset, key, name, kind))
                if tally.count:
                    tallies[kind] = tally

    def _contributions(self, parts: Iterable[bytearray]) -> list[Any]:
        return self._decoder.decode(b"[%b]" % b"".join(parts)[:-1])

    def _multiset(self, key: bytes, aggregate: str, kind: str, tree: Tree) -> Multiset:
        return Multiset(tree, kind, self.store, RESERVED + msgspec.msgpack.encode((key, aggregate, kind)))

    def _result(self, key: bytes, group: Group) -> dict[str, Any] | None:
        try:
            return self._grouping.compute(group)
        except (TypeError, OverflowError) as error:
            self.fail(Columns([self._decode_key(key)], [None], [group.time]), 0, error)
            return None

    def _decode_key(self, key: bytes) -> Any:
        try:
            return self.step.key.decode(key)
        except (ValueError, msgspec.DecodeError) as error:
            raise self._state_error(f"has the group {key!r}, which no longer fits key=: {error}") from error

    def _state_error(self, problem: str) -> StateError:
        return StateError(
            f"step '{self.step.name}' {problem}",
            advice="Compute the groups again from their table: streamctl streams reset "
            f"{self.context.environment.options.name} --step {self.step.name}",
        )
