"""The Raft state machine, which applies committed entries to the cluster metadata."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

from streamkeep_common.image import ClusterImage
from streamkeep_common.minimum_level import is_outdated
from streamkeep_coordinator.active_tasks import ActiveTasks
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.images import Images
from streamkeep_coordinator.metadata.leadership.election_kinds import Election, ElectionKind, elections
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry

MAX_NAMED = 20
"""The maximum number of partitions listed in one log message."""

_logger = logging.getLogger(__name__)


class MetadataMachine:
    """Applies committed Raft entries to the cluster metadata, and runs `active_tasks` only on the leader.

    `on_commit` receives each applied entry and its size in bytes. `on_activate` is called when this
    coordinator becomes active. `on_elected` receives the kind of each partition leader election committed
    while it is active.
    """

    def __init__(
        self,
        images: Images,
        controller: Controller,
        active_tasks: ActiveTasks,
        *,
        on_commit: Callable[[MetadataEntry, int], None],
        on_activate: Callable[[], None],
        on_elected: Callable[[ElectionKind], None],
    ) -> None:
        self._images = images
        self._controller = controller
        self._active_tasks = active_tasks
        self._on_commit = on_commit
        self._on_activate = on_activate
        self._on_elected = on_elected
        self._is_active = False

    def commit(self, entry: MetadataEntry, size: int) -> None:
        before = self._images.committed
        self._images.commit(entry, size)
        self._on_commit(entry, size)
        if self._is_active:
            self._report_elections(before, entry)
            if is_outdated(before.feature_level) and not is_outdated(self._images.committed.feature_level):
                self._active_tasks.begin()

    def install(self, image: ClusterImage, term: int) -> None:
        self._images.install(image, term)

    def activate(self, term: int) -> None:
        assert self._images.committed_term == term, f"active in {term}, applied {self._images.committed_term}"
        self._is_active = True
        self._images.begin()
        self._active_tasks.begin()
        self._on_activate()

    def deactivate(self) -> None:
        self._is_active = False
        self._images.end()
        self._active_tasks.end(self._controller.refusal())

    def _report_elections(self, before: ClusterImage, entry: MetadataEntry) -> None:
        unclean: list[Election] = []
        returned: list[Election] = []
        for election in elections(before, self._images.committed, entry.records):
            self._on_elected(election.kind)
            if election.kind is ElectionKind.UNCLEAN:
                (returned if election.is_return else unclean).append(election)
        if unclean:
            _logger.error(
                "acknowledged records may be lost: %d partitions are led by a replica that was neither in "
                "sync nor eligible: %s",
                len(unclean),
                _named(unclean),
            )
        if returned:
            _logger.warning(
                "acknowledged records may be lost: %d partitions are led again by their only replica, whose "
                "log directory has returned, and the cluster cannot tell whether it is complete; records are "
                "lost if it is an older copy, or if its files were damaged or deleted: %s",
                len(returned),
                _named(returned),
            )


def _named(found: Sequence[Election]) -> str:
    named = ", ".join(f"{each.partition} by broker {each.leader}" for each in found[:MAX_NAMED])
    return named + (" and more" if len(found) > MAX_NAMED else "")
