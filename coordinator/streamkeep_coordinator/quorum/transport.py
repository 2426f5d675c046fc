"""Maintains the connections to the other coordinators, and tracks when each last sent a message."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from random import Random
from typing import Protocol

from streamkeep_common.seams import Clock, Network
from streamkeep_coordinator.quorum.link import Link
from streamkeep_coordinator.quorum.local import LocalCoordinator
from streamkeep_proto.v1.metadata_pb2 import QuorumMember, QuorumRecord
from streamkeep_proto.v1.raft_pb2 import RaftHello, RaftMessage, RaftRefusal

Peer = tuple[int, bytes]
"""A coordinator's id and the id of its data directory, which together identify a quorum member."""

GUEST_TIMEOUT_S = 10.0
"""How long a connection to a coordinator outside the quorum (a guest) is kept after its last message."""

MAX_GUESTS = 16
"""The maximum number of connections to coordinators outside the quorum, such as those joining or leaving."""


class Peers(Protocol):
    """The callbacks through which the transport reports connection events and reads the committed quorum."""

    def committed_quorum(self) -> tuple[QuorumRecord | None, int]:
        """Return the latest quorum known to be committed, and the index of its entry."""
        ...

    def unreachable(self, coordinator_id: int) -> None:
        """Called when the stream to a member breaks. Messages sent on it may be lost."""
        ...

    def refused(self, member: QuorumMember, refusal: RaftRefusal) -> None:
        """Called when a member rejects this coordinator's messages."""
        ...


class Transport:
    """Holds the connections to the other quorum members and to guests.

    A guest is a coordinator that exchanges Raft messages with this one, but is not in the quorum that this
    one knows. That happens while one of the two has not learned of the latest quorum yet.
    """

    def __init__(
        self,
        network: Network,
        clock: Clock,
        rng: Random,
        local: LocalCoordinator,
        *,
        silence_s: float,
        peers: Peers,
    ) -> None:
        self._network = network
        self._clock = clock
        self._rng = rng
        self._local = local
        self._silence_s = silence_s
        self._peers = peers
        self._links: dict[Peer, Link] = {}
        self._members: dict[Peer, QuorumMember] = {}
        self._guests: dict[Peer, QuorumMember] = {}
        self._started_at = clock.monotonic()
        self._heard_at: dict[tuple[int, bytes], float] = {}
        self._closing: dict[asyncio.Task[None], None] = {}

    def follow(self, quorum: QuorumRecord | None) -> None:
        """Update the connections to match a new quorum.

        The connection to a removed member is kept for a while, because a leader that removes itself needs
        responses until its removal is committed (Raft thesis 4.2.2).
        """
        members = () if quorum is None else quorum.members
        ids = [each.coordinator_id for each in members]
        gone = {peer: each for peer, each in self._members.items() if peer[0] not in ids}
        self._members = {_peer(each): each for each in members if each.coordinator_id != self._local.id}
        guests = {**self._guests, **gone}
        self._guests = {peer: each for peer, each in guests.items() if peer not in self._members}
        self._link()

    def add_guest(self, hello: RaftHello) -> None:
        """Connect back to a coordinator that has connected to this one, at the address that it reported.

        The quorum's addresses are not always enough to reply. A joining or lagging coordinator does not know
        the members yet, and a member's new address cannot be committed while there is no quorum.
        """
        guest = QuorumMember(
            coordinator_id=hello.coordinator_id, directory_id=hello.directory_id, address=hello.address
        )
        peer = _peer(guest)
        is_new = peer not in self._members and peer not in self._guests
        if is_new and len(self._guests) >= MAX_GUESTS:
            return
        self._heard_at[peer] = self._clock.monotonic()
        if guest.address:
            (self._members if peer in self._members else self._guests)[peer] = guest
            self._link()

    def send(self, message: RaftMessage) -> None:
        """Send a Raft message if there is a connection to its receiver. Delivery is not guaranteed."""
        link = self._links.get((message.receiver, message.receiver_directory_id))
        if link is not None:
            link.send(message)

    def heard(self, coordinator_id: int, directory_id: bytes) -> None:
        """Record that a message has arrived from a peer."""
        self._heard_at[coordinator_id, directory_id] = self._clock.monotonic()
        link = self._links.get((coordinator_id, directory_id))
        if link is not None:
            link.heard()

    def silent_s(self, coordinator_id: int, directory_id: bytes) -> float:
        """Return the seconds since the peer's last message, or since startup if it has sent none."""
        heard_at = self._heard_at.get((coordinator_id, directory_id), self._started_at)
        return self._clock.monotonic() - heard_at

    def tick(self) -> None:
        """Replace connections to silent peers, and close timed-out connections to non-members."""
        gone = [peer for peer in self._guests if self.silent_s(*peer) >= GUEST_TIMEOUT_S]
        for peer in gone:
            del self._guests[peer]
        if gone:
            self._link()
        for link in self._links.values():
            link.tick()

    async def close(self) -> None:
        links, self._links = self._links, {}
        await asyncio.gather(*(link.close() for link in links.values()), *self._closing)

    def hello_to(self, member: QuorumMember) -> RaftHello:
        """Return the first message of a stream to `member`, with which this coordinator identifies itself."""
        return self._local.hello(member, self._peers.committed_quorum()[1])

    def _link(self) -> None:
        """Open and close connections, so that there is exactly one to each peer.

        The peers are the quorum's members and any non-members (guests) that this coordinator must reply to.
        """
        wanted = {**self._guests, **self._members}
        for peer in [peer for peer in self._links if peer not in wanted]:
            self._close_soon(self._links.pop(peer).close())
        for peer, member in wanted.items():
            link = self._links.get(peer)
            if link is not None and link.address != member.address:
                self._close_soon(link.close())
                link = None
            if link is None:
                self._links[peer] = self._open(member)

    def _open(self, member: QuorumMember) -> Link:
        return Link(
            self._network,
            self._clock,
            self._rng,
            member.address,
            hello=lambda: self.hello_to(member),
            silence_s=self._silence_s,
            on_refused=lambda refusal: self._refused(member, refusal),
            on_broken=lambda: self._broken(member),
        )

    def _refused(self, member: QuorumMember, refusal: RaftRefusal) -> None:
        if _peer(member) in self._members:
            self._peers.refused(member, refusal)
        elif self._guests.pop(_peer(member), None) is not None:
            self._link()

    def _broken(self, member: QuorumMember) -> None:
        if _peer(member) in self._members:
            self._peers.unreachable(member.coordinator_id)

    def _close_soon(self, closing: Coroutine[None, None, None]) -> None:
        task = asyncio.create_task(closing)
        self._closing[task] = None
        task.add_done_callback(self._closing.pop)


def _peer(member: QuorumMember) -> Peer:
    return member.coordinator_id, member.directory_id
