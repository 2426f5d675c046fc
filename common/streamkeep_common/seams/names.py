"""The interface to what a process knows about the host names of its cluster's servers."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, Protocol


class Cluster(Protocol):
    @property
    def cluster_id(self) -> str: ...
    @property
    def server_addresses(self) -> Iterable[str]: ...


class Names(Protocol):
    """Keeps the last known IP addresses of names, which the network dials while lookups fail."""

    def follow(self, cluster: Callable[[], Cluster]) -> None:
        """Keep looking up the names of the cluster's current servers, for as long as the event loop runs.

        A server can then be reached during an outage of the name server, even if it was never dialed before.
        """
        ...

    def unresolved(self, addresses: Iterable[str]) -> list[str]:
        """Return the host names, among these host:port, whose lookups now fail or hang. They are sorted."""
        ...


class _NoNames:
    def follow(self, cluster: Callable[[], Cluster]) -> None:
        """Nothing is looked up."""

    def unresolved(self, addresses: Iterable[str]) -> list[str]:  # noqa: ARG002 (the interface's signature)
        return []


NO_NAMES: Final[Names] = _NoNames()
"""For a network that needs no name server, such as the one in memory."""
