"""The memory that one broker process needs at its peak. The sizing guide explains each term."""

from __future__ import annotations

from streamkeep_common.limits import MIB
from streamkeep_common.settings import BrokerSettings

OWN_BYTES = 128 * MIB
"""A broker with up to 4,000 replicas, before any request."""

REQUEST_COPIES = 3
"""A request in flight is held as it was received, as it was parsed, and on its way to the followers."""

JOURNAL_COPIES = 2
"""At startup, before any request, one journal at a time is held as it was read and as its entries."""

KAFKA_CACHE_BYTES = 32 * MIB
QUEUES_BYTES = 128 * MIB


def needed_bytes(settings: BrokerSettings, *, is_tiered: bool = False, has_queues: bool = False) -> int:
    """Return the memory limit that one shard needs. Its settings do not say which features are used."""
    in_flight_bytes = settings.max_in_flight_bytes
    needed = OWN_BYTES + REQUEST_COPIES * in_flight_bytes + settings.compaction_map_bytes
    if any(each.protocol == "kafka" for each in settings.listeners):
        needed += KAFKA_CACHE_BYTES + in_flight_bytes // 2
    needed += is_tiered * settings.tier_cache_bytes + has_queues * QUEUES_BYTES
    return max(needed, OWN_BYTES + JOURNAL_COPIES * settings.journal_bytes)
