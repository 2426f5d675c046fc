"""The operations and resource types of ACLs."""

from __future__ import annotations

READ = "read"
WRITE = "write"
CREATE = "create"
DELETE = "delete"
ALTER = "alter"
DESCRIBE = "describe"
CLUSTER_ACTION = "cluster-action"
IDEMPOTENT_WRITE = "idempotent-write"
ALL = "all"

TOPIC = "topic"
GROUP = "group"
TRANSACTIONAL_ID = "transactional-id"
SUBJECT = "subject"
CLUSTER = "cluster"

OPERATIONS = {
    TOPIC: (READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE),
    GROUP: (READ, DELETE, DESCRIBE),
    TRANSACTIONAL_ID: (WRITE, DESCRIBE),
    SUBJECT: (READ, WRITE, DELETE, ALTER, DESCRIBE),
    CLUSTER: (CREATE, ALTER, DESCRIBE, CLUSTER_ACTION, IDEMPOTENT_WRITE),
}
"""The operations that apply to each resource type."""

WILDCARD = "*"
USER_PREFIX = "User:"
ANY_PRINCIPAL = USER_PREFIX + WILDCARD

MAX_RESOURCE_NAME = 249
MAX_PRINCIPAL = 512
