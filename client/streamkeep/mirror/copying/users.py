"""Copies users and their passwords from a link's source to its destination."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from streamkeep.admin.users import ExportedUsers, import_users, password_ids
from streamkeep.mirror import planning
from streamkeep.mirror.copying.destination import Destination
from streamkeep.mirror.sources.source import Source
from streamkeep_common.image.access import ScramVerifier
from streamkeep_proto.v1.authorization_pb2 import UserImport, UserOutcome
from streamkeep_proto.v1.metadata_pb2 import UserRecord
from streamkeep_proto.v1.mirror_state_pb2 import CopiedPassword, CopiedUsers

REFRESH_S = 600.0
"""How often the users are copied although no password's id has changed. That finds changes to `super_users`,
and a password that a Kafka client has set with its old salt. Each time writes audit events.
"""

_Passwords = tuple[Mapping[str, bytes], Mapping[str, bytes]]
"""The ids of the users' passwords in the source and in the destination."""


class UserCopier:
    """Copies the users of one link. `write` stores which passwords the link has set.

    A password is stored as the link's own before it is set, so that a crash cannot leave a user behind whom
    the link has created but would never delete.
    """

    def __init__(
        self, source: Source, destination: Destination, write: Callable[[CopiedUsers], Awaitable[None]]
    ) -> None:
        self._source = source
        self._client = destination.client
        self._write = write
        self._stored = self._known = destination.state.users
        self._changes: list[UserImport] = []
        self._read: _Passwords | None = None
        self._settled: _Passwords | None = None
        """What `read` had found before the last `apply`, if that had nothing to change."""
        self._refresh_at_s = float("-inf")

    async def read(self) -> bool:
        """Compare the two clusters, and return whether `apply` has anything to do."""
        theirs, ours = await self._source.password_ids(), await password_ids(self._client)
        if (theirs, ours) == self._settled and self._client.clock.monotonic() < self._refresh_at_s:
            return False
        exported = await self._source.export_users()
        self._read = theirs, ours
        self._changes, self._known = plan_users(exported, ours, self._known)
        return True

    async def apply(self) -> None:
        """Make the changes that `read` has found. Call `store` in between."""
        assert self._known == self._stored
        client = self._client
        outcomes = await import_users(client, self._changes, timeout_s=client.request_timeout_s)
        refused = {name for name, each in outcomes.items() if each == UserOutcome.USER_IS_SUPER}
        self._known = CopiedUsers(
            passwords=self._known.passwords, super_users=sorted(refused.union(self._known.super_users))
        )
        has_changed = not {UserOutcome.USER_CREATED, UserOutcome.USER_REPLACED}.isdisjoint(outcomes.values())
        self._settled = None if has_changed else self._read
        self._refresh_at_s = client.clock.monotonic() + REFRESH_S

    async def store(self) -> None:
        """Store which users the link is responsible for, if that has changed."""
        if self._known != self._stored:
            await self._write(self._known)
            self._stored = self._known


def handed_over_users(live: CopiedUsers, demoted: CopiedUsers) -> CopiedUsers:
    """Return what the link into a demoted cluster starts with, given what each cluster has stored.

    It takes on the originals of the users that were copied, so that it follows what the live cluster revokes.
    The live cluster never exports its super users, who would therefore look deleted.
    """
    copied = [each for each in live.passwords if each.user not in live.super_users]
    passwords = {(each.user, each.password_id) for each in (*copied, *demoted.passwords)}
    return CopiedUsers(
        passwords=[CopiedPassword(user=name, password_id=it) for name, it in sorted(passwords)]
    )


def plan_users(
    exported: ExportedUsers, ours: Mapping[str, bytes], known: CopiedUsers
) -> tuple[list[UserImport], CopiedUsers]:
    """Return the changes for a destination whose users have the passwords `ours`, and what to store first.

    All of the link's own users are sent, because only the coordinator can compare their keys.
    """
    own = planning.own_users(known, ours)
    wanted = {each.name: each for each in exported.users if each.name in own or each.name not in ours}
    # Deletions come first, so that they make room, and nothing that is refused can hold them up.
    changes = [UserImport(user=UserRecord(name=it), replaces=ours[it]) for it in sorted(own - wanted.keys())]
    passwords = {(name, ours[name]) for name in own}
    for name, record in wanted.items():
        verifier = ScramVerifier.from_record(record)
        assert verifier is not None, "an exported user has a password"
        passwords.add((name, verifier.password_id()))
        changes.append(UserImport(user=record, replaces=ours.get(name, b"")))
    return changes, CopiedUsers(
        passwords=[CopiedPassword(user=name, password_id=each) for name, each in sorted(passwords)],
        super_users=exported.super_users,
    )
