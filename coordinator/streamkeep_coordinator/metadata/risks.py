"""Finds the ways in which a change of a topic's settings may delete its records or stop its writes."""

from __future__ import annotations

from collections.abc import Iterator

from streamkeep_common.image import TopicImage
from streamkeep_common.image.defaults import holds_state
from streamkeep_common.settings import TopicSettings
from streamkeep_common.settings.tightening import is_lowered, tightenings

_WRITE_LIMITS = {
    "max_batch_bytes": "refuses larger batches",
    "timestamp_before_max_ms": "refuses records with older timestamps",
    "timestamp_after_max_ms": "refuses records with later timestamps",
}


def risks(topic: TopicImage, old: TopicSettings, new: TopicSettings) -> Iterator[tuple[str, str]]:
    """Yield each setting whose change from `old` to `new` is a risk, with its effect."""
    if not topic.is_mirror:  # A mirror has the records of its source, whatever its settings.
        yield from _deletions(old, new)
        if new.compacts and holds_state(topic) and is_lowered(old, new, "max_compaction_lag_ms"):
            yield "max_compaction_lag_ms", "deletes replaced state sooner"
    if old.durability != new.durability == "os":
        yield "durability", "loses acknowledged records if the power fails"
    if old.unclean_leader_election != new.unclean_leader_election == "on":
        yield "unclean_leader_election", "may elect a replica that lacks acknowledged records"
    if old.tier != new.tier == "off":
        yield "tier", "stops uploads and backups"
    for name, effect in _WRITE_LIMITS.items():
        if is_lowered(old, new, name):
            yield name, effect
    if old.min_insync_replicas < min(new.min_insync_replicas, topic.replication_factor):
        yield "min_insync_replicas", "refuses writes while fewer replicas are in sync"
    if new.min_insync_replicas < min(old.min_insync_replicas, topic.replication_factor):
        yield "min_insync_replicas", "acknowledges records that fewer replicas have"
    if old.timestamp_type != new.timestamp_type == "create":
        yield "timestamp_type", "lets the producers' timestamps decide what is refused and deleted"
    if old.timestamp_type != new.timestamp_type == "append":
        yield "timestamp_type", "replaces the timestamps of new records"
    if new.min_free_bytes > old.min_free_bytes:
        yield "min_free_bytes", "refuses writes while less space is free"


def _deletions(old: TopicSettings, new: TopicSettings) -> list[tuple[str, str]]:
    """A limit that is only stated is left out, because its effect depends on the records."""
    return [(each.setting, each.effect) for each in tightenings(old, new)]
