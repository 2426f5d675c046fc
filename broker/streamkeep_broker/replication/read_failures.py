"""Converts a failed log read into an error for the client, and marks a corrupt replica as damaged."""

from __future__ import annotations

import errno
import logging

from streamkeep_broker.replication.partition import Partition
from streamkeep_common.errors import CorruptLogError, StorageFailedError, StreamkeepError
from streamkeep_common.platforms import EUCLEAN
from streamkeep_common.tier.sealing import DamagedObjectError

_UNREADABLE = frozenset(
    {
        errno.EIO,
        EUCLEAN,  # file systems report their own corruption as EUCLEAN or EBADMSG
        errno.EBADMSG,
        errno.EACCES,
        errno.EPERM,
        errno.EISDIR,
        errno.ENOTDIR,
        errno.ELOOP,
    }
)
"""The errors that mean that a log's data is permanently unreadable.

Running out of descriptors is not one of them. Neither is a missing file, which may just have been deleted.
"""

_logger = logging.getLogger(__name__)


def read_failure(partition: Partition, error: StreamkeepError | OSError) -> StreamkeepError:
    """Return the error to send to the client whose read of the partition failed.

    If the data is corrupt or unreadable, also mark the replica as damaged, so that it is replicated again
    from another broker.
    """
    if isinstance(error, DamagedObjectError):  # the bucket is at fault, and every replica would be blamed
        return error
    is_lost = isinstance(error, CorruptLogError)
    if isinstance(error, OSError):
        is_lost = error.errno in _UNREADABLE
        error = StorageFailedError(f"cannot read {partition.name}: {error}")
    if isinstance(error, CorruptLogError | StorageFailedError):
        _logger.error("read from %s failed: %s", partition.name, error.message)
    if is_lost:
        partition.on_damaged(partition)
    return error
