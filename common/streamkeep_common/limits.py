"""Hard limits, against which input from disk or the network is checked before use.

The limits are part of the compatibility guarantee: lowering one may reject data that an older version
accepted.
"""

from __future__ import annotations

KIB = 1024
MIB = 1024 * KIB
GIB = 1024 * MIB

ID_BYTES = 16
"""The size of the unique ids of topics, log directories and broker incarnations."""

TOPIC_ID_PREFIX_BYTES = 8
"""The length of the random part of a topic id. The rest is the metadata log index of the topic's creation."""

# --- record batches ---

MAX_BATCH_BYTES = 8 * MIB
"""The maximum size of a stored batch, header included. A topic's max_batch_bytes cannot exceed it."""

MAX_RECORDS_BYTES = 64 * MIB
"""The maximum size of one batch's serialized records after decompression."""

MAX_RECORDS_PER_BATCH = 131_072

MAX_HEADERS_PER_RECORD = 1_024

MAX_HEADERS_PER_BATCH = 131_072

MAX_HEADERS_PER_KAFKA_BATCH = 8 * MAX_HEADERS_PER_BATCH
"""A Kafka producer's batch with more headers than one frame may have is stored as several frames."""

SPLIT_RECORDS = MAX_HEADERS_PER_BATCH // MAX_HEADERS_PER_RECORD
"""Such a batch is cut at multiples of this many records, which always fit into a frame.

So every replica can tell from any other record count that a frame is the end of a producer's batch.
"""

MAX_FRAMES_PER_KAFKA_BATCH = 2 * MAX_HEADERS_PER_KAFKA_BATCH // MAX_HEADERS_PER_BATCH
"""Any two adjacent frames of a batch have more headers than fit into one."""

MAX_TIMESTAMP_MS = 2**53
"""The largest record timestamp, 285,000 years after 1970. Every language can represent it exactly."""

MAX_SEQUENCE = 2**31 - 1
"""The largest producer sequence number. The next one after it is 0."""

# --- messages on the wire ---

MAX_MESSAGE_BYTES = 16 * MIB
"""The largest protobuf message that a client or server accepts."""

# --- topics ---

MAX_TOPIC_NAME = 249
"""The maximum length of a topic name in characters, as in Kafka."""

MAX_PARTITIONS_PER_TOPIC = 10_000

MAX_REPLICATION_FACTOR = 15

MAX_MOVES_PER_REQUEST = 1_000
"""The most partitions in one reassignment request.

Each takes time to plan, and all of them must fit into one metadata log entry.
"""

MAX_SETTING_TEXT = 4_096
"""The maximum length of a setting's value, in characters."""

# --- groups ---

MAX_GROUP_NAME = 249
"""The maximum length of a group name, group instance id or client id, in characters."""

MAX_MEMBER_ID = 64
"""The maximum length of a group member id, in characters."""

MAX_GROUP_MEMBERS = 10_000

MAX_SUBSCRIBED_TOPICS = 10_000
"""The maximum number of topic names in one member's subscription, including co-partitioned topics."""

MAX_TOPIC_PATTERN = 1_024
"""The maximum length of a topic subscription pattern, in characters."""

MAX_OFFSET_METADATA_BYTES = 4_096
"""The maximum size of a committed offset's metadata in bytes of UTF-8, as in Kafka."""

# --- transactions ---

MAX_TRANSACTIONAL_ID = 249
"""The maximum length of a transactional id, in characters."""

MAX_PRODUCER_EPOCH = 2**31 - 1
"""The largest producer epoch, which is reserved for transaction markers.

A producer that runs out of epochs gets a new producer id.
"""

MAX_TRANSACTION_PARTITIONS = 10_000
"""The maximum number of partitions that one transaction may write to."""

MAX_TRANSACTION_GROUPS = 100
"""The maximum number of groups for which one transaction may commit offsets."""

MAX_TRANSACTION_OFFSETS_BYTES = 512 * KIB
"""The maximum size of one transaction's offsets and metadata for one group, which form a single record."""

# --- shards ---

MAX_SHARDS = 64
SHARD_ID_STEP = 1_000
"""How much higher the broker id of each shard of a machine is than that of the shard before it."""
SHARD_DIRECTORIES = tuple(f"shard-{shard}" for shard in range(1, MAX_SHARDS))
"""The names of the further shards' log directories, which lie inside those of shard 0."""

# --- segments ---

MAX_SEGMENT_BYTES = GIB
"""The maximum size of a log segment.

A segment must parse as one protobuf message, and most languages limit a message's length to 31 bits.
"""


def default_min_free_bytes(total_bytes: int) -> int:
    """Return the default `min_free_bytes`: the smaller of 1 GiB and 5 % of the file system."""
    return min(GIB, total_bytes // 20)


MAX_REPORTED_LINKS = 64
"""The most links in a broker's heartbeat, which must stay smaller than a packet."""

MAX_PREDECESSORS = 100
"""How many of the clusters whose backups it continues a cluster remembers."""
