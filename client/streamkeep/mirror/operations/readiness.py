"""The largest state of a work queue that a backup keeps whole."""

from streamkeep.mirror.cluster_source import WHOLE_QUEUE_BYTES

QUEUE_STATE_BYTES = WHOLE_QUEUE_BYTES
