"""Tracks the coordinators' addresses and the order in which to try them. This module performs no I/O.

The addresses are the user's bootstrap addresses, which are kept permanently, and those of the quorum members
that the cluster last reported. An address that has failed is still tried, but last, until it responds again.
A dead coordinator therefore delays one request rather than all of them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Sequence


class CoordinatorAddresses:
    """Tracks the coordinators' addresses and decides the order in which to try them.

    `active` is the host:port of the last known active coordinator, or empty if it is unknown.
    """

    def __init__(self, bootstrap: Sequence[str]) -> None:
        assert bootstrap, "at least one coordinator address is required"
        self.active = ""
        self._bootstrap = tuple(bootstrap)
        self._members: tuple[str, ...] = ()
        self._last_answered = ""
        self._failed: dict[str, None] = {}

    @property
    def known(self) -> tuple[str, ...]:
        """All known addresses: those that the cluster reported, followed by the bootstrap addresses."""
        return tuple(dict.fromkeys((*self._members, *self._bootstrap)))

    def learn(self, members: Sequence[str]) -> None:
        """Replace the stored addresses of the quorum's members with those that the cluster just reported."""
        self._members = tuple(member for member in members if member)

    def in_order(self, *, active_first: bool) -> list[str]:
        """Return the addresses in the order in which to try them.

        The active coordinator comes first if `active_first` is set, and otherwise the one that last handled a
        request. Failed addresses always come last, oldest failure first.
        """
        best = (self.active, self._last_answered) if active_first else (self._last_answered, self.active)
        every = dict.fromkeys(address for address in (*best, *self.known) if address)
        hopeful = [address for address in every if address not in self._failed]
        return hopeful + [address for address in self._failed if address in every]

    def has_failed(self, address: str) -> bool:
        """Return whether the coordinator at this address has failed and has not responded since."""
        return address in self._failed

    def answered(self, address: str) -> None:
        """Record that the coordinator responded, even if with an error."""
        self._failed.pop(address, None)

    def served(self, address: str, *, as_active: bool) -> None:
        """Record that the coordinator at `address` handled a request successfully.

        `as_active` means that the request needed the active coordinator, so this address is recorded as
        active.
        """
        self.answered(address)
        self._last_answered = address
        if as_active:
            self.active = address

    def failed(self, address: str) -> None:
        """Record that the coordinator failed or is not responding."""
        self._failed.pop(address, None)
        self._failed[address] = None
        for stranger in [one for one in self._failed if one not in (address, self.active, *self.known)]:
            del self._failed[stranger]

    def redirected(self, address: str, to: str) -> None:
        """Record that the coordinator at `address` responded that it is not the active one.

        `to` is the address that it gave for the active coordinator, or "" if it gave none.
        """
        self.answered(address)
        if to or self.active == address:
            self.active = to


class Round:
    """Chooses the coordinator to send a request to next, until every known address has been tried once.

    Addresses are tried in order, except that the target of a redirect is tried next. No address is tried
    twice, so two coordinators that redirect to each other cannot cause an endless loop. Addresses in
    `being_asked` are skipped, because they still have the request in flight.
    """

    def __init__(self, order: Sequence[str], *, being_asked: Collection[str]) -> None:
        self._asked = dict.fromkeys(being_asked)
        self._waiting = deque(address for address in order if address not in self._asked)

    def next(self) -> str | None:
        """Return the next address to try, or None when all have been tried."""
        if not self._waiting:
            return None
        address = self._waiting.popleft()
        self._asked[address] = None
        return address

    def redirect(self, to: str) -> bool:
        """Return whether to follow a redirect to the address `to`, and if so, mark that address as tried.

        A redirect is not followed if the address is empty or has already been tried.
        """
        if not to or to in self._asked:
            return False
        if to in self._waiting:
            self._waiting.remove(to)
        self._asked[to] = None
        return True
