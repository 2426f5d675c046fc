"""The heartbeat interval and timeout of replication streams, in both directions."""

from __future__ import annotations

REPLICA_HEARTBEAT_S = 0.4
"""How often each side of an idle replication stream sends a heartbeat."""

# A suspended process or a lossy network keeps connections open. Time during which this broker was itself
# suspended does not count. A shorter timeout would make busy brokers resubscribe to all their partitions, and
# a longer one would let a follower drop out of the ISR before it reconnects. Leader failover does not depend
# on it.
SILENCE_S = 2.0
"""A replication stream is closed if its peer has been silent for this long."""

assert 2 * REPLICA_HEARTBEAT_S < SILENCE_S, "one late heartbeat must not end the stream"
