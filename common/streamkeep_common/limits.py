"""Hard limits, units last in their names. What comes from disk or wire is held against them before use.

A limit is part of the contract: lowering one may refuse data that an older version accepted.
"""

from __future__ import annotations

KIB = 1024
MIB = 1024 * KIB
GIB = 1024 * MIB

ID_BYTES = 16
"""Of topics, log directories and incarnations of brokers: never the same twice."""

TOPIC_ID_PREFIX_BYTES = 8
"""Of a topic's id: chosen at random by who asks for it. The rest says at which metadata index it was made."""

# --- record batches ---

MAX_BATCH_BYTES = 8 * MIB
"""Largest frame: header and records as stored. A topic's max_batch_bytes can only be lower."""

MAX_RECORDS_BYTES = 64 * MIB
"""Largest serialized Records of one batch after decompression."""

MAX_RECORDS_PER_BATCH = 131_072

MAX_HEADERS_PER_RECORD = 1_024

MAX_HEADERS_PER_BATCH = 131_072

MAX_TIMESTAMP_MS = 2**53
"""Greatest timestamp of a record, 285,000 years after 1970: numbers of any language hold it exactly."""

MAX_SEQUENCE = 2**31 - 1
"""The sequence after this one is 0."""

# --- messages on the wire ---

MAX_MESSAGE_BYTES = 16 * MIB
"""Largest protobuf message that a client or server takes."""

# --- topics ---

MAX_TOPIC_NAME = 249
"""Characters, as in Kafka."""

MAX_PARTITIONS_PER_TOPIC = 10_000

MAX_REPLICATION_FACTOR = 15

MAX_MOVES_PER_REQUEST = 1_000
"""Partitions that one request moves: each takes time to decide, and all are one entry of the metadata log."""

MAX_SETTING_TEXT = 4_096
"""Characters of one setting's value."""

# --- groups ---

MAX_GROUP_NAME = 249
"""Characters; also of an instance id and of a program's name."""

MAX_MEMBER_ID = 64
"""Characters."""

MAX_GROUP_MEMBERS = 10_000

MAX_SUBSCRIBED_TOPICS = 10_000
"""Names in one member's subscription, tied ones included."""

MAX_TOPIC_PATTERN = 1_024
"""Characters."""

MAX_OFFSET_METADATA_BYTES = 4_096
"""Of UTF-8, as in Kafka."""

# --- transactions ---

MAX_TRANSACTIONAL_ID = 249
"""Characters."""

MAX_PRODUCER_EPOCH = 2**31 - 1
"""Only a marker has this epoch: the next transaction gets a new producer id."""

MAX_TRANSACTION_PARTITIONS = 10_000
"""Partitions that one transaction writes to."""

MAX_TRANSACTION_GROUPS = 100
"""Groups for which one transaction commits offsets."""

MAX_TRANSACTION_OFFSETS_BYTES = 512 * KIB
"""The offsets that one transaction commits for one group, with their metadata: they are one record."""

# --- segments ---

MAX_SEGMENT_BYTES = GIB
"""A segment must parse as one protobuf message, whose lengths are 31 bits in most languages."""
