"""A sorted multiset in a state store, from which `least`, `most` and `count_distinct` can remove values.

It is a B+ tree, so an update reads and writes a few small pages however large its group is. The root is
part of the group's state. A page is deleted when it is empty, and is never merged with another.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Mapping
from itertools import pairwise
from typing import Any

import msgspec
from msgspec import Struct

from streamkeep.streams.engine.grouping.values import list_decoder
from streamkeep.streams.engine.state.store import Store

PAGE_ENTRIES = 128


class MissingValueError(LookupError):
    """Raised for the removal of something that was never added."""


class Page(Struct, array_like=True, tag=1):
    values: bytes = b"[]"
    """A sorted JSON array. An inner page has the least value below each of its children."""
    numbers: list[int] = []
    """How often each value occurs or, in an inner page, the number of each child."""
    is_leaf: bool = True


class Tree(Struct, array_like=True):
    root: Page = msgspec.field(default_factory=Page)
    distinct: int = 0
    last_page: int = 0
    """The number of the newest page."""


_Entries = tuple[list[Any], list[int]]


class Multiset:
    """Changes a `Tree` of values of one type in place. The keys of its pages begin with `prefix`."""

    def __init__(self, tree: Tree, type_name: str, store: Store, prefix: bytes) -> None:
        self._tree = tree
        self._decode = list_decoder(type_name).decode
        self._store = store
        self._prefix = prefix

    def update(self, changes: Mapping[Any, int]) -> None:
        """Add each value as often as `changes` says, or remove it for a negative number."""
        is_leaf = self._tree.root.is_leaf
        values, numbers = self._updated(self._tree.root, sorted(filter(changes.get, changes)), changes)
        while len(values) > PAGE_ENTRIES:
            (values, numbers), is_leaf = self._write(values, numbers, None, is_leaf=is_leaf), False
        self._tree.root = Page(msgspec.json.encode(values), numbers, is_leaf or not values)

    def least(self) -> Any:
        return self._decode(self._tree.root.values)[0]

    def most(self) -> Any:
        page = self._tree.root
        while not page.is_leaf:
            page = self._store.get(self._key(page.numbers[-1]))
        return self._decode(page.values)[-1]

    def _updated(self, page: Page, changed: list[Any], changes: Mapping[Any, int]) -> _Entries:
        """Return a page's entries after the changes of the sorted values `changed`."""
        values, numbers = self._decode(page.values), page.numbers.copy()
        if page.is_leaf:
            _update_leaf(values, numbers, changed, changes)
            self._tree.distinct += len(numbers) - len(page.numbers)
            return values, numbers
        end = len(changed)
        while end:  # From right to left, so that a split does not move the children that are still to come.
            at = max(0, bisect_right(values, changed[end - 1]) - 1)
            start = bisect_left(changed, values[at], hi=end) if at else 0
            child = self._store.get(self._key(numbers[at]))
            entries = self._updated(child, changed[start:end], changes)
            written = self._write(*entries, numbers[at], is_leaf=child.is_leaf)
            values[at : at + 1], numbers[at : at + 1] = written
            end = start
        return values, numbers

    def _write(self, values: list[Any], numbers: list[int], page: int | None, *, is_leaf: bool) -> _Entries:
        """Replace `page` with as many pages as the entries need, and return the entries for their parent."""
        pages = [] if page is None else [page]
        if not values:
            self._store.put(self._key(pages[0]), None)
            return [], []
        while len(pages) * PAGE_ENTRIES < len(values):
            self._tree.last_page += 1
            pages.append(self._tree.last_page)
        cuts = [len(values) * index // len(pages) for index in range(len(pages) + 1)]
        for number, (start, end) in zip(pages, pairwise(cuts), strict=True):
            data = msgspec.json.encode(values[start:end])
            self._store.put(self._key(number), Page(data, numbers[start:end], is_leaf))
        return [values[start] for start in cuts[:-1]], pages

    def _key(self, page: int) -> bytes:
        return self._prefix + page.to_bytes(8)


def _update_leaf(
    values: list[Any], counts: list[int], changed: list[Any], changes: Mapping[Any, int]
) -> None:
    at = 0
    for value in changed:
        at, count = bisect_left(values, value, at), changes[value]
        if at == len(values) or values[at] != value:
            values.insert(at, value)
            counts.insert(at, count)
        elif count := count + counts[at]:
            counts[at] = count
        else:
            del values[at], counts[at]
        if count < 0:
            raise MissingValueError(value)
