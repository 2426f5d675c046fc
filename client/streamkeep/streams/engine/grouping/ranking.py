"""Ranks the rows of each group, and keeps the first few as a table by group and rank.

    table → GroupRows ⇒ RankGroups ⇒ RankedRows          (⇒ is a repartition topic)

The second repartition puts each result into the partition of its own key, where joins and queries expect it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import zip_longest
from types import GenericAlias
from typing import Any

import msgspec
from msgspec import Struct

from streamkeep.streams.codecs import Codec, msgpack_codec
from streamkeep.streams.engine.columns import Columns, columns_of
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.grouping.groups import GroupChange, Grouping, GroupKeys
from streamkeep.streams.engine.grouping.members import Index, StoredMember, digest, update_members
from streamkeep.streams.engine.grouping.multiset import Page
from streamkeep.streams.engine.grouping.postponed import Postponed, Retry
from streamkeep.streams.engine.grouping.results import GroupOperator
from streamkeep.streams.engine.grouping.reversible import Top
from streamkeep.streams.engine.grouping.values import by_type
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.step import Step
from streamkeep.streams.null_keys import computed_key_codec
from streamkeep_common.limits import MIB

_COLUMN = "row"


class Ranks(Struct, array_like=True, tag=0):
    digests: list[bytes] = []
    """Identifies the row that was last sent for each rank."""
    time: int = 0
    """The timestamp of the latest result. It never decreases."""


class RankedRow(Struct, array_like=True, tag=0, gc=False):
    data: bytes


_decode_row = msgspec.msgpack.Decoder(RankedRow).decode


class Ranking(Grouping):
    """The configuration of `top`. Its rows contribute to a single aggregate."""

    max_values_bytes = MIB
    """Each ranked row is a record of its own, so it can be larger than the values that share a page."""

    def __init__(self, name: str, keys: GroupKeys, top: Top) -> None:
        if keys.codec.serializer is not None:
            raise TypeError(
                "top() writes its keys as JSON, so the key= of its group_by must be a type, not a serializer"
            )
        super().__init__(name, keys, {_COLUMN: top})
        self.value = top.codec
        self.ranked_key = computed_key_codec(GenericAlias(tuple, (keys.codec.type | None, int)))

    def result(self, stored: Any) -> Any:
        return self.value.decode(stored.data)

    def stored_result(self, data: bytes) -> Any:
        return self.result(_decode_row(data))


class RankGroups(GroupOperator):
    """Stores the members of each group. It emits the serialized row of each rank that has changed, and a
    deletion for each rank that has been vacated.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, msgpack_codec(Ranks | Page | Index | StoredMember))
        self._ranked_key: Codec = step.config.ranked_key

    def apply_changes(self, key: bytes, changes: Sequence[GroupChange]) -> Iterable[tuple[Any, Any, int]]:
        (field,) = self.grouping.fields
        added, removed = (
            [
                member
                for members in by_type([getattr(it, field) for it in side]).values()
                for member in members
            ]
            for side in self.contributions(changes)
        )
        rows = update_members(self.place(key, _COLUMN, ""), added, removed)
        if rows is None:
            return []
        before = self.store.get(key) or Ranks()
        after = Ranks(list(map(digest, rows)), max(before.time, *(each.time for each in changes)))
        self.store.put(key, after if rows else None)
        group = self.decode_key(key)
        return [
            (self._ranked_key.encode((group, rank)), row, after.time)
            for rank, (row, new, old) in enumerate(zip_longest(rows, after.digests, before.digests), start=1)
            if new != old
        ]


class RankedRows(StatefulOperator):
    """Stores and emits the row of each group and rank.

    During a deployment, a row that another version of the program has made can move to a new rank. If this
    version cannot read or process it, the rank keeps its earlier row until the recomputed one arrives.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, msgpack_codec(RankedRow | Retry))
        self._version = context.environment.right_versions.get(step.topic, "")
        self._decode: Callable[[bytes], Any] = step.value.decode
        self._postponed = Postponed(self)

    def receive(self, batch: Columns, _side: int) -> None:
        # A rank whose row has changed several times in this batch gets only the last one.
        self._replace(
            {key: (data, time) for key, data, time in zip(batch.keys, batch.values, batch.times, strict=True)}
        )

    def flush(self) -> None:
        self._replace({key: (each.data, each.time) for key, each in self._postponed.take_due().items()})

    def _replace(self, rows: dict[bytes, tuple[bytes | None, int]]) -> None:
        updates = []
        for key, (versioned, time) in rows.items():
            self._postponed.discard(key)
            version, data = ("", None) if versioned is None else Top.split_version(versioned)
            stored = None if data is None else RankedRow(data)
            if stored == self.store.get(key):
                continue
            try:
                value = None if data is None else self._decode(data)
                if version != self._version:
                    self.try_result(key, value)
            except Exception as error:  # A serializer or a later function may raise anything.
                self._postponed.add(key, Retry(versioned or b"", time), error)
                continue
            self.store.put(key, stored)
            updates.append((self.step.key.decode(key), value, time))
        self.emit(columns_of(updates))
