"""Copies ACLs from a link's source to its destination, and hands them over when the direction changes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import NamedTuple

from streamkeep.admin.access import copy_acls
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.mirror import planning
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.copying.destination import Destination
from streamkeep.mirror.sources.source import Source
from streamkeep_common.image.access import (
    Acl,
    acl_from_record,
    acl_to_record,
    is_allowing_star,
    stored_record,
)
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_proto.v1.mirror_state_pb2 import CopiedAcls

ACLS_AT_A_TIME = 1_000


class KnownAcls(NamedTuple):
    """The sets of `CopiedAcls`: the rules that a link may remove, and others that both clusters have had."""

    added: frozenset[Acl]
    shared: frozenset[Acl]
    extra: frozenset[Acl] = frozenset()

    @classmethod
    def of(cls, stored: CopiedAcls) -> KnownAcls:
        sets = (stored.acls, stored.shared, stored.extra)
        return cls(*(frozenset(map(acl_from_record, each)) for each in sets))

    def stored(self) -> CopiedAcls:
        added, shared, extra = (map(acl_to_record, sorted(each)) for each in self)
        return CopiedAcls(acls=added, shared=shared, extra=extra)


def handed_over(live: KnownAcls, demoted: KnownAcls, in_both: Iterable[Acl]) -> KnownAcls:
    """Return what the link into a demoted cluster starts with, given what each cluster has stored.

    It takes on every rule that the two clusters have had in common, so that it removes those which the live
    cluster revokes.
    """
    return KnownAcls(demoted.added.union(live.added, live.shared, in_both), frozenset())


def next_changes(to_add: list[Acl], to_remove: list[Acl]) -> tuple[list[Acl], list[Acl]]:
    """Return the next rules to add and to remove in the destination.

    Deny rules are added first and removed last, so that no step grants what the source forbids.
    """
    adding = sorted(to_add, key=lambda each: not each.deny)
    removing = [each for each in to_remove if not each.deny or len(adding) <= ACLS_AT_A_TIME]
    removing.sort(key=lambda each: each.deny)
    return adding[:ACLS_AT_A_TIME], removing[:ACLS_AT_A_TIME]


class AclCopier:
    """Copies the ACLs of one link. `write` stores what it knows, and is called before any rule is added."""

    def __init__(
        self,
        config: LinkConfig,
        source: Source,
        destination: Destination,
        write: Callable[[CopiedAcls], Awaitable[None]],
    ) -> None:
        self.copied_ms = destination.state.status.acls_ms
        """When the source had the ACLs that were last applied completely."""
        self._to_add: list[Acl] = []
        self._to_remove: list[Acl] = []
        self._wide_stars: frozenset[Acl] = frozenset()
        self._config = config
        self._source = source
        self._destination = destination
        self._admin = ClusterAdmin(destination.client)
        self._write = write
        self._stored = self._known = KnownAcls.of(destination.state.acls)
        self._read_ms = 0

    async def read(self) -> None:
        """Compare the two clusters, and note the rules to add and to remove."""
        asked_ms, destination = self._destination.client.clock.now_ms(), self._destination
        theirs, ours = await self._source.list_acls(), await self._admin.list_acls()
        # A rule may be missing here because the topics have just been promoted, and it was then revoked.
        await destination.refresh()
        if not destination.mirrors:
            return
        of_link = (each for each in destination.topics.values() if each.mirror.link == destination.link)
        promoted = {each.name for each in of_link if each.mirror.state not in MIRROR_STATES}
        to_add, to_remove = planning.acl_changes(self._config, theirs, ours, self._known.added, promoted)
        if any(map(is_allowing_star, to_add)):
            self._wide_stars = await self._source.wide_stars()
        self._to_add, self._to_remove = next_changes(to_add, to_remove)
        self._read_ms = asked_ms if max(len(to_add), len(to_remove)) <= ACLS_AT_A_TIME else 0
        added, in_both = self._known.added.union(self._to_add), planning.acls_of_link(self._config, theirs)
        # A shared rule that the source revokes is remembered, so that a failback can name it.
        shared = self._known.shared.union(in_both).intersection(ours) - added
        extra = frozenset(planning.acls_of_link(self._config, ours) - in_both - added)
        self._known = KnownAcls(added, shared, extra)

    async def apply(self) -> None:
        """Make the changes that `read` has found."""
        to_add, to_remove, read_ms = self._to_add, self._to_remove, self._read_ms
        self._to_add, self._to_remove, self._read_ms = [], [], 0
        if to_add:
            await copy_acls(
                self._destination.client, [stored_record(each, self._wide_stars) for each in to_add]
            )
        if to_remove:
            await self._admin.remove_acls(to_remove)
        self._known = self._known._replace(added=self._known.added.difference(to_remove))
        self.copied_ms = max(self.copied_ms, read_ms)

    async def store(self) -> None:
        """Store which rules the link is responsible for, if that has changed."""
        if self._known != self._stored:
            await self._write(self._known.stored())
            self._stored = self._known
