"""Limits and intervals for the broker's produce, fetch and replication streams."""

from __future__ import annotations

CLIENT_HEARTBEAT_S = 0.4
"""Idle streams send a heartbeat this often; clients expect one within 0.5 s."""

IDLE_AFTER_S = 2.0
SLOW_HEARTBEAT_S = 2.0
"""The heartbeat interval of a fetch stream that has been idle for IDLE_AFTER_S, if its client allows it.

It is below the default broker session timeout of 3 s, so a client notices a hung broker by the time the
cluster elects new leaders for that broker's partitions.
"""

UNREAD_ANSWERS_S = 60.0
"""How long a client may leave its responses unread before the broker fails its stream.

The broker then frees the client's queued requests immediately. The stream itself closes only when the client
resumes reading or disconnects, because the error is queued behind the response that is being sent.
"""

MAX_PARTITIONS_PER_REQUEST = 10_000
"""The maximum number of partitions in one request, so that no request blocks the event loop for long."""

STARTS_AT_ONCE = 20
"""How many partition subscriptions a stream starts before it yields to the event loop.

Starting one can be slow, because the partition's log may have to be created first.
"""

SLICES_AT_ONCE = 50
"""How many log reads a stream makes before it yields to the event loop.

The limit is needed because a read that is served from memory never yields by itself.
"""

RESULT_BYTES = 512
"""The overhead that each produced batch adds to the in-flight byte count until it has been answered.

It keeps a producer from queuing a huge number of tiny batches.
"""

MAX_RESULTS_PER_RESPONSE = 10_000
"""The maximum number of batch results in one produce response.

It bounds the size of the response, in which each result may carry an error message.
"""
