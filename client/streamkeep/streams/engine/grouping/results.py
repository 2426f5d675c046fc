"""The operator that applies the changes of groups, and emits their results."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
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

_decode_contributions = msgspec.json.Decoder(list[dict[str, Any]]).decode


class GroupResults(StatefulOperator):
    """Stores each group under its key, and the pages of its multisets under reserved keys. It emits a result
    when that changes, and a deletion when the group's last row has left.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, msgpack_codec(Group | Page))
        self._grouping: Grouping = step.config

    def receive(self, batch: Columns, _side: int) -> None:
        check_equal_keys_have_equal_bytes(self.step, self.context, batch.keys)
        updates = []
        for key, indexes in group_indexes(batch.keys).items():
            group = self.store.get(key) or Group()
            before, columns = self._grouping.result(group), len(group.tallies)
            try:
                self._apply(key, group, picker(indexes)(batch.values))
            except MissingValueError as error:
                raise self._state_error(
                    f"must remove a row that group {key!r} does not have, so records of its repartition "
                    "topic were skipped or read twice"
                ) from error
            result = self._result(key, group)
            self.store.put(key, group if group.rows else None)
            has_new_aggregate = result is not None and len(group.tallies) > columns
            # Equal results can be written differently, as the decimals 1.5 and 1.50 are.
            if result != before or repr(result) != repr(before) or has_new_aggregate:
                updates.append((self._decode_key(key), result, group.time))
        self.emit(columns_of(updates))

    def _apply(self, key: bytes, group: Group, changes: Sequence[GroupChange]) -> None:
        added = _contributions(each.added for each in changes)
        removed = _contributions(each.removed for each in changes)
        group.rows += len(added) - len(removed)
        group.time = max(group.time, *(each.time for each in changes))
        if group.rows < 0:
            raise MissingValueError(key)
        for name, aggregate in self._grouping.aggregates.items():
            tallies = group.tallies.setdefault(name, {})
            entering, leaving = (
                by_type([it.get(name) for it in added]),
                by_type([it.get(name) for it in removed]),
            )
            for kind in entering | leaving:
                tally, new, old = (
                    tallies.pop(kind, None) or Tally(),
                    entering.get(kind, ()),
                    leaving.get(kind, ()),
                )
                tally.count += len(new) - len(old)
                if tally.count < 0:
                    raise MissingValueError(key)
                aggregate.update(tally, new, old, partial(self._multiset, key, name, kind))
                if tally.count:
                    tallies[kind] = tally

    def _multiset(self, key: bytes, aggregate: str, kind: str, tree: Tree) -> Multiset:
        return Multiset(tree, kind, self.store, RESERVED + msgspec.msgpack.encode((key, aggregate, kind)))

    def _result(self, key: bytes, group: Group) -> dict[str, Any] | None:
        group.failed = False
        try:
            return self._grouping.result(group)
        except (TypeError, OverflowError) as error:
            self.fail(Columns([self._decode_key(key)], [None], [group.time]), 0, error)
            group.failed = True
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


def _contributions(parts: Iterable[bytearray]) -> list[dict[str, Any]]:
    return _decode_contributions(b"[%b]" % b"".join(parts)[:-1])
