"""Stand-ins for the large `bytes` of requests and responses, which leave the data where it is."""

from __future__ import annotations

from collections.abc import Sequence


class Excerpt:  # noqa: PLW1641 - it is not hashable
    """Stands for `data[start:end]`. Its slices are views.

    A view alone would not tell where it begins, and the compiled converter can read only `bytes` quickly.
    """

    __slots__ = ("_view", "data", "start")

    def __init__(self, data: bytes, start: int, end: int) -> None:
        self.data = data
        self.start = start
        self._view = memoryview(data)[start:end]

    def __len__(self) -> int:
        return len(self._view)

    def __getitem__(self, part: slice) -> memoryview:
        return self._view[part]

    def __eq__(self, other: object) -> bool:
        return other == self._view


class Pieces:  # noqa: PLW1641 - it is not hashable
    """Stands for `parts` joined, which would have `size` bytes, and equals those bytes."""

    __slots__ = ("_size", "parts")

    def __init__(self, parts: Sequence[bytes | memoryview], size: int) -> None:
        self.parts = parts
        self._size = size

    def __len__(self) -> int:
        return self._size

    def __eq__(self, other: object) -> bool:
        return other == b"".join(self.parts)


def parts_of(data: bytes | Pieces) -> Sequence[bytes | memoryview]:
    return data.parts if isinstance(data, Pieces) else (data,)


def concatenate(items: Sequence[bytes | Pieces]) -> bytes | Pieces:
    """Join the items, unless one of them is in pieces."""
    if len(items) == 1:
        return items[0]
    parts = [part for each in items for part in parts_of(each)]
    return b"".join(parts) if len(parts) == len(items) else Pieces(parts, sum(map(len, items)))
