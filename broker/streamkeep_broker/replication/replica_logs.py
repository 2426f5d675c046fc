"""Opens a replica's existing log, or creates an empty one in its assigned directory.

The cluster metadata assigns each replica a log directory. A log found in any other directory is outdated:
that directory was missing for a while, or the replica was moved, and the partition has advanced since. Such a
log is renamed and never served, so a partition never has two logs.
"""

from __future__ import annotations

import logging
from typing import NamedTuple

from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_common.errors import StorageFailedError
from streamkeep_common.holds import settings_in_force
from streamkeep_common.image import PartitionImage, TopicImage
from streamkeep_common.topics import INTERNAL_TOPICS

_logger = logging.getLogger(__name__)


class HostedLog(NamedTuple):
    """A replica's opened log. `is_lost` means that it is empty although the metadata says it had records."""

    log: PartitionLog
    is_lost: bool


class ReplicaLogs:
    """Opens and creates the logs of one broker's replicas."""

    def __init__(self, logs: LogManager, *, broker_id: int) -> None:
        self._logs = logs
        self._broker_id = broker_id

    def open(self, topic: TopicImage, image: PartitionImage, *, is_new_directory: bool = False) -> HostedLog:
        """Return the replica's log in its assigned directory. Raises StreamkeepError if it is unavailable.

        `is_new_directory` means that the coordinator has just assigned the directory and expects it to be
        empty.
        """
        settings = settings_in_force(topic)
        directory_id = image.directory_of(self._broker_id)
        assert directory_id is not None
        log = self._logs.get(image.topic_id, image.partition)
        if log is not None and not self.is_in_assigned_directory(log, image):
            self._set_aside(log, directory_id)
            log = None
        if log is not None:
            _check_epoch(log, image)
            log.settings = settings
            if log.topic in INTERNAL_TOPICS and log.topic != topic.name:
                # An upgrade has renamed a user's topic that had this name.
                self._logs.rename_topic(log, topic.name)
            # The broker may have been killed after it created the log, and before it reported the loss.
            return HostedLog(
                log, is_lost=self._is_expected_to_have_data(image) and self._logs.is_still_lost(log)
            )
        is_lost = self._is_expected_to_have_data(image) and not is_new_directory
        made = self._logs.create(
            image.topic_id, topic.name, image.partition, directory_id, settings, is_lost=is_lost
        )
        if is_lost:
            _logger.warning(
                "%s-%d starts empty at leader epoch %d: any files that this broker had for it are lost",
                topic.name,
                image.partition,
                image.leader_epoch,
            )
        return HostedLog(made, is_lost)

    def is_in_assigned_directory(self, log: PartitionLog, image: PartitionImage) -> bool:
        """Return whether the log is in the log directory that the partition's metadata assigns to it."""
        return self._logs.directory_of(log).id == image.directory_of(self._broker_id)

    def _set_aside(self, log: PartitionLog, directory_id: bytes) -> None:
        if not any(each.id == directory_id and not each.is_offline for each in self._logs.directories):
            raise StorageFailedError(f"this broker has no usable log directory {directory_id.hex()}")
        _logger.warning(
            "%s is assigned to log directory %s; the outdated copy in %s is renamed and no longer used",
            log.name,
            directory_id.hex(),
            self._logs.directory_of(log).path,
        )
        self._logs.set_aside(*log.key)

    def _is_expected_to_have_data(self, image: PartitionImage) -> bool:
        """Return whether the metadata expects this replica to have records, so that an empty log means loss.

        That is so if the partition has changed since it was created, and the replica is in the ISR, among the
        eligible leader replicas (ELR), or among the last known members of those sets.
        """
        members = (*image.isr, *image.elr, *image.last_members)
        return image.partition_epoch > 1 and self._broker_id in members


def _check_epoch(log: PartitionLog, image: PartitionImage) -> None:
    """Raise StorageFailedError if the log has a later leader epoch than the cluster's metadata."""
    if log.leader_epochs.latest > image.leader_epoch:
        raise StorageFailedError(
            f"{log.name} was written under leader epoch {log.leader_epochs.latest}, and the "
            f"cluster is at {image.leader_epoch}: the cluster's metadata was rolled back, or the log "
            "directory comes from another cluster"
        )
