"""The configuration, messages and state that the two steps of a table's aggregate share."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import msgspec
from msgspec import Struct

from streamkeep.streams.aggregates import Aggregate
from streamkeep.streams.codecs import Codec
from streamkeep.streams.engine.grouping.reversible import REVERSIBLE, Tally
from streamkeep.streams.engine.reducers import aggregates_trait, check_aggregates


class GroupChange(Struct, array_like=True, gc=False):
    """The contributions that enter and leave a group, whose key is the record's. Each is a JSON object with
    the values by their aggregates' names, followed by a comma.

    If a row stays in its group, both its contributions are in one message, so no result has only one of them.
    """

    added: bytearray
    removed: bytearray
    time: int
    """The newest event time of the updates."""


class Group(Struct, array_like=True, tag=0):
    rows: int = 0
    tallies: dict[str, dict[str, Tally]] = {}
    """By the names of their aggregates, and then of their types."""
    time: int = 0
    """The timestamp of the latest result. It never decreases, so that result is also the newest by time."""
    emitted: bytes | None = None
    """The JSON of the latest result. None while the group's values cannot be combined."""


_decode_group = msgspec.msgpack.Decoder(Group).decode


class Grouping:
    """The configuration of the aggregate `name`. `by` returns a row's group, whose codec is `key`."""

    def __init__(
        self, name: str, by: Callable[[Any], Any], key: Codec, aggregates: Mapping[str, Aggregate[Any]]
    ) -> None:
        check_aggregates(aggregates)
        for column, each in aggregates.items():
            if each.kind not in REVERSIBLE:
                raise TypeError(
                    f"the aggregate '{column}' is {each.kind}(), which is only for streams and windows; a "
                    f"table's groups take {', '.join(REVERSIBLE)}"
                )
        self.name = name
        self.by = by
        self.key = key
        self.aggregates = {column: REVERSIBLE[each.kind](each) for column, each in aggregates.items()}
        self.kinds = {column: aggregates[column].kind for column in sorted(aggregates)}
        self.traits = (aggregates_trait(self.kinds),)
        self.fields = {f"value_{index}": column for index, column in enumerate(self.kinds)}
        """The aggregates' names, which need not be identifiers, by their attributes in `values_type`."""
        attributes = [(each, Any, None) for each in self.fields]
        self.values_type = msgspec.defstruct("Values", attributes, rename=self.fields, gc=False)
        """The values of a contribution. One from before an aggregate was added has None for it."""
        self.definition = (by, *((it, aggregates[it].of, aggregates[it].input_type) for it in self.kinds))
        """The functions and types on which a row's contribution depends."""

    def result(self, group: Group) -> dict[str, Any] | None:
        return None if group.emitted is None else self.compute(group)

    def compute(self, group: Group) -> dict[str, Any]:
        return {name: each.result(group.tallies.get(name, {})) for name, each in self.aggregates.items()}

    def stored_result(self, data: bytes) -> dict[str, Any] | None:
        return self.result(_decode_group(data))
