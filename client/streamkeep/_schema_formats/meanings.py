"""Finds the changes that give a subject's earlier data another meaning. No I/O.

A reader can often decode such data without an error, so comparing two schemas does not reveal them. They
can also take several versions, as when a field is removed and its number is later given to another.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import msgspec


class Slot(msgspec.Struct, frozen=True):
    """A place in which data stores a value, such as a field's name or number, and what the value means."""

    keys: Sequence[str]
    """What identifies the place to later versions, most precise first."""
    label: str
    """How an error names the place."""
    meaning: str
    advice: str
    former_keys: Sequence[str] = ()
    """Other places of earlier versions whose values are read into this one."""
    owner: str = ""
    """For a Protobuf number, its message or enum. Its meaning may change from one version to the next, which
    is a rename, but not after a version that lacks it."""
    number: int = 0
    widens: Sequence[str] = ()
    """The other meanings whose values this one keeps."""


class Meanings(msgspec.Struct, frozen=True):
    slots: Sequence[Slot] = ()
    reserved: Mapping[str, Sequence[tuple[int, int]]] = {}
    """For every Protobuf message and enum, the first and the last number of each reserved range."""


def changed_meanings(new: Meanings, history: Mapping[int, Meanings]) -> Iterator[str]:
    """Yield the reasons why `new` must not follow the versions in `history`, which are keyed by number.

    A slot is compared only with the last version that has it. A change that is already part of the history,
    because it was imported or the level was NONE, therefore keeps no later version out.
    """
    newest_first = [(number, history[number], _by_key(history[number])) for number in sorted(history)[::-1]]
    for slot in new.slots:
        if reason := _change_of(slot, newest_first):
            yield f"{slot.label} is {slot.meaning} in the new schema, but {reason}; {slot.advice}"


def _by_key(meanings: Meanings) -> dict[str, Slot]:
    return {key: slot for slot in meanings.slots for key in slot.keys}


def _change_of(slot: Slot, newest_first: Sequence[tuple[int, Meanings, Mapping[str, Slot]]]) -> str:
    may_change = bool(slot.owner)
    for version, meanings, slots in newest_first:
        if old := next((slots[key] for key in (*slot.keys, *slot.former_keys) if key in slots), None):
            is_kept = may_change or old.meaning in (slot.meaning, *slot.widens)
            return "" if is_kept else f"{old.meaning} in version {version}"
        if slot.owner in meanings.reserved:
            if any(first <= slot.number <= last for first, last in meanings.reserved[slot.owner]):
                return f"reserved in version {version}"
            may_change = False
    return ""
