"""Named limits and intervals of the broker's streams."""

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

The client's queued requests are freed at once. The error waits behind the one response that is being sent, so
the stream only closes when the client reads that response or disconnects.
"""

MAX_PARTITIONS_PER_REQUEST = 10_000
"""The most partitions in one request, which bounds the time for which it can occupy the event loop."""

STARTS_AT_ONCE = 20
"""The number of subscriptions started before yielding, since each may first have to create a log."""

SLICES_AT_ONCE = 50
"""How many log reads (slices) a stream makes before it yields to the event loop.

A read that is served from memory never yields by itself.
"""

RESULT_BYTES = 512
"""The overhead that each unanswered batch adds to the in-flight byte count.

It keeps a producer from queuing a huge number of tiny batches.
"""

MAX_RESULTS_PER_RESPONSE = 10_000
"""Limits the produce results in one response, because each may carry an error message."""
