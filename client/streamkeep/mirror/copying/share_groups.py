"""Creates share groups in the destination of a link or a restore, and gives them their configs.

Their progress is in their queues, which are copied like any others.
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from dataclasses import dataclass, field
from operator import attrgetter

from streamkeep._cluster.client import Client
from streamkeep.admin.share_groups import alter_configs, describe_configs
from streamkeep.mirror.catalog import admin_of
from streamkeep_common.errors import StreamkeepError, UnknownGroupError
from streamkeep_proto.v1.groups_pb2 import AlterGroupConfigsRequest, GroupInfo
from streamkeep_proto.v1.restore_points_pb2 import GroupPoint, RestorePoint


def share_groups_in(groups: Iterable[GroupPoint]) -> set[str]:
    """Return the share groups that have a queue among these."""
    return {each.queue.share_group for each in groups if each.queue.share_group}


@dataclass(slots=True)
class CopiedShareGroups:
    """Lists only the groups that were not copied exactly."""

    failed: dict[str, StreamkeepError] = field(default_factory=dict)
    kept: list[str] = field(default_factory=list)
    """The groups that keep other configs than the source's."""


class ShareGroupCopier:
    """Copies share groups. If it is used again, it copies only what has changed in the source.

    A group that has configs in the destination keeps them while it has members there or, with
    `keeps_configs`, in any case.
    """

    def __init__(self, client: Client, *, timeout_s: float, keeps_configs: bool = False) -> None:
        self._client = client
        self._timeout_s = timeout_s
        self._keeps_configs = keeps_configs
        self._sent: dict[str, AlterGroupConfigsRequest] = {}

    async def copy(
        self, points: Iterable[RestorePoint], moving: Set[str], *, validate_only: bool
    ) -> CopiedShareGroups:
        """Create the groups in `moving`, whose queues are being copied, and set the configs in `points`."""
        requests, result = _requests(points, moving), CopiedShareGroups()
        self._sent = {name: each for name, each in self._sent.items() if name in requests}
        if not requests:
            return result
        for name, found in (await admin_of(self._client).describe_groups(sorted(requests))).items():
            requests[name].validate_only = validate_only
            try:
                if await self._keeps_or_sets(requests[name], found):
                    result.kept.append(name)
            except StreamkeepError as error:
                result.failed[name] = error
        return result

    async def _keeps_or_sets(
        self, request: AlterGroupConfigsRequest, found: GroupInfo | StreamkeepError
    ) -> bool:
        """Send the request if it is due. Returns True if the group keeps other configs instead."""
        name, is_moving = request.group, request.creates_share_group
        if isinstance(found, StreamkeepError) and not isinstance(found, UnknownGroupError):
            raise found
        exists = isinstance(found, GroupInfo)
        if exists and not is_moving:  # It reads other topics, which a link may be copying the other way.
            return False
        if exists == is_moving and self._sent.get(name) == request:
            return False
        keeps = False
        if request.replaces and (self._keeps_configs or (isinstance(found, GroupInfo) and found.members)):
            current = await describe_configs(self._client, name, timeout_s=self._timeout_s)
            if keeps := bool(current) and current != dict(request.configs):
                request.ClearField("configs")
                request.ClearField("setters")
                request.replaces = False
        await alter_configs(self._client, request, timeout_s=self._timeout_s)
        self._sent[name] = request
        return keeps


def _requests(points: Iterable[RestorePoint], moving: Set[str]) -> dict[str, AlterGroupConfigsRequest]:
    """The newest point that has a group's configs counts. One that an older link stored has none."""
    requests = {name: AlterGroupConfigsRequest(group=name, creates_share_group=True) for name in moving}
    for point in sorted(points, key=attrgetter("time_ms")):
        for each in point.configs:
            if (is_moving := each.group in moving) or each.values:
                requests[each.group] = AlterGroupConfigsRequest(
                    group=each.group,
                    configs=each.values,
                    setters=each.setters,
                    replaces=True,
                    creates_share_group=is_moving,
                )
    return requests
