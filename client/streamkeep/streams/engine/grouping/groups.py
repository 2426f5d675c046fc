"""The configuration, messages and state that the two steps of a table's aggregate share."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct

from streamkeep.streams.codecs import Codec
from streamkeep.streams.engine.grouping.reversible import Count, Listing, Tally
from streamkeep.streams.engine.reducers import aggregates_trait, with_zero_totals
from streamkeep.streams.null_keys import with_null_key
from streamkeep_common.limits import KIB

MAX_CONTRIBUTION_BYTES = 8 * KIB
"""It keeps a page of values well within the size of a changelog record."""


class GroupKeys(NamedTuple):
    """The arguments of `group_by`. `by` returns a row's group."""

    by: Callable[[Any], Any]
    codec: Codec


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

    def has_columns(self, names: Iterable[str]) -> bool:
        """Return whether the latest result had all these aggregates."""
        columns: dict[str, object] = msgspec.json.decode(self.emitted or b"{}")
        return set(names) <= columns.keys()


_decode_group = msgspec.msgpack.Decoder(Group).decode


class Grouping:
    """The configuration of the aggregate `name`."""

    max_values_bytes = MAX_CONTRIBUTION_BYTES
    is_inherited = False

    def __init__(self, name: str, keys: GroupKeys, aggregates: Mapping[str, Count]) -> None:
        self.name = name
        self.by = keys.by
        self.key = with_null_key(keys.codec)
        self.drops_none = False
        """Set at a deployment while the step has the code with which 0.8.0 left out the group None. It
        then stops at such a row."""
        self.aggregates = aggregates
        self.kinds = {column: aggregates[column].kind for column in sorted(aggregates)}
        self.listings = [each for each in aggregates.values() if isinstance(each, Listing)]
        self.traits = (aggregates_trait(self.kinds),)
        self.fields = {f"value_{index}": column for index, column in enumerate(self.kinds)}
        """The aggregates' names, which need not be identifiers, by their attributes in `values_type`."""
        attributes = [(each, Any, None) for each in self.fields]
        self.values_type = msgspec.defstruct("Values", attributes, rename=self.fields, gc=False)
        """The values of a contribution. One from before an aggregate was added has None for it."""

    @property
    def definition(self) -> tuple[object, ...]:
        """The functions and types on which a row's contribution depends, in the form that 0.8.0 gave them."""
        columns = ((it, *self.aggregates[it].definition) for it in self.kinds)
        return (self.by, *columns, *(() if self.drops_none else ("nulls",)))

    def result(self, group: Any, /) -> Any:
        return None if group.emitted is None else self.compute(group)

    def compute(self, group: Group) -> dict[str, Any]:
        row = {name: each.result(group.tallies.get(name, {})) for name, each in self.aggregates.items()}
        return with_zero_totals(row, self.kinds) if self.is_inherited else row

    def stored_result(self, data: bytes) -> Any:
        return self.result(_decode_group(data))
