"""Remembers the hosts of groups and transactional ids, for when no coordinator answers.

No host can move without the coordinators, and a broker refuses what it does not host, so the last known
host is always worth trying.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple

from streamkeep_common.errors import StreamkeepError
from streamkeep_common.tasks import cancel_and_wait, start_task
from streamkeep_proto.v1.errors_pb2 import LeaderHint

PATIENCE_S = 1.0
"""How long a caller waits for the coordinators, unless they have failed to answer the previous lookup."""
LOOKUP_S = 10.0
"""How long a lookup goes on in the background, for the next caller."""
MAX_NAMES = 10_000

Hosts = Mapping[str, LeaderHint | StreamkeepError]


class Answer(NamedTuple):
    """What a coordinator says about each name. It is stale if that coordinator has no quorum."""

    hosts: Hosts
    is_stale: bool


LookUp = Callable[[float], Awaitable[Answer]]
"""Asks the coordinators, given a timeout in seconds."""


class KnownHosts:
    """The last known host of each group, or of each transactional id."""

    def __init__(self) -> None:
        self._hosts: dict[str, LeaderHint] = {}
        self._lookups: dict[tuple[str, ...], asyncio.Task[Hosts | StreamkeepError]] = {}
        self._is_unanswered = False

    async def find(self, names: Sequence[str], look_up: LookUp, timeout_s: float) -> Hosts:
        """Return what the coordinators say, or else the last known hosts. Raises if there is neither."""
        if not all(name in self._hosts for name in names):
            return self._learn(await look_up(timeout_s))
        known, key = {name: self._hosts[name] for name in names}, tuple(names)
        if (lookup := self._lookups.get(key)) is None:
            lookup = self._lookups[key] = start_task(self._refresh(key, look_up), name="streamkeep-hosts")
        if not self._is_unanswered:
            await asyncio.wait([lookup], timeout=min(PATIENCE_S, timeout_s / 2))
        if lookup.done() and not lookup.cancelled():
            if not isinstance(outcome := lookup.result(), StreamkeepError):
                return outcome
            if not outcome.retriable:
                raise outcome
        self._is_unanswered = True
        return known

    async def close(self) -> None:
        self._hosts.clear()
        if self._lookups:
            await cancel_and_wait(*self._lookups.values())

    async def _refresh(self, key: tuple[str, ...], look_up: LookUp) -> Hosts | StreamkeepError:
        try:
            return self._learn(await look_up(LOOKUP_S))
        except StreamkeepError as error:
            self._is_unanswered = error.retriable
            return error
        finally:
            del self._lookups[key]

    def _learn(self, answer: Answer) -> Hosts:
        self._is_unanswered = False
        hosts = dict(answer.hosts)
        for name, host in answer.hosts.items():
            known = self._hosts.pop(name, None)
            if answer.is_stale and known is not None and not _is_newer(host, known):
                hosts[name] = self._hosts[name] = known
            elif isinstance(host, LeaderHint):  # The copy does not keep the whole response in memory.
                self._hosts[name] = LeaderHint(address=host.address, leader_epoch=host.leader_epoch)
        while len(self._hosts) > MAX_NAMES:
            del self._hosts[next(iter(self._hosts))]
        return hosts


def _is_newer(host: LeaderHint | StreamkeepError, known: LeaderHint) -> bool:
    return isinstance(host, LeaderHint) and host.leader_epoch > known.leader_epoch
