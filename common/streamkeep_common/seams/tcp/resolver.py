"""Looks up host names, and keeps their last known addresses for when the name server fails.

A process has one resolver, for all its event loops. Each lookup has a daemon thread of its own: asyncio's
executor takes no work while a program delivers its last records at exit, and all its threads may be waiting
for the connection.
"""

from __future__ import annotations

import asyncio
import math
import socket
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from contextlib import suppress
from time import monotonic  # noqa: TID251 (lookups run on real threads, outside any event loop)
from typing import Final, NamedTuple

from streamkeep_common.forks import this_process
from streamkeep_common.seams.failures import NO_LOOKUP, NO_SUCH_NAME
from streamkeep_common.seams.names import Cluster
from streamkeep_common.seams.running_time import RunningTimeout

REUSE_S: Final = 1.0
"""How long the outcome of a lookup serves further connections."""
HANG_S: Final = 0.5
"""A lookup that takes longer counts as hanging, and connections go to the last known addresses."""
RECOVERY_S: Final = 0.05
"""How long a connection waits for a lookup if the previous one failed or hung."""
TIMEOUT_S: Final = 2.0
"""How long a connection waits if it has no address to fall back on. The lookup goes on for the next one."""
REFRESH_S: Final = 15.0
"""How often the name of a server is looked up while nothing dials it."""

_LOCAL_SCHEMES: Final = ("unix", "unix-abstract")
"""In gRPC's addresses of Unix sockets, these stand in the place of the host."""


class UnresolvedError(OSError):
    """A name does not resolve."""


class Found(NamedTuple):
    """The IP addresses of a host."""

    ips: tuple[str, ...]
    is_current: bool = True
    """If false, they are only the last known ones, and may belong to another machine by now."""


def host_of(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")


def needs_name_server(host: str) -> bool:
    return not (_is_ip(host) or host in _LOCAL_SCHEMES or host.rpartition(".")[2] == "localhost")


def _is_ip(host: str) -> bool:
    return ":" in host or host.replace(".", "").isdecimal()


class _Lookup:
    """One call of the system's resolver."""

    def __init__(self) -> None:
        self.process = this_process()
        self.began_s = monotonic()
        self.ended: Future[None] = Future()
        self.ended.set_running_or_notify_cancel()

    async def wait(self, timeout_s: float) -> None:
        if timeout_s > 0:
            with suppress(TimeoutError):
                async with RunningTimeout(timeout_s):
                    await asyncio.wrap_future(self.ended)


class _Name:
    """The outcomes of one name's lookups, of which one runs at a time."""

    def __init__(self, host: str) -> None:
        self.ips: tuple[str, ...] = ()
        self.failure = ""
        self._host = host
        self._lookup: _Lookup | None = None
        self._ended_s = -math.inf
        self._took_s = 0.0

    @property
    def is_failing(self) -> bool:
        lookup = self._lookup
        waited_s = 0.0 if lookup is None else monotonic() - lookup.began_s
        return bool(self.failure) or max(waited_s, self._took_s) > HANG_S

    def keep_fresh(self) -> None:
        self.refresh(REUSE_S if self.is_failing else REFRESH_S)

    def refresh(self, after_s: float) -> _Lookup | None:
        """Return the running lookup. One is started unless the last ended less than `after_s` ago."""
        if (lookup := self._lookup) is not None and lookup.process.is_current:
            return lookup
        # A slow answer is kept for longer, so that the callers that gave up on it find it when they retry.
        if monotonic() - self._ended_s < after_s + (0.0 if self.failure else self._took_s):
            return None
        lookup = self._lookup = _Lookup()
        try:
            threading.Thread(target=self._run, args=(lookup,), name="streamkeep-lookup", daemon=True).start()
        except RuntimeError:  # Python 3.12 starts no threads at exit.
            self._run(lookup)
        return lookup

    def _run(self, lookup: _Lookup) -> None:
        try:
            found = socket.getaddrinfo(self._host, None, type=socket.SOCK_STREAM)
            self.ips, self.failure = tuple(dict.fromkeys(str(sockaddr[0]) for *_, sockaddr in found)), ""
        except Exception as error:  # It is raised to those who need the name.
            is_denied = isinstance(error, socket.gaierror) and error.errno != socket.EAI_AGAIN
            self.failure = NO_SUCH_NAME if is_denied else str(error) or type(error).__name__
        self._ended_s = monotonic()
        self._took_s, self._lookup = self._ended_s - lookup.began_s, None
        lookup.ended.set_result(None)


class Resolver:
    """A `seams.names.Names` on the system's resolver."""

    def __init__(self) -> None:
        self._names: dict[str, _Name] = {}
        self._cluster_ids: dict[str, str] = {}

    async def resolve(self, host: str, *, or_last_known: bool) -> Found:
        """Return a host's addresses, or raise UnresolvedError.

        Only a caller that verifies who answers may pass `or_last_known`.
        """
        if _is_ip(host):
            return Found((host,))
        name = self._name(host)
        may_fall_back = or_last_known and bool(name.ips)
        if (lookup := name.refresh(REUSE_S)) is not None:
            patience_s = lookup.began_s + (RECOVERY_S if name.is_failing else HANG_S) - monotonic()
            await lookup.wait(patience_s if may_fall_back else TIMEOUT_S)
        failure = name.failure if lookup is None or lookup.ended.done() else "the name server does not answer"
        if failure and not may_fall_back:
            raise UnresolvedError(f"{NO_LOOKUP} for {host}: {failure}")
        return Found(name.ips, is_current=not failure)

    async def is_slow(self, host: str) -> bool:
        """Return whether a name's lookup hangs, although the previous one, if any, succeeded."""
        name = self._name(host)
        if name.failure or (lookup := name.refresh(REUSE_S)) is None:
            return False
        await lookup.wait(lookup.began_s + HANG_S - monotonic())
        return not lookup.ended.done()

    def has_moved(self, host: str, ips: Iterable[str]) -> bool:
        """Return whether a name has since lost any of these addresses, and start its lookup if one is due."""
        name = self._name(host)
        name.keep_fresh()
        return any(each not in name.ips for each in ips)

    def knows(self, host: str) -> bool:
        """Return whether a name has last known addresses."""
        return bool(self._name(host).ips)

    def remember(self, cluster_id: str, addresses: Iterable[str]) -> None:
        """Note that each host:port belongs to this cluster, and start the lookups that are due."""
        for address in addresses:
            if (host := host_of(address)) and needs_name_server(host):
                self._cluster_ids[address] = cluster_id
                self._name(host).keep_fresh()

    def cluster_at(self, address: str) -> str:
        """Return the id of the cluster that host:port belongs to, or "" if that is not known."""
        return self._cluster_ids.get(address, "")

    def follow(self, cluster: Callable[[], Cluster]) -> None:
        current = cluster()
        self.remember(current.cluster_id, current.server_addresses)
        asyncio.get_running_loop().call_later(REUSE_S, self.follow, cluster)

    def unresolved(self, addresses: Iterable[str]) -> list[str]:
        hosts = set(filter(needs_name_server, map(host_of, addresses)))
        return sorted(host for host in hosts if host in self._names and self._names[host].is_failing)

    def _name(self, host: str) -> _Name:
        return self._names.get(host) or self._names.setdefault(host, _Name(host))


RESOLVER: Final = Resolver()
