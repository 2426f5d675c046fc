"""Queries of the committed state of a running application."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping
from typing import Any, TypeVar

from streamkeep.streams.engine.state.store import Backend
from streamkeep.streams.engine.task import Task
from streamkeep.streams.windows import Window

T = TypeVar("T")


class Queries(ABC):
    """Looks up committed state in this process's tasks. Every task is searched, because producers may use any
    partitioner, which leaves the key's partition unknown.
    """

    global_tables: Mapping[str, Backend]

    def fetch(self, topic: str, key: bytes) -> bytes | None:
        """Return the stored value of a key in the local copy of a global table or changelog, or None."""

        def find(tasks: Collection[Task]) -> bytes | None:
            for backends in (self.global_tables, *(task.context.backends for task in tasks)):
                if topic in backends and (data := backends[topic].get(key)) is not None:
                    return data
            return None

        return self.query(topic, find)

    def windows(self, topic: str, key: bytes, start: int, end: int) -> list[Window[Any]]:
        """Return the stored window results of a key that overlap the time range from `start` to `end`.
        `topic` is the changelog of the `retain` step that stores them.
        """

        def find(tasks: Collection[Task]) -> list[Window[Any]] | None:
            stores = (task.retained[topic] for task in tasks if topic in task.retained)
            return [window for store in stores for window in store.overlapping(key, start, end)] or None

        return self.query(topic, find) or []

    @abstractmethod
    def query(self, topic: str, find: Callable[[Collection[Task]], T | None], /) -> T | None:
        """Call the lookup function `find` on this process's tasks. Return its result, or None if it finds
        nothing.

        Before returning None, wait for the state of the changelog `topic` to finish loading.
        """
