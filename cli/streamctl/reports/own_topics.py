"""Says what stops working if one of the cluster's own topics loses its records. No I/O."""

from __future__ import annotations

from collections.abc import Iterable

from streamkeep.connect.control.topics import OFFSETS_TOPIC as CONNECT_OFFSETS_TOPIC
from streamkeep.mirror.config import DRILL_PREFIX
from streamkeep_common.topics import (
    CONNECT_TOPIC,
    LINK_PREFIX,
    OFFSETS_TOPIC,
    SCHEMAS_TOPIC,
    TRANSACTIONS_TOPIC,
)

_CONSEQUENCES = {
    SCHEMAS_TOPIC: "the schema registry stops, and records that were written with its schemas can no longer "
    "be decoded",
    CONNECT_TOPIC: "the connectors stop, and their definitions are lost",
    CONNECT_OFFSETS_TOPIC: "source connectors forget what they have copied, and start again",
    OFFSETS_TOPIC: "all groups and queues lose their progress",
    TRANSACTIONS_TOPIC: "open transactions can no longer be committed or aborted",
}


def own_topic_warnings(topics: Iterable[str]) -> list[str]:
    return [
        f"Topic '{name}' is one of the cluster's own. Without its records, {consequence}."
        for name in sorted(topics)
        if (consequence := _consequence(name))
    ]


def _consequence(topic: str) -> str | None:
    if topic.startswith(LINK_PREFIX):
        link = topic.removeprefix(LINK_PREFIX)
        return f"mirror link '{link}' forgets its state, on which a failover or failback relies"
    if topic.startswith(DRILL_PREFIX):
        return "a failover drill that is still running fails"
    return _CONSEQUENCES.get(topic)
