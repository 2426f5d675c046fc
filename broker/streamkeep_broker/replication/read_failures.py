"""Converts a failed log read into an error for the client, and marks a corrupt replica as damaged."""

from __future__ import annotations

import logging

from streamkeep_broker.log.read import is_damage
from streamkeep_broker.replication.partition import Partition
from streamkeep_common.errors import CorruptLogError, StorageFailedError, StreamkeepError
from streamkeep_common.tier.sealing import DamagedObjectError

_logger = logging.getLogger(__name__)


def read_failure(partition: Partition, error: StreamkeepError | OSError) -> StreamkeepError:
    """Return the error to send to the client whose read of the partition failed.

    If the data is corrupt or unreadable, also mark the replica as damaged, so that it is replicated again
    from another broker.
    """
    if isinstance(error, DamagedObjectError):  # the bucket is at fault, and every replica would be blamed
        return error
    is_lost = is_damage(error)
    if isinstance(error, OSError):
        error = StorageFailedError(f"cannot read {partition.name}: {error}")
    if isinstance(error, CorruptLogError | StorageFailedError):
        _logger.error("read from %s failed: %s", partition.name, error.message)
    if is_lost:
        partition.on_damaged(partition)
    return error
