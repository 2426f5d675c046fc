"""Works out what a connector's built-in transforms do to fields with given names. No I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from difflib import SequenceMatcher
from itertools import chain
from typing import NamedTuple

from streamkeep.connect.errors import Refused
from streamkeep.connect.records import Record
from streamkeep.connect.settings.schema import suggestion
from streamkeep.connect.settings.transforms import Cast, Drop, Keep, Mask, Rename, Route, Transform

_Edit = Rename | Keep | Drop | Mask | Cast
_BETWEEN_WORDS = re.compile(r"(?<=[^\W\d_])[-_ ](?=[^\W_])")
"""Not at a name's ends or after a digit, because `_id` and `line_1_1` differ from `id` and `line_11`."""


class Escape(NamedTuple):
    """A masked or dropped column, and the name that it may have now."""

    old: str
    new: str


def _for_topic(transforms: Sequence[Transform], topic: str | None) -> Iterator[Transform]:
    """Give each `keep` one list: that of the topic, or the fields of all tables if the topic is unknown."""
    for each in transforms:
        if isinstance(each, Keep) and each.tables:
            everything = frozenset(name for table in each.tables.values() for name in table.fields)
            yield Keep(everything) if topic is None else each.for_topic(topic)
            continue
        if topic is not None and not isinstance(each, _Edit):
            topic = each(Record(topic, None)).topic if isinstance(each, Route) else None
        yield each


def _folded(name: str) -> str:
    """Return what `card_number`, `cardNumber` and `Card Number` have in common."""
    return _BETWEEN_WORDS.sub("", name).casefold()


def _readings(name: str, topic: str) -> set[str]:
    """Return the folded fields that a name may mean: itself, a path's start, or a table's column."""
    name = _folded(name)
    table, _, column = name.rpartition(".")
    is_qualified = f".{_folded(topic)}".endswith(f".{table}")
    return {name, name.partition(".")[0], column if is_qualified else name}


class FieldRules:
    """Follows field names through a list of transforms, for all records or for those of one input topic."""

    def __init__(self, transforms: Sequence[Transform] = (), topic: str | None = None) -> None:
        self._given = transforms
        self._topic = topic
        self._transforms = transforms = list(_for_topic(transforms, topic))
        edits = (each for each in transforms if isinstance(each, _Edit))
        self.named = {name for each in edits for name in each.fields}
        self.hidden = set(filter(self.hides, self.named))
        self._harmless = self.hidden.union(
            *(it.unrelated for it in transforms if isinstance(it, Mask | Drop))
        )
        self.are_built_in = all(isinstance(each, _Edit | Route) for each in transforms)
        """Whether there is no custom transform, which could add or hide anything."""
        self._has_keep = any(isinstance(each, Keep) for each in transforms)
        self.kept = set(filter(self.exposes, self.named)) if self._has_keep else set()

    def of(self, topic: str) -> FieldRules:
        """Return the rules for one input topic. Raises Refused if `keep` has no list for it."""
        return FieldRules(self._given, topic)

    def is_unlisted(self, name: str) -> bool:
        """Return whether `keep` removes the input field before any custom transform can use it."""
        for each in self._transforms:
            if isinstance(each, Rename):
                name = each.fields.get(name, name)
            elif isinstance(each, Keep) and name not in each.fields:
                return True
            elif not isinstance(each, _Edit | Route):
                break
        return False

    def is_harmless(self, name: str) -> bool:
        """Return whether the user has decided about this input field. `keep` decides about every field."""
        return self._has_keep or name in self._harmless or "*" in self._harmless

    def exposes(self, name: str) -> bool:
        """Return whether the input field's value is published, assuming that custom transforms keep it."""
        return self._remover(name) is None

    def hides(self, name: str) -> bool:
        """Return whether the input field is masked or dropped, assuming that custom transforms keep it."""
        return isinstance(self._remover(name), Mask | Drop)

    def masks(self, name: str) -> bool:
        return isinstance(self._remover(name), Mask)

    def final_name(self, name: str) -> str:
        """Return what the input field is called after every `rename`."""
        for each in self._transforms:
            name = each.fields.get(name, name) if isinstance(each, Rename) else name
        return name

    def _remover(self, name: str) -> Keep | Drop | Mask | None:
        for each in self._transforms:
            if isinstance(each, Rename):
                name = each.fields.get(name, name)
            if isinstance(each, Mask | Drop) and name in each.fields:
                return each
            if isinstance(each, Keep) and name not in each.fields:
                return each
        return None

    def unmatched_in(self, topics: Mapping[str, Collection[str]]) -> list[str]:
        """Like `unmatched`, given each topic's fields. A table's own list must match that table."""
        messages = self.unmatched(chain.from_iterable(topics.values()))
        for topic, names in sorted(topics.items()):
            with suppress(Refused):  # The connector may no longer read this topic.
                own = self.of(topic).unmatched(names)
                messages += [f"in {topic}, {each}" for each in own]
        return messages

    def unmatched(self, names: Iterable[str]) -> list[str]:
        """Return a message for each field that a transform names and that the input fields do not provide.

        The rules for one topic check only the lists for its table, and those for all records only the other
        transforms.
        """
        present, messages = set(names), []
        for given, each in zip(self._given, self._transforms, strict=True):
            if isinstance(each, Route):
                continue
            if not isinstance(each, _Edit):
                break  # A custom transform can add any field.
            is_checked = (each is given) == (self._topic is None)
            messages += [
                f"the transform '{type(each).__name__.lower()}' names the field '{name}', which the records "
                f"do not have{suggestion(name, sorted(present))}"
                for name in sorted(set(each.fields) - present if is_checked else ())
            ]
            if isinstance(each, Rename):
                present = {each.fields.get(name, name) for name in present}
            elif isinstance(each, Drop):
                present -= each.fields
            elif isinstance(each, Keep):
                present.intersection_update(each.fields)
        return messages

    def check_spelling(self, topic: str, names: Set[str], known: Set[str] = frozenset()) -> None:
        """Raise Refused if a hidden name that the topic lacks is another way to write a published field.

        `names` has the fields of a record, and `known` those of the topic's earlier records.
        """
        if not self.are_built_in:
            return
        for hidden in sorted(self.hidden - names - known):
            meant = _readings(hidden, topic)
            for name in sorted(it for it in names - self._harmless if _folded(it) in meant):
                if self.exposes(name):
                    raise Refused(
                        f"{hidden!r} hides nothing in {topic}, whose field {name!r} would be published: "
                        "`mask` and `drop` take exact names of top-level fields. Add that field to the "
                        "transform's `fields`, or to its `unrelated` if it is public. Only a custom "
                        "transform hides a part of a field"
                    )

    def possible_escapes(self, known: Set[str], names: Set[str]) -> list[Escape]:
        """Return the new, visible fields of a record that lacks a hidden one. Any of them may be that field.

        `known` has the fields of the topic's earlier records, and `names` those of this one.
        """
        absent = (self.hidden & known) - names
        return [
            Escape(min(absent), it) for it in sorted(names - known) if absent and not self.is_harmless(it)
        ]

    def escapes(self, before: Mapping[str, str], after: Mapping[str, str]) -> Iterator[Escape]:
        """Yield each hidden column that is gone, if a new, visible column has its place.

        `before` and `after` have the type of each column, in the table's order.
        """
        old, new = list(before), list(after)
        changes = SequenceMatcher(None, old, new, autojunk=False).get_opcodes()
        for _, start, end, new_start, new_end in changes:
            for index, name in enumerate(old[start:end]):
                if name not in self.hidden or name in after:
                    continue
                # Dropped columns move a renamed one to the left, and added ones come after all others.
                places = [each for each in new[new_start:new_end][: index + 1] if each not in before]
                alike = [each for each in places if after[each] == before[name]]
                if places and not self.is_harmless(successor := (alike or places)[-1]):
                    yield Escape(name, successor)
