"""One limit on the bytes of records that a process holds. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Literal, Self, get_args

from streamkeep_services.gateway.relay.cache import CachedFetch, FetchCache

Use = Literal["requests", "fetched", "jobs", "responses"]

MAX_TAILS = 32
"""How many readers may be sent a partition's next batch unasked. All their copies arrive at the same time."""


class MemoryBudget:
    """Counts bytes by their use. Each use may grow while the total is below `limit_bytes`.

    It may also grow while it has less than an eighth of the limit, so that the others cannot starve it.
    The `cache` gets what they leave, and at least an eighth too.
    """

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.used_bytes: dict[Use, int] = dict.fromkeys(get_args(Use), 0)
        self.cache = FetchCache()
        self._waiting: dict[Callable[[], None], None] = {}
        self._tails: dict[Hashable, set[Hashable]] = {}

    def has_room(self, use: Use) -> bool:
        used = self.used_bytes
        return used[use] < self.limit_bytes // 8 or sum(used.values()) < self.limit_bytes

    def when_room(self, fetch: Callable[[], None]) -> None:
        """Call `fetch` once there is room for fetched records, after those that have waited longer."""
        self._waiting[fetch] = None
        self._serve()

    def withdraw(self, fetch: Callable[[], None]) -> None:
        self._waiting.pop(fetch, None)

    def begin_tail(self, partition: Hashable, reader: Hashable) -> bool:
        """Count a reader toward its partition's MAX_TAILS, or return False if others have all the places."""
        readers = self._tails.setdefault(partition, set())
        if len(readers) < MAX_TAILS:
            readers.add(reader)
        return reader in readers

    def end_tail(self, partition: Hashable, reader: Hashable) -> bool:
        """Free the reader's place, and return whether it had one."""
        if reader not in self._tails.get(partition, ()):
            return False
        self._tails[partition].remove(reader)
        if not self._tails[partition]:
            del self._tails[partition]
        return True

    def add(self, use: Use, size_bytes: int) -> None:
        """Count more bytes, or fewer if `size_bytes` is negative."""
        self.used_bytes[use] += size_bytes
        if size_bytes < 0:
            self._serve()
        elif self.cache.size_bytes:
            self._shrink_cache()

    def keep(self, fetch: CachedFetch) -> None:
        self.cache.add(fetch)
        self._shrink_cache()

    def _shrink_cache(self) -> None:
        self.cache.shrink_to(max(self.limit_bytes // 8, self.limit_bytes - sum(self.used_bytes.values())))

    def _serve(self) -> None:
        while self._waiting and self.has_room("fetched"):
            del self._waiting[fetch := next(iter(self._waiting))]
            fetch()


class Share:
    """The bytes that one holder counts against a budget. The end of a `with` block gives them back."""

    def __init__(self, budget: MemoryBudget, use: Use, size_bytes: int = 0) -> None:
        self._budget, self._use = budget, use
        self.size_bytes = 0
        self.resize(size_bytes)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.resize(0)

    def resize(self, size_bytes: int) -> None:
        before, self.size_bytes = self.size_bytes, size_bytes
        self._budget.add(self._use, size_bytes - before)
