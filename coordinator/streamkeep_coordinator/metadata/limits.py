"""Limits on the size of a cluster and of a single request."""

from __future__ import annotations

MAX_PARTITIONS_PER_CLUSTER = 200_000

MAX_NEW_PARTITIONS_PER_REQUEST = 20_000
"""The maximum number of partitions that one request may create.

A request becomes one log entry, which must stay well below the maximum message size.
"""

MAX_REPLICATED_PER_REQUEST = 1_000
"""The maximum number of partitions in a broker's ISR proposal or replica report."""

MAX_PLACEMENTS_PER_ENTRY = 10_000
"""The maximum number of partitions in which one metadata log entry replaces lost log directories."""

MAX_ITEMS_PER_REQUEST = 1_000
"""The maximum number of topics, partitions, groups, transactional ids or ACLs in one admin request."""

MAX_BROKERS = 1_000

MAX_DIRECTORIES_PER_BROKER = 64

MAX_TEXT = 255
"""The maximum length of an address, a rack or a boot id."""

PRODUCER_ID_BLOCK = 1_000

MAX_SKIPPED_PRODUCER_IDS = 1 << 24
"""The most ids that a term skips. It is far below LOST_PRODUCER_IDS, which must cover all lost terms."""

MAX_USERS = 10_000

MAX_ACLS = 50_000

MAX_QUOTAS = 5_000
