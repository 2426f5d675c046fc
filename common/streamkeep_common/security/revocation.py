"""Ends open streams whose credentials have expired or were revoked, unless their client has renewed them.

A client sends the same secret *renewal id* with all calls on a connection. When it presents new credentials,
they apply to the open streams with that id and principal. Streams that someone else opened with stolen
credentials have a different id, so they still end.

A stream keeps the groups with which it was opened. A token with other groups therefore ends it, and the
client opens it again, so that all its rights are checked anew.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from dataclasses import dataclass, replace
from itertools import chain
from typing import Final, TypeVar

from streamkeep_common.seams import Clock
from streamkeep_common.security.identity import Identity, RefusedError

T = TypeVar("T")

CHECK_INTERVAL_S: Final = 0.5

_OTHER_GROUPS: Final = "the renewed token has other groups: open the stream again"


@dataclass(slots=True, eq=False)
class _Watched:
    identity: Identity
    deadline: asyncio.Timeout
    lapse: str = ""


class Revocations:
    """Cancels open streams whose credentials have expired or been revoked.

    One timer checks all streams, so messages carry no overhead and idle streams are ended too.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._streams: dict[str, set[_Watched]] = {}
        """The open streams, grouped by `renewal_id`, the optional id of the client's channel."""
        self._timer: asyncio.TimerHandle | None = None

    async def run(self, handler: Awaitable[T], identity: Identity, renewal_id: str) -> T:
        """Await the handler, but cancel it and raise RefusedError if the identity expires or is revoked.

        A later call with the same `renewal_id` can renew the identity.
        """
        watched = _Watched(identity, asyncio.timeout(None))
        try:
            async with watched.deadline:
                self._streams.setdefault(renewal_id, set()).add(watched)
                self._schedule()
                return await handler
        except TimeoutError:
            if not watched.lapse:
                raise
            raise RefusedError(watched.lapse) from None
        finally:
            self._streams[renewal_id].remove(watched)
            if not self._streams[renewal_id]:
                del self._streams[renewal_id]

    def renew(self, identity: Identity, renewal_id: str) -> None:
        """Let a client's open streams use its renewed credentials, so that they outlive the old credentials.

        `renewal_id` is the random id that the client sends with every call on one channel, and selects the
        streams.
        """
        for watched in self._streams.get(renewal_id, ()) if renewal_id else ():
            if not identity.is_same_caller(watched.identity):
                continue
            if identity.groups != watched.identity.groups:
                watched.identity = replace(watched.identity, revocation=lambda: _OTHER_GROUPS)
            elif identity.expires_ms > watched.identity.expires_ms:
                watched.identity = identity

    def _schedule(self) -> None:
        if self._timer is None and self._streams:
            self._timer = asyncio.get_running_loop().call_later(CHECK_INTERVAL_S, self._check)

    def _check(self) -> None:
        self._timer = None
        self._schedule()
        now_ms = self._clock.now_ms()
        for watched in chain.from_iterable(self._streams.values()):
            if not watched.lapse and (lapse := watched.identity.lapse(now_ms)):
                watched.lapse = lapse
                watched.deadline.reschedule(0)
